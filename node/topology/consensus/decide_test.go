package consensus

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/paxos"
	"github.com/starling-db/starling/ring"
)

// TestSequentialProposals commits a sequence of epochs from different proposers, one of which is not an
// acceptor, and checks that the original members learn each epoch.
func TestSequentialProposals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 2, nil)
		begun := w.beginRebalance(w.epoch(0), 0, 1, 2, 3)
		aborted := must(begun.Abort())
		again := must(aborted.Begin(planLayout(t, aborted.Base, 1, 0, 1, 3)))
		committed := must(again.Commit())
		for i, step := range []struct {
			at int
			e  *ring.Epoch
		}{{0, begun}, {1, aborted}, {4, again}, {0, committed}, {2, w.beginRebalance(committed, 0, 1)}} {
			got, err := w.propose(step.at, step.e, 5*time.Second)
			if err != nil || !epochsEqual(got, step.e) || !epochsEqual(w.epoch(step.at), step.e) {
				t.Fatalf("step %d: %v", i, err)
			}
			if again, err := w.propose(step.at, step.e, time.Second); err != nil || !epochsEqual(again, step.e) {
				t.Fatalf("step %d again: %v", i, err)
			}
			time.Sleep(5 * time.Second) // let the decision propagate
			for j := range 4 {
				if j < 3 && !epochsEqual(w.epoch(j), step.e) {
					t.Fatalf("step %d: node %d is at %d", i, j, w.epoch(j).Number)
				}
			}
		}
	})
}

// TestCompetingProposers runs two and three competing proposals for one epoch number over an
// unreliable network. One is chosen, all nodes agree, and the losers learn the winner.
func TestCompetingProposers(t *testing.T) {
	lost, won := 0, 0
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 4))
			size := 3 + 2*rng.IntN(2)
			w := newTestCluster(t, size, 0, nil)
			w.rng, w.lossRate, w.duplicateRate, w.maxLatency = rng, 0.2*rng.Float64(), 0.3, 200*time.Millisecond
			first := w.epoch(0)
			proposals := []*ring.Epoch{
				w.beginRebalance(first, 0, 1), w.beginRebalance(first, 1, 2), w.beginRebalance(first, 0, 2),
			}[:2+rng.IntN(2)]
			errs := make([]error, len(proposals))
			var all sync.WaitGroup
			for i, e := range proposals {
				all.Go(func() { _, errs[i] = w.propose(i, e, time.Minute) })
			}
			all.Wait()
			winners := 0
			var decided *ring.Epoch
			for i, err := range errs {
				var l *ProposalLostError
				switch {
				case err == nil:
					winners++
					won++
					decided = proposals[i]
				case !errors.As(err, &l) || l.Epoch != 1 || l.Winner == nil || epochsEqual(l.Winner, proposals[i]):
					t.Errorf("seed %d: proposer %d: %v", seed, i, err)
				default:
					lost++
				}
			}
			if winners != 1 {
				t.Fatalf("seed %d: %d winners, want 1: %v", seed, winners, errs)
			}
			for i := range proposals {
				if !epochsEqual(w.epoch(i), decided) {
					t.Errorf("seed %d: node %d has another epoch", seed, i)
				}
			}
		})
	}
	if lost == 0 || won == 0 {
		t.Errorf("%d won, %d lost", won, lost)
	}
}

// TestMinorityCannotCommit checks proposals without a majority. A proposer fails immediately if it
// knows that most nodes are dead, and otherwise reports an unknown outcome at its deadline. Nothing
// is chosen in either case, so the majority can later choose a different epoch.
func TestMinorityCannotCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 5, 1, nil)
		e := w.beginRebalance(w.epoch(0), 0, 1)
		w.withLock(func() { w.dead[nodeID(2)], w.dead[nodeID(3)], w.dead[nodeID(4)] = true, true, true })
		for _, at := range []int{0, 5} {
			var m *NoMajorityError
			start := time.Now()
			_, err := w.propose(at, e, time.Minute)
			want := NoMajorityError{Epoch: 1, Required: 3, Live: 2, Members: 5}
			if !errors.As(err, &m) || *m != want || time.Since(start) > time.Second {
				t.Errorf("node %d: %v", at, err)
			}
		}
		if raw, err := w.nodes[0].store.Meta(acceptorRecordName); raw != nil || err != nil {
			t.Error("a rejected proposal stored a promise")
		}
		w.withLock(func() { w.partitioned, w.dead = w.dead, w.partitioned })
		for _, at := range []int{0, 5} {
			start := time.Now()
			_, err := w.propose(at, e, 10*time.Second)
			if !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, context.DeadlineExceeded) || time.Since(start) > 11*time.Second {
				t.Errorf("node %d, partitioned: %v after %v", at, err, time.Since(start))
			}
		}
		if w.epoch(0).Number != 0 || w.epoch(1).Number != 0 {
			t.Error("a minority committed an epoch")
		}
		w.withLock(func() { clear(w.partitioned); w.partitioned[nodeID(0)] = true })
		other := w.beginRebalance(w.epoch(2), 2, 3)
		if _, err := w.propose(3, other, time.Minute); err != nil && !errors.Is(err, ErrProposalLost) {
			t.Errorf("proposal by the majority: %v", err)
		}
		// The previously partitioned node learns the chosen epoch when it proposes.
		w.withLock(func() { clear(w.partitioned) })
		if _, err := w.propose(0, e, time.Minute); !epochsEqual(w.epoch(0), w.epoch(3)) || err != nil &&
			!errors.Is(err, ErrProposalLost) {
			t.Errorf("proposal by the previously partitioned node: %v", err)
		}
	})
}

