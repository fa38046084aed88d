package transactions

import (
	"fmt"
	"strings"
	"testing"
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
	return &operation{outcome: observed, actions: []action{{item: item, condition: ifEqual, operand: value}}}
}

func snapshot(first, second string) *operation {
	op := &operation{outcome: observed}
	for item, value := range (values{first, second}) {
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

// serial assigns consecutive, non-overlapping times to the operations that have no end time yet.
func serial(ops ...*operation) []*operation {
	for i, op := range ops {
		if op.end == 0 {
			op.start, op.end = int64(2*i), int64(2*i+1)
		}
	}
	return ops
}

func TestCheckHistory(t *testing.T) {
	const illegal = "not strictly serializable"
	resent, contradicted := payment(repeated), payment(committed)
	resent.resent, contradicted.duplicate = true, rejected
	for name, c := range map[string]struct {
		ops  []*operation
		want string
	}{
		"commit":              {serial(payment(committed), snapshot("-5", "5")), ""},
		"rejection":           {serial(payment(committed), payment(committed), payment(rejected)), ""},
		"late unknown write":  {serial(payment(unknown), get(0, ""), get(1, "5")), ""},
		"lost unknown write":  {serial(payment(unknown), snapshot("", "")), ""},
		"resent request":      {serial(resent, get(1, "5")), ""},
		"reordered writes":    {serial(setIfAbsent(4, 3), setIfAbsent(5, 4)), ""},
		"reused token":        {serial(tokenPayment(unknown, 1), tokenPayment(repeated, 1), tokenPayment(mismatched, 2)), ""},
		"stale snapshot":      {serial(payment(committed), snapshot("", "")), illegal},
		"torn snapshot":       {serial(payment(unknown), snapshot("-5", "")), "add up to -5"},
		"torn reads":          {serial(payment(unknown), get(0, "-5"), get(1, "")), illegal},
		"write skew":          {serial(setIfAbsent(4, 5), setIfAbsent(5, 4)), illegal},
		"failed with effect":  {serial(payment(failed), get(1, "5")), illegal},
		"applied twice":       {serial(payment(unknown), get(1, "10")), illegal},
		"false rejection":     {serial(payment(rejected)), illegal},
		"ignored condition":   {serial(payment(committed), payment(committed), payment(committed)), illegal},
		"two token commits":   {serial(tokenPayment(committed, 1), tokenPayment(committed, 1)), "committed twice"},
		"two token effects":   {serial(tokenPayment(unknown, 1), tokenPayment(unknown, 1), get(1, "10")), illegal},
		"false repeat":        {serial(tokenPayment(repeated, 1)), illegal},
		"false mismatch":      {serial(tokenPayment(committed, 1), tokenPayment(mismatched, 1)), illegal},
		"ignored fingerprint": {serial(tokenPayment(committed, 1), tokenPayment(repeated, 2)), illegal},
		"late rejection":      {serial(payment(committed), tokenPayment(committed, 1), tokenPayment(rejected, 1)), illegal},
		"token rejection":     {serial(payment(committed), payment(committed), tokenPayment(rejected, 1)), ""},
		"two answers":         {serial(contradicted), "duplicate of a request was rejected"},
	} {
		got := strings.Join(checkHistory(c.ops, maxSearchSteps), "\n")
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestSearchLimitIsAViolation(t *testing.T) {
	got := checkHistory(serial(payment(committed), get(1, "5")), 1)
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
	if got := checkHistory(serial(ops...), 10*len(ops)); got != nil {
		t.Errorf("valid history: got %q", got)
	}
	got := checkHistory(serial(append(ops, get(4, "0"))...), 10*len(ops))
	if len(got) != 1 || !strings.Contains(got[0], "not strictly serializable") {
		t.Errorf("stale read: got %q", got)
	}
}
