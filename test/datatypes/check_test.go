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
		item
		want string
	}{
		{item{adds: done, counts: []int64{0, 1}}, ""},
		{item{adds: unknown, counts: []int64{0}}, ""},
		{item{adds: unknown, counts: []int64{1}}, ""},
		{item{adds: done, deletes: later, counts: []int64{0}}, ""},
		{item{adds: done, counts: []int64{2, 1}}, "counts 2 times"},
		{item{adds: refused, counts: []int64{1}}, "counts 1 times"},
		{item{adds: done, counts: []int64{-1}}, "not a sum"},
		{item{adds: done, deletes: earlier, counts: []int64{0}}, "is lost"},
		{item{adds: done, deletes: later, counts: []int64{1}}, "survived"},

		{item{adds: done, finalValue: "a"}, ""},
		{item{adds: unknown}, ""},
		{item{adds: done, deletes: later}, ""},
		{item{adds: done, deletes: earlier}, "is lost"},
		{item{adds: refused, finalValue: "a"}, "rejected"},
		{item{adds: done, deletes: later, finalValue: "a"}, "survived"},
	} {
		check := checkElement
		if test.counts != nil {
			check = checkCounter
		}
		got := strings.Join(check(&test.item, true), "; ")
		if !strings.Contains(got, test.want) || test.want == "" && got != "" {
			t.Errorf("case %d: got %q, want %q", i, got, test.want)
		}
	}
}
