package clockguard

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// testPeers is the surroundings of a SkewTracker.
type testPeers struct {
	snapshot metadata.Snapshot
	dead     map[ring.NodeID]bool
	lookups  int
	jump     time.Duration
}

func (p *testPeers) Snapshot() *metadata.Snapshot            { return &p.snapshot }
func (p *testPeers) UnconfirmedJump(time.Time) time.Duration { return p.jump }

func (p *testPeers) Alive(id ring.NodeID) bool {
	p.lookups++
	return !p.dead[id]
}

func peerID(i int) ring.NodeID { return ring.NodeID{1, byte(i)} }

func newTestTracker(t *testing.T, peers int) (*SkewTracker, *testPeers) {
	members := make([]ring.Member, peers)
	for i := range members {
		members[i] = ring.Member{ID: peerID(i), Zone: strconv.Itoa(i % 3), Weight: 1}
	}
	layout, err := ring.Plan(ring.PlanInput{Partitions: 256, Members: members, Replicas: 1, Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	p := &testPeers{snapshot: metadata.Snapshot{Epoch: &ring.Epoch{Base: layout}}, dead: map[ring.NodeID]bool{}}
	return NewSkewTracker(causal.NewClock(time.Now, time.Second, 0), p, p), p
}

func TestVoteCostsTheSameInAnyCluster(t *testing.T) {
	for _, peers := range []int{2, 99} {
		for wrong := range 2 {
			s, p := newTestTracker(t, peers)
			for i := range peers {
				s.RecordOffset(peerID(i), 0)
			}
			s.RecordOffset(peerID(0), time.Duration(wrong)*time.Hour)
			if problem := s.ClockProblem(); problem != "" {
				t.Error(problem)
			}
			if p.lookups != 2*wrong {
				t.Errorf("with %d wrong clocks among %d peers, the vote looked up %d members", wrong, peers, p.lookups)
			}
		}
	}
}

func TestVoteMatchesFullCount(t *testing.T) {
	const peers = 6
	s, p := newTestTracker(t, peers)
	fullCount := func() *tally {
		all := &tally{maxOffset: time.Second}
		for id, r := range s.offsets {
			if !p.dead[id] || r.refutesJump && p.jump != 0 {
				all.add(r)
			}
		}
		return all
	}
	rng := rand.New(rand.NewPCG(1, 2))
	measure := func() int {
		for range rng.IntN(peers) {
			ahead := []time.Duration{0, time.Second, time.Hour, -time.Hour}[rng.IntN(4)]
			s.record(peerID(rng.IntN(peers)), reading{ahead: ahead, suspect: rng.IntN(4) == 0})
		}
		return peers / 2
	}
	for step := range 20000 {
		switch rng.IntN(8) {
		case 0:
			p.jump = time.Hour - p.jump
		case 1:
			if got := s.Confirm(measure); got != fullCount().confirms(peers/2) {
				t.Fatalf("step %d: Confirm returned %t for %+v", step, got, fullCount())
			}
		case 2, 3, 4:
			p.dead[peerID(rng.IntN(peers))] = rng.IntN(3) == 0
		default:
			measure()
		}
		if problem := s.ClockProblem(); (problem != "") != fullCount().mustStop(p.jump != 0) {
			t.Fatalf("step %d: the problem is %q for %+v", step, problem, fullCount())
		}
	}
}
