package datatypes

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/test/history"
)

func TestCheckers(t *testing.T) {
	at := func(second int64, outcome history.Outcome) []*write {
		when := time.Unix(second, 0)
		return []*write{{start: when, end: when, outcome: outcome, strict: true, value: "a", millis: second}}
	}
	done, unknown, refused := at(10, history.Done), at(10, history.Unknown), at(10, history.Refused)
	earlier, later := at(5, history.Done), at(15, history.Done)
	for i, test := range []struct {
		itemHistory
		want string
	}{
		{itemHistory{adds: done, observedCounts: []int64{0, 1}}, ""},
		{itemHistory{adds: unknown, observedCounts: []int64{0}}, ""},
		{itemHistory{adds: unknown, observedCounts: []int64{1}}, ""},
		{itemHistory{adds: done, deletes: later, observedCounts: []int64{0}}, ""},
		{itemHistory{adds: done, observedCounts: []int64{2, 1}}, "counts 2 times"},
		{itemHistory{adds: refused, observedCounts: []int64{1}}, "counts 1 times"},
		{itemHistory{adds: done, observedCounts: []int64{-1}}, "not a sum"},
		{itemHistory{adds: done, deletes: earlier, observedCounts: []int64{0}}, "is lost"},
		{itemHistory{adds: done, deletes: later, observedCounts: []int64{1}}, "survived"},

		{itemHistory{adds: done, finalValue: "a"}, ""},
		{itemHistory{adds: unknown}, ""},
		{itemHistory{adds: done, deletes: later}, ""},
		{itemHistory{adds: done, deletes: earlier}, "is lost"},
		{itemHistory{adds: refused, finalValue: "a"}, "rejected"},
		{itemHistory{adds: done, deletes: later, finalValue: "a"}, "survived"},
	} {
		check := checkElement
		if test.observedCounts != nil {
			check = checkCounter
		}
		got := strings.Join(check(&test.itemHistory, true), "; ")
		if !strings.Contains(got, test.want) || test.want == "" && got != "" {
			t.Errorf("case %d: got %q, want %q", i, got, test.want)
		}
	}
}
