package datatypes

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/history"
)

// strictReads returns reads with the given results, at seconds 200, 210 and so on.
func strictReads(counts ...int64) (reads []counterRead) {
	for i, count := range counts {
		when := time.Unix(200+10*int64(i), 0)
		reads = append(reads, counterRead{start: when, end: when, count: count, strict: true})
	}
	return reads
}

func TestCheckers(t *testing.T) {
	at := func(second int64, outcome history.Outcome) []*write {
		when := time.Unix(second, 0)
		return []*write{{start: when, end: when, outcome: outcome, strict: true, value: "a", millis: second}}
	}
	done, unknown, refused := at(10, history.Done), at(10, history.Unknown), at(10, history.Refused)
	earlier, later := at(5, history.Done), at(15, history.Done)
	sloppy := at(15, history.Done)
	sloppy[0].strict = false
	late := at(9, history.Done)
	late[0].mayRunLate = true
	for i, test := range []struct {
		itemHistory
		want string
	}{
		{itemHistory{adds: done, reads: strictReads(0, 1)}, "misses"},
		{itemHistory{adds: done, reads: append([]counterRead{{start: time.Unix(20, 0), isWeak: true}}, strictReads(1)...)}, ""},
		{itemHistory{adds: done, reads: append([]counterRead{{start: time.Unix(20, 0)}}, strictReads(1)...)}, "misses"},
		{itemHistory{adds: done, deletes: sloppy, reads: strictReads(1, 0)}, ""},
		{itemHistory{adds: done, deletes: sloppy, reads: strictReads(1, 1)}, "survived"},
		{itemHistory{adds: unknown, reads: strictReads(0, 1)}, ""},
		{itemHistory{adds: unknown, reads: strictReads(1, 0)}, "misses"},
		{itemHistory{adds: unknown, deletes: at(205, history.Done), reads: strictReads(1, 0)}, ""},
		{itemHistory{adds: unknown, deletes: at(205, history.Done), reads: strictReads(1, 1, 0)}, "survived"},
		{itemHistory{adds: later, deletes: unknown, reads: strictReads(0)}, ""},
		{itemHistory{adds: at(100, history.Done), deletes: unknown, reads: strictReads(0)}, "is lost"},
		{itemHistory{adds: unknown, reads: strictReads(0)}, ""},
		{itemHistory{adds: unknown, reads: strictReads(1)}, ""},
		{itemHistory{adds: done, deletes: later, reads: strictReads(0)}, ""},
		{itemHistory{adds: done, reads: strictReads(2, 1)}, "counts 2 times"},
		{itemHistory{adds: refused, reads: strictReads(1)}, "counts 1 times"},
		{itemHistory{adds: done, reads: strictReads(-1)}, "not a sum"},
		{itemHistory{adds: done, deletes: earlier, reads: strictReads(0)}, "is lost"},
		{itemHistory{adds: done, deletes: later, reads: strictReads(1)}, "survived"},
		{itemHistory{adds: done, deletes: at(9, history.Done), reads: strictReads(0)}, "is lost"},
		{itemHistory{adds: done, deletes: late, reads: strictReads(0)}, ""},

		{itemHistory{adds: done, finalValue: "a"}, ""},
		{itemHistory{adds: unknown}, ""},
		{itemHistory{adds: done, deletes: later}, ""},
		{itemHistory{adds: done, deletes: earlier}, "is lost"},
		{itemHistory{adds: refused, finalValue: "a"}, "rejected"},
		{itemHistory{adds: done, deletes: later, finalValue: "a"}, "survived"},
	} {
		check := checkElement
		if test.reads != nil {
			check = checkCounter
		}
		got := strings.Join(check(&test.itemHistory, nil, history.Tally{}), "; ")
		if !strings.Contains(got, test.want) || test.want == "" && got != "" {
			t.Errorf("case %d: got %q, want %q", i, got, test.want)
		}
	}
}

func TestDiskLossExcusesOnlyItsCopies(t *testing.T) {
	before, start, after := time.Unix(5, 0), time.Unix(10, 0), time.Unix(15, 0)
	for _, test := range []struct {
		strict       bool
		losses       []time.Time
		wantProblems int
	}{
		{false, []time.Time{before}, 1},
		{false, []time.Time{after}, 0},
		{true, []time.Time{before, after}, 1},
		{true, []time.Time{after, after}, 0},
	} {
		add := &write{start: start, end: start, outcome: history.Done, strict: test.strict}
		it := &itemHistory{adds: []*write{add}, reads: strictReads(0)}
		for _, got := range [][]string{
			checkCounter(it, test.losses, history.Tally{}), checkElement(it, test.losses, history.Tally{}),
		} {
			if len(got) != test.wantProblems {
				t.Errorf("%+v: got %q", test, got)
			}
		}
	}
}

func TestCoverage(t *testing.T) {
	at := func(second int64, outcome history.Outcome) []*write {
		when := time.Unix(second, 0)
		return []*write{{start: when, end: when, outcome: outcome, strict: true, value: "a", millis: second}}
	}
	add, losses := at(10, history.Done), []time.Time{time.Unix(20, 0), time.Unix(20, 0)}
	for _, test := range []struct {
		itemHistory
		losses []time.Time
		want   string
	}{
		{itemHistory{adds: add, reads: strictReads(1, 1)}, nil, "5 judged"},
		{itemHistory{adds: add, reads: strictReads(1, 1)}, losses, "2 judged, 3 excused (lost disk)"},
		{itemHistory{adds: at(10, history.Unknown), reads: strictReads(0)}, nil, "1 judged"},
		{itemHistory{adds: add, deletes: at(15, history.Done), reads: strictReads(0)}, nil, "2 judged, 1 excused (possibly deleted)"},
		{itemHistory{adds: add, deletes: at(15, history.Unknown), reads: strictReads(0)}, nil, "1 judged, 2 excused (possibly deleted)"},
		{itemHistory{adds: add, finalValue: "a"}, nil, "2 judged"},
		{itemHistory{adds: add, deletes: at(15, history.Done)}, nil, "1 judged, 1 excused (possibly deleted)"},
		{itemHistory{adds: add, deletes: at(15, history.Done)}, losses, "0 judged, 2 excused (lost disk)"},
	} {
		check, name := checkElement, SetName
		if test.reads != nil {
			check, name = checkCounter, CounterName
		}
		var coverage history.Coverage
		check(&test.itemHistory, test.losses, coverage.Tally(name))
		historytest.ExpectCounts(t, &coverage, name, test.want)
	}
}

func TestCheckSum(t *testing.T) {
	outcomes := []history.Outcome{history.Done, history.Unknown, history.Refused}
	for final := range Delta(4) {
		valid := final == Delta(0) || final == Delta(0)+Delta(1)
		if problems := CheckSum(outcomes, final); (len(problems) == 0) != valid {
			t.Errorf("final value %d: got the problems %q", final, problems)
		}
	}
}
