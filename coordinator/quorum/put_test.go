package quorum

import (
	"slices"
	"testing"
)

// These tests follow sections 4.5 and 4.6 of the Dynamo paper, with N=3 and three fallbacks. The
// exhaustive tests cover more cases; these illustrate the rules.

func makePutPlan(w int, strict bool, self int, down ...int) PutPlan {
	p := PutPlan{N: 3, W: w, Strict: strict, ReplicaUp: []bool{true, true, true, true, true, true}, SelfIndex: self}
	for _, replica := range down {
		p.ReplicaUp[replica] = false
	}
	return p
}

func requireSends(t *testing.T, what string, got []Send, want ...Send) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("%s sends %v, want %v", what, got, want)
	}
}

func requirePutState(t *testing.T, p *Put, verdict PutVerdict, count Count, hintTargets ...int) {
	t.Helper()
	if p.Verdict() != verdict || p.WorstSetProgress() != count || !slices.Equal(p.HintTargets(), hintTargets) {
		t.Fatalf("%v %+v, hints %v; want %v %+v, hints %v", p.Verdict(), p.WorstSetProgress(), p.HintTargets(),
			verdict, count, hintTargets)
	}
}

func TestPutWritesToAllOwnersAndWaitsForW(t *testing.T) {
	p := NewPut(makePutPlan(2, false, 1))
	requireSends(t, "start", p.Start(), Send{0, 0}, Send{1, 1}, Send{2, 2})
	requirePutState(t, p, PutPending, Count{Required: 2, Live: 3}, 0, 1, 2)
	p.Ack(1)
	requirePutState(t, p, PutPending, Count{Required: 2, Received: 1, Live: 3}, 0, 2)
	p.Ack(2)
	requirePutState(t, p, PutSucceeded, Count{Required: 2, Received: 2, Live: 3}, 0)
	requireSends(t, "a late owner after the put succeeded", p.MarkSlow(0))
	requireSends(t, "a failed owner after the put succeeded", p.MarkFailed(0), Send{3, 0})
	p.Ack(3)
	requirePutState(t, p, PutSucceeded, Count{Required: 2, Received: 2, Live: 3})
}

func TestSloppyPutSkipsDownOwners(t *testing.T) {
	p := NewPut(makePutPlan(2, false, 0, 1, 2, 3))
	requireSends(t, "start", p.Start(), Send{0, 0}, Send{4, 1}, Send{5, 2})
	p.Ack(0)
	p.Ack(5)
	requirePutState(t, p, PutSucceeded, Count{Required: 2, Received: 2, Live: 3, Fallbacks: 1}, 1)
	requireSends(t, "a failed fallback when no fallback is left", p.MarkFailed(4))
	requirePutState(t, p, PutSucceeded, Count{Required: 2, Received: 2, Live: 2, Fallbacks: 1}, 1)
}

func TestOwnerAndFallbackCountOnce(t *testing.T) {
	p := NewPut(makePutPlan(2, false, 0))
	p.Start()
	requireSends(t, "a late owner", p.MarkSlow(1), Send{3, 1})
	requireSends(t, "its failure, replaced already", p.MarkFailed(1))
	requireSends(t, "a late fallback", p.MarkSlow(3), Send{4, 1})
	p.Ack(3)
	p.Ack(4)
	requirePutState(t, p, PutPending, Count{Required: 2, Live: 3}, 0, 2) // two owners are still healthy
	requireSends(t, "another late owner", p.MarkSlow(2), Send{5, 2})
	requirePutState(t, p, PutPending, Count{Required: 2, Received: 1, Live: 3, Fallbacks: 1}, 0, 2)
	p.Ack(0)
	requirePutState(t, p, PutSucceeded, Count{Required: 2, Received: 2, Live: 3, Fallbacks: 1}, 2)
}

func TestSlowOwnerAndFallbackCountOnce(t *testing.T) {
	p := NewPut(makePutPlan(3, false, 0))
	p.Start()
	requireSends(t, "a late owner", p.MarkSlow(1), Send{3, 1})
	p.Ack(0)
	p.Ack(3)
	p.Ack(1)
	requirePutState(t, p, PutPending, Count{Required: 3, Received: 2, Live: 3}, 2)
}

func TestFallbackCoordinatorReplacesFirstDownOwner(t *testing.T) {
	p := NewPut(makePutPlan(3, false, 5, 0, 2))
	requireSends(t, "start", p.Start(), Send{1, 1}, Send{5, 0}, Send{3, 2})
}

