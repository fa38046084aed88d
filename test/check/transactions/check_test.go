package transactions

import (
	"fmt"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/history"
)

// payment moves 5 from account 0 to account 1, unless account 0 is below -5.
func payment(o outcome) *operation {
	return &operation{outcome: o, actions: []action{{0, ifAtLeast, "-5", add, "-5"}, {item: 1, effect: add, value: "5"}}}
}

func tokenPayment(o outcome, fingerprint byte) *operation {
	op := payment(o)
	op.token, op.fingerprint = 1, fingerprint
	return op
}

func get(item int, value string) *operation {
	return &operation{outcome: outcomeRead, actions: []action{{item: item, condition: ifEqual, operand: value}}}
}

func snapshot(first, second string) *operation {
	op := &operation{outcome: outcomeRead}
	for item, value := range (groupValues{first, second}) {
		op.actions = append(op.actions, get(item, value).actions...)
	}
	return op
}

// setIfAbsent returns a transaction that writes one item if another is absent. It is concurrent
// with all other operations of the history.
func setIfAbsent(written, checked int) *operation {
	return &operation{end: 1000, outcome: committed, actions: []action{
		{item: written, effect: set, value: "v"}, {item: checked, condition: ifEqual},
	}}
}

// sequentialHistory assigns consecutive, non-overlapping times to the operations that have no end time yet.
func sequentialHistory(ops ...*operation) []*operation {
	for i, op := range ops {
		if op.end == 0 {
			op.start, op.end = int64(2*i), int64(2*i+1)
		}
	}
	return ops
}

func TestCheckHistory(t *testing.T) {
	const illegal = "not strictly serializable"
	resent, contradicted := payment(alreadyCommitted), payment(committed)
	resent.resent, contradicted.duplicateOutcome = true, rejected
	for name, c := range map[string]struct {
		ops  []*operation
		want string
	}{
		"commit":             {sequentialHistory(payment(committed), snapshot("-5", "5")), ""},
		"rejection":          {sequentialHistory(payment(committed), payment(committed), payment(rejected)), ""},
		"late unknown write": {sequentialHistory(payment(unknown), get(0, ""), get(1, "5")), ""},
		"lost unknown write": {sequentialHistory(payment(unknown), snapshot("", "")), ""},
		"resent request":     {sequentialHistory(resent, get(1, "5")), ""},
		"reordered writes":   {sequentialHistory(setIfAbsent(4, 3), setIfAbsent(5, 4)), ""},
		"reused token": {sequentialHistory(tokenPayment(unknown, 1), tokenPayment(alreadyCommitted, 1),
			tokenPayment(tokenMismatch, 2)), ""},
		"stale snapshot":     {sequentialHistory(payment(committed), snapshot("", "")), illegal},
		"torn snapshot":      {sequentialHistory(payment(unknown), snapshot("-5", "")), "add up to -5"},
		"torn reads":         {sequentialHistory(payment(unknown), get(0, "-5"), get(1, "")), illegal},
		"write skew":         {sequentialHistory(setIfAbsent(4, 5), setIfAbsent(5, 4)), illegal},
		"failed with effect": {sequentialHistory(payment(failed), get(1, "5")), illegal},
		"applied twice":      {sequentialHistory(payment(unknown), get(1, "10")), illegal},
		"false rejection":    {sequentialHistory(payment(rejected)), illegal},
		"ignored condition":  {sequentialHistory(payment(committed), payment(committed), payment(committed)), illegal},
		"two token commits": {
			sequentialHistory(tokenPayment(committed, 1), tokenPayment(committed, 1)), "committed twice",
		},
		"two token effects": {
			sequentialHistory(tokenPayment(unknown, 1), tokenPayment(unknown, 1), get(1, "10")), illegal,
		},
		"false repeat":   {sequentialHistory(tokenPayment(alreadyCommitted, 1)), illegal},
		"false mismatch": {sequentialHistory(tokenPayment(committed, 1), tokenPayment(tokenMismatch, 1)), illegal},
		"ignored fingerprint": {
			sequentialHistory(tokenPayment(committed, 1), tokenPayment(alreadyCommitted, 2)), illegal,
		},
		"late rejection": {
			sequentialHistory(payment(committed), tokenPayment(committed, 1), tokenPayment(rejected, 1)), illegal,
		},
		"token rejection": {
			sequentialHistory(payment(committed), payment(committed), tokenPayment(rejected, 1)), "",
		},
		"two answers": {sequentialHistory(contradicted), "duplicate of a request was rejected"},
	} {
		got := strings.Join(checkHistory(c.ops, maxSearchSteps, history.Tally{}), "\n")
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestSearchLimitIsAViolation(t *testing.T) {
	got := checkHistory(sequentialHistory(payment(committed), get(1, "5")), 1, history.Tally{})
	if len(got) != 1 || !strings.Contains(got[0], "exceeded its limit") {
		t.Errorf("got %q, want an exceeded limit", got)
	}
}

// Many conditional writes with unknown outcomes must not make the search for a serial order
// exponential, even for an invalid history, where the search is exhaustive.
func TestManyUnknownOutcomes(t *testing.T) {
	var ops []*operation
	for i := range 200 {
		ops = append(ops,
			&operation{outcome: committed, actions: []action{{item: 4, effect: set, value: fmt.Sprint(i)}}},
			&operation{outcome: unknown, actions: []action{{4, ifEqual, fmt.Sprint(i), set, "lost"}, {5, "", "", set, "lost"}}},
			get(5, ""))
	}
	if got := checkHistory(sequentialHistory(ops...), 10*len(ops), history.Tally{}); got != nil {
		t.Errorf("valid history: got %q", got)
	}
	got := checkHistory(sequentialHistory(append(ops, get(4, "0"))...), 10*len(ops), history.Tally{})
	if len(got) != 1 || !strings.Contains(got[0], "not strictly serializable") {
		t.Errorf("stale read: got %q", got)
	}
}

func TestCoverage(t *testing.T) {
	for maxSteps, want := range map[int]string{
		maxSearchSteps: "3 judged, 1 excused (unknown outcome)",
		1:              "0 judged, 4 excused (search limit)",
	} {
		var coverage history.Coverage
		ops := sequentialHistory(payment(committed), payment(failed), payment(unknown), get(1, "5"))
		checkHistory(ops, maxSteps, coverage.Tally(Name))
		historytest.ExpectCounts(t, &coverage, Name, want)
	}
}
