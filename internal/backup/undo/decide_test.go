package undo

import (
	"crypto/rand"
	"testing"

	"github.com/starling-db/starling/causal"
)

func hlcAtSecond(n int64) causal.HLC { return causal.NewHLC(n*1000, 0) }

// TestDecide checks the undo decision for item states that are hard to produce in a cluster. It
// undoes the writes from second 10 to second 20, and the current time is second 30.
func TestDecide(t *testing.T) {
	r, key := revertRules{windowStart: hlcAtSecond(10), windowEnd: hlcAtSecond(20)},
		causal.ItemKey{Bucket: 1, Partition: []byte("k")}
	value := func(at int64, text string, edits ...func(*causal.Version)) causal.Version {
		v := causal.Version{Dot: causal.Dot{Actor: 1, HLC: hlcAtSecond(at)}, Value: []byte(text), Tombstone: text == ""}
		v.RequestID, _ = causal.NewRequestID(at*1000, rand.Reader)
		for _, edit := range edits {
			edit(&v)
		}
		return v
	}
	asRevert := func(v *causal.Version) { v.RequestID = markRevertID(key, v.RequestID) }
	touched := func(v *causal.Version) { v.Touched, v.ExpiresAt = hlcAtSecond(25), hlcAtSecond(500) }
	expires := func(at int64) func(*causal.Version) { return func(v *causal.Version) { v.ExpiresAt = hlcAtSecond(at) } }
	fence := func(token causal.HLC) func(*causal.Version) {
		return func(v *causal.Version) { v.Paxos = &causal.PaxosMeta{FencingToken: token} }
	}
	asRejection := func(v *causal.Version) { v.RequestID, v.Paxos = causal.RequestID{}, &causal.PaxosMeta{} }
	stateOf := func(vs ...causal.Version) causal.State { return causal.State{Versions: vs} }
	old, bad, none := stateOf(value(5, "old")), stateOf(value(15, "bad")), stateOf()
	renew := func(v *causal.Version) { v.Touched, v.ExpiresAt = hlcAtSecond(15), hlcAtSecond(500) }
	discard := func(v *causal.Version) { v.Value, v.ValueDiscarded = nil, true }
	brief, renewed := stateOf(value(5, "old", expires(25))), stateOf(value(5, "old", renew))
	rewritten, renewedAndBad := stateOf(value(15, "old")), stateOf(value(5, "old", renew), value(15, "bad"))

	for name, c := range map[string]struct {
		before, after, live causal.State
		outcome, reason     string
		versions            int
		fence               causal.HLC
	}{
		"the tombstone of the window is purged": {old, none, none, outcomeWouldRevert, "", 1, 0},
		"a later tombstone is purged":           {old, bad, none, outcomeSkipped, reasonWrittenSince, 0, 0},
		"the bad value has expired": {old, stateOf(value(15, "bad", expires(25))), none,
			outcomeWouldRevert, "", 1, 0},
		"touched since": {old, bad, stateOf(value(15, "bad", touched)), outcomeSkipped,
			reasonWrittenSince, 0, 0},
		"a value that the archive lacks": {old, bad, stateOf(value(7, "x"), value(15, "bad")), outcomeSkipped,
			reasonWrittenSince, 0, 0},
		"a rejected request is not a write": {
			old, none, stateOf(value(25, "", asRejection)), outcomeWouldRevert, "", 1, 0,
		},
		"a revert that was touched": {
			stateOf(value(5, "old", expires(99))), bad, stateOf(value(22, "old", asRevert, touched)), outcomeSkipped,
			reasonWrittenSince, 0, 0,
		},
		"a revert that expires slightly later": {
			stateOf(value(5, "old", expires(99))), bad, stateOf(value(22, "old", asRevert, expires(100))),
			outcomeAlreadyReverted, "", 0, 0,
		},
		"duplicate reverts": {old, bad, stateOf(value(22, "old", asRevert), value(23, "old", asRevert)),
			outcomeWouldRevert, "", 1, 0},
		"a revert to another time": {old, bad, stateOf(value(22, "newer", asRevert)), outcomeWouldRevert, "", 1, 0},
		"a revert with another expiration time": {
			stateOf(value(5, "old", expires(99))), bad,
			stateOf(value(22, "old", asRevert, expires(900))), outcomeWouldRevert,
			"", 1, 0,
		},
		"a sibling tombstone": {stateOf(value(5, "old"), value(6, "")), bad, bad, outcomeWouldRevert, "", 2, 0},
		"an expired sibling": {stateOf(value(5, "old"), value(6, "x", expires(25))), bad, bad,
			outcomeWouldRevert, "", 1, 0},
		"renewed by a touch": {brief, renewed, renewed, outcomeSkipped, reasonRenewed, 0, 0},
		"renewed by a write": {brief, rewritten, rewritten, outcomeSkipped, reasonRenewed, 0, 0},
		"renewed, and archived without its value": {stateOf(value(5, "old", expires(25), discard)), renewed, renewed,
			outcomeSkipped, reasonRenewed, 0, 0},
		"renewed again since":          {brief, renewed, stateOf(value(5, "old", touched)), outcomeSkipped, reasonWrittenSince, 0, 0},
		"renewed beside a bad sibling": {brief, renewedAndBad, renewedAndBad, outcomeWouldRevert, "", 1, 0},
		"a revert that kept a renewal": {brief, renewedAndBad, stateOf(value(27, "old", asRevert, expires(500))),
			outcomeAlreadyReverted, "", 0, 0},
		"a renewal that was reverted in time": {brief, renewed, stateOf(value(22, "old", asRevert, expires(25))),
			outcomeAlreadyReverted, "", 0, 0},
		"one of two renewed siblings would have expired": {stateOf(value(5, "old", expires(25)), value(6, "x")),
			renewed, stateOf(value(5, "old", renew), value(6, "x", renew)), outcomeWouldRevert, "", 2, 0},
		"written again after it expired": {stateOf(value(5, "old", expires(8))), rewritten, rewritten,
			outcomeWouldRevert, "", 0, 0},
		"the overwritten value has expired": {brief, bad, bad, outcomeWouldRevert, reasonExpired, 0, 0},
		"a purged fence returns":            {stateOf(value(5, "old", fence(7))), none, none, outcomeWouldRevert, "", 1, 7},
		"a higher fence is purged": {stateOf(value(5, "old", fence(7))), stateOf(value(15, "", fence(8))), none,
			outcomeSkipped, reasonFenced, 0, 0},
		"created under a fence": {none, stateOf(value(15, "bad", fence(8))), stateOf(value(15, "bad", fence(8))),
			outcomeSkipped, reasonFenced, 0, 0},
	} {
		d := r.decide(&itemHistory{key: key, stateAtStart: c.before, stateAtEnd: c.after}, c.live, hlcAtSecond(30))
		if d.outcome != c.outcome || d.reason != c.reason || len(d.versions) != c.versions ||
			d.fencingToken != c.fence {
			t.Errorf("%s: got %+v", name, d)
		}
	}
}

func TestMarkRevertIDKeepsIDValid(t *testing.T) {
	key := causal.ItemKey{Bucket: 1, Partition: []byte("k")}
	id, _ := causal.NewRequestID(12345, rand.Reader)
	marked := markRevertID(key, id)
	if _, err := causal.ParseRequestID(marked[:]); err != nil || marked.Millis() != 12345 || marked == id {
		t.Errorf("%v is marked as %v: %v", id, marked, err)
	}
}