func TestStrictPutTakesNoFallback(t *testing.T) {
	p := NewPut(makePutPlan(2, true, 0, 2))
	requireSends(t, "start", p.Start(), Send{0, 0}, Send{1, 1})
	p.Ack(0)
	requireSends(t, "a late owner", p.MarkSlow(1))
	requirePutState(t, p, PutPending, Count{Required: 2, Received: 1, Live: 2}, 1, 2)
	requireSends(t, "a failed owner", p.MarkFailed(1))
	requirePutState(t, p, PutFailed, Count{Required: 2, Received: 1, Live: 1}, 1, 2)
	p.Ack(1)
	requirePutState(t, p, PutFailed, Count{Required: 2, Received: 1, Live: 1}, 1, 2)
}

func TestPutPlanShouldReject(t *testing.T) {
	for _, c := range []struct {
		name    string
		plan    PutPlan
		live    int
		refused bool
	}{
		{"all up", makePutPlan(3, false, 0), 3, false},
		{"strict, one owner down, W=2", makePutPlan(2, true, 0, 1), 2, false},
		{"strict, two owners down, W=2", makePutPlan(2, true, 0, 1, 2), 1, true},
		{"sloppy, two owners down", makePutPlan(3, false, 0, 1, 2), 3, false},
		{"sloppy, all owners down", makePutPlan(3, false, 4, 0, 1, 2), 3, false},
		{"sloppy, too few nodes in all", makePutPlan(3, false, 4, 0, 1, 2, 3), 2, true},
		{"a fallback, no owner down", makePutPlan(1, false, 3), 3, true},
		{"a fallback, strict", makePutPlan(1, true, 3, 0), 2, true},
		{"W above N", makePutPlan(4, false, 0), 3, true},
		{"ring smaller than N", PutPlan{N: 3, W: 2, ReplicaUp: []bool{true}}, 1, true},
		{"ring of one, W=1", PutPlan{N: 3, W: 1, ReplicaUp: []bool{true}}, 1, false},
		{"coordinator is not a replica", makePutPlan(1, false, -1), 3, true},
		{"no replicas", PutPlan{N: 3, W: 1, SelfIndex: 3}, 0, true},
	} {
		count, refused := c.plan.ShouldReject()
		if want := (Count{Required: c.plan.W, Live: c.live}); count != want || refused != c.refused {
			t.Errorf("%s: %+v, refused %v; want %+v, %v", c.name, count, refused, want, c.refused)
		}
	}
}

func TestVerdictAndKindStrings(t *testing.T) {
	for _, c := range []struct{ got, want string }{
		{PutPending.String(), "pending"}, {PutSucceeded.String(), "won"}, {PutFailed.String(), "lost"},
		{PutVerdict(9).String(), "invalid"},
		{ReadPending.String(), "pending"}, {ReadAgreed.String(), "agreed"}, {ReadDigestMismatch.String(), "conflict"},
		{ReadWrittenBack.String(), "stable"}, {ReadFailed.String(), "lost"},
		{ReadFull.String(), "read"}, {ReadDigest.String(), "digest"}, {WriteBack.String(), "write-back"},
	} {
		if c.got != c.want {
			t.Errorf("%q, want %q", c.got, c.want)
		}
	}
}

// TestFallbacksPreferOwnerDatacenter checks that a fallback comes from the owner's datacenter while
// one is left there, except that the coordinator is always used first.
func TestFallbacksPreferOwnerDatacenter(t *testing.T) {
	twoDCPlan := func(self int, down ...int) PutPlan {
		p := makePutPlan(2, false, self, down...)
		p.Datacenters = []int{0, 1, 0, 1, 1, 0}
		return p
	}
	requireSends(t, "with the last owner down", NewPut(twoDCPlan(0, 2)).Start(), Send{0, 0}, Send{1, 1}, Send{5, 2})
	requireSends(t, "with two down", NewPut(twoDCPlan(1, 0, 2)).Start(), Send{1, 1}, Send{5, 0}, Send{3, 2})
	requireSends(t, "a remote fallback coordinates", NewPut(twoDCPlan(4, 0, 1)).Start(),
		Send{2, 2}, Send{4, 0}, Send{3, 1})
	p := NewPut(twoDCPlan(1))
	requireSends(t, "a failure", p.MarkFailed(0), Send{5, 0})
	requireSends(t, "another one", p.MarkFailed(2), Send{3, 2})
	requireSends(t, "a third one", p.MarkFailed(5), Send{4, 0})
}
