package storage

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/fake/invariantstest"
)

func TestInvariantsOfRecords(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	key := testKey("p", "")
	stage := func(it itemUpdate) func() {
		it.key = key
		it.dbKey = AppendKey(nil, key)
		return func() {
			b := s.engine.newBatch()
			defer func() { _ = b.Close() }()
			_ = s.items.stage(b, &it, nil, false)
		}
	}
	invariantstest.WantViolation(t, "without its latch", stage(itemUpdate{}))
	invariantstest.WantViolation(t, "without its latch", func() {
		s.engine.publishLeaves(&batch{leafChanges: make([]leafChange, 1)})
	})
	invariantstest.WantViolation(t, "is locked before", func() { _ = newStripes().lock(t.Context(), 2, 1) })

	if err := s.engine.lockStripes(t.Context(), stripeIndex(key.Token)); err != nil {
		t.Fatal(err)
	}
	defer s.engine.stripes.unlock(stripeIndex(key.Token))
	invariantstest.WantViolation(t, "Merkle leaf", stage(itemUpdate{exists: true, oldDigest: causal.Digest{1}}))
	duplicates := causal.State{Versions: make([]causal.Version, 2)}
	invariantstest.WantViolation(t, "unreadable", stage(itemUpdate{new: record{state: duplicates}}))
}

func TestInvariantsOfBallots(t *testing.T) {
	proposal := func(h causal.HLC) causal.State {
		meta := &causal.PaxosMeta{Ballot: causal.Ballot{Number: 9, Actor: 7}}
		return causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 7, HLC: h}, Paxos: meta}}}
	}
	assertOneValuePerBallot(proposal(1), proposal(1))
	invariantstest.WantViolation(t, "two values", func() { assertOneValuePerBallot(proposal(1), proposal(2)) })
}