// TestLaggingAcceptorCatchesUp checks that a node that missed two epochs is brought up to date when
// its vote is needed for the third.
func TestLaggingAcceptorCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 0, nil)
		w.withLock(func() { w.dead[nodeID(2)] = true })
		begun := w.beginRebalance(w.epoch(0), 0, 1)
		aborted := must(begun.Abort())
		for _, e := range []*ring.Epoch{begun, aborted} {
			if _, err := w.propose(0, e, time.Minute); err != nil {
				t.Fatal(err)
			}
		}
		w.withLock(func() { clear(w.dead); w.dead[nodeID(1)] = true })
		if w.epoch(2).Number != 0 {
			t.Fatal("node 2 learned an epoch while it was down")
		}
		third := must(aborted.Begin(planLayout(t, aborted.Base, 1, 1, 2)))
		if _, err := w.propose(0, third, time.Minute); err != nil || w.epoch(0).Number != 3 {
			t.Fatal(err)
		}
		// A node that proposes for an epoch number that is already decided learns the winner.
		w.withLock(func() { clear(w.dead) })
		if w.epoch(1).Number >= 3 {
			t.Fatal("node 1 learned an epoch while it was down")
		}
		late := must(aborted.Begin(planLayout(t, aborted.Base, 1, 0, 2)))
		if _, err := w.propose(1, late, time.Minute); !errors.Is(err, ErrProposalLost) || w.epoch(1).Number != 3 {
			t.Errorf("late: %v", err)
		}
	})
}

// TestAbstainingNodeDoesNotVote checks that an abstaining node rejects Paxos requests and forwards its own
// proposals, and that the other nodes reach consensus without it.
func TestAbstainingNodeDoesNotVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 0, nil)
		w.withLock(func() { w.nodes[0].abstains = true })
		e := w.beginRebalance(w.epoch(0), 0, 1)
		prepare := &peerpb.Decide{Step: peerpb.Decide_STEP_PREPARE, Instance: 1, Counter: 1}
		if _, err := w.nodes[0].decider.HandleAcceptorRequest(
			t.Context(), nodeID(1), prepare,
		); !errors.Is(err, ErrAbstains) {
			t.Errorf("prepare: got %v, want ErrAbstains", err)
		}
		if got, err := w.propose(0, e, time.Minute); err != nil || !epochsEqual(got, e) {
			t.Errorf("proposal by the abstaining node: %v", err)
		}
		if raw, _ := w.nodes[0].store.Meta(acceptorRecordName); raw != nil {
			t.Error("the abstaining node stored a promise")
		}
		w.withLock(func() { w.nodes[1].abstains, w.nodes[2].abstains = true, true })
		if _, err := w.propose(0, must(e.Abort()), 5*time.Second); !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("when all abstain: %v", err)
		}
	})
}

// TestCloseDuringProposal checks that Close ends an in-flight proposal with ErrOutcomeUnknown.
func TestCloseDuringProposal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 0, nil)
		w.withLock(func() { w.partitioned[nodeID(1)], w.partitioned[nodeID(2)] = true, true })
		done := make(chan error)
		go func() {
			_, err := w.nodes[0].decider.Propose(context.Background(), w.beginRebalance(w.epoch(0), 0, 1))
			done <- err
		}()
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := w.nodes[0].decider.Propose(ctx, w.beginRebalance(w.epoch(0), 0, 2))
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("proposal queued behind another on the same node: %v", err)
		}
		w.nodes[0].decider.Close()
		if err := <-done; !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, ErrClosed) {
			t.Errorf("%v", err)
		}
	})
}

// TestNoVoteWithStaleMetadata rolls back an acceptor's cluster metadata, so that its stored Paxos
// state belongs to a later epoch. The acceptor must not vote until its metadata has caught up.
func TestNoVoteWithStaleMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 0, nil)
		w.withLock(func() { w.dead[nodeID(2)] = true }) // forces node 1 into the quorum
		old := w.nodes[1].manager.EncodedDocument()
		begun := w.beginRebalance(w.epoch(0), 0, 1)
		for _, e := range []*ring.Epoch{begun, must(begun.Abort())} {
			if _, err := w.propose(0, e, time.Minute); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
		}
		if err := w.nodes[1].store.SetMeta("cluster/document", old); err != nil {
			t.Fatal(err)
		}
		w.startNode(1)
		prepare := &peerpb.Decide{Step: peerpb.Decide_STEP_PREPARE, Instance: 3, Counter: 1 << 30}
		if _, err := w.nodes[1].decider.HandleAcceptorRequest(
			t.Context(), nodeID(2), prepare,
		); !errors.Is(err, paxos.ErrInvalidConfig) {
			t.Errorf("prepare with stale metadata: %v", err)
		}
		if _, err := w.nodes[1].manager.SyncWith(t.Context(), nodeID(0)); err != nil {
			t.Fatal(err)
		}
		reply, err := w.nodes[1].decider.HandleAcceptorRequest(t.Context(), nodeID(2), proto.CloneOf(prepare))
		if err != nil || reply.GetKind() != peerpb.DecideReply_KIND_PROMISED {
			t.Errorf("caught up: %v, %v", reply, err)
		}
	})
}
