package datatypes

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/test/history"
)

func TestCounterSets(t *testing.T) {
	op := func(second int64, isSet bool) *write {
		when := time.Unix(second, 0)
		return &write{start: when, end: when, outcome: history.Done, strict: true, isSet: isSet}
	}
	first, second, increment := Delta(0), Delta(1), Delta(2)
	for name, tc := range map[string]struct {
		secondSetAt, incrementAt, deleteAt int64 // the first set is at second 10
		reads                              []int64
		want                               string
	}{
		"the first wins":           {10, 50, 0, []int64{first + increment}, ""},
		"the second wins":          {10, 50, 0, []int64{second + increment}, ""},
		"both count":               {10, 50, 0, []int64{first + second + increment}, "add up"},
		"both count for a while":   {10, 50, 0, []int64{first + second + increment, second + increment}, "add up"},
		"neither counts":           {10, 50, 0, []int64{increment}, "none of the sets"},
		"a later increment":        {10, 50, 0, []int64{first}, "increment 2 is lost"},
		"an earlier increment":     {10, 5, 0, []int64{first + increment}, "increment 2 survived"},
		"the later set wins":       {20, 50, 0, []int64{second + increment}, ""},
		"the earlier set wins":     {20, 50, 0, []int64{first + increment}, "increment 1 is lost"},
		"a concurrent delete wins": {10, 50, 10, []int64{increment}, ""},
		"a later delete loses":     {10, 50, 20, []int64{first + increment}, "increment 0 survived"},
		"an earlier delete wins":   {20, 50, 15, []int64{increment}, "increment 1 is lost"},
	} {
		a, b := op(10, true), op(tc.secondSetAt, true)
		it := &itemHistory{adds: []*write{a, b, op(tc.incrementAt, false)}, deletes: []*write{a, b}, reads: strictReads(tc.reads...)}
		if tc.deleteAt != 0 {
			it.deletes = append(it.deletes, op(tc.deleteAt, false))
		}
		got := strings.Join(checkCounter(it, nil, history.Tally{}), "; ")
		if !strings.Contains(got, tc.want) || tc.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
