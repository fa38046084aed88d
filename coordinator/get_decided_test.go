package coordinator

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// The coordinator calls RecordProposalOutcome, which informs the backup archiver, both when a majority
// accepts a proposal and when no owner stores it.
func TestProposalsAreResolved(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		replicas := nodes[0].replicas()
		vote, full := replicas.vote, false
		var outcomes []bool
		replicas.resolveProposal = func(_ causal.ItemKey, _ causal.Ballot, chosen bool) {
			outcomes = append(outcomes, chosen)
		}
		replicas.vote = func(
			ctx context.Context, to ring.NodeID, req *VoteRequest, done func(register.Reply[causal.State], error),
		) {
			if full {
				done(register.Reply[causal.State]{}, &CannotAcceptProposalError{Err: errDiskFull})
				return
			}
			vote(ctx, to, req, done)
		}
		coord := newTestCoordinator(testOptions{Cluster: nodes[0].clusterView(), Replicas: replicas})
		defer coord.Close()
		for i, want := range []error{nil, errDiskFull} {
			if _, err := coord.Change(t.Context(),
				changeRequest(item, i, conditionalPut("v", Condition{}))); !errors.Is(err, want) {
				t.Fatalf("change %d: %v, want %v", i, err, want)
			}
			synctest.Wait()
			full = true
		}
		if want := []bool{true, false}; !slices.Equal(outcomes, want) {
			t.Errorf("outcomes %v, want %v", outcomes, want)
		}
	})
}

// A full owner has missed a write, and another owner is silent but not yet known to be down.
func TestLinearizableReadWritesBackToFullOwner(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		view, replicas := nodes[0].clusterView(), nodes[0].replicas()
		view.fullDisks = []ring.NodeID{nodes[1].id}
		vote, isSilent := replicas.vote, false
		replicas.vote = func(
			ctx context.Context, to ring.NodeID, req *VoteRequest, done func(register.Reply[causal.State], error),
		) {
			switch {
			case to == nodes[2].id && isSilent:
				context.AfterFunc(ctx, func() { done(register.Reply[causal.State]{}, ctx.Err()) })
			case to == nodes[1].id && req.Message.Kind == register.Accept && !req.UsesReserve:
				done(register.Reply[causal.State]{}, &CannotAcceptProposalError{Err: errDiskFull})
			default:
				vote(ctx, to, req, done)
			}
		}
		coord := newTestCoordinator(testOptions{Cluster: view, Replicas: replicas})
		defer coord.Close()
		written, err := coord.Change(t.Context(), changeRequest(item, 0, conditionalPut("v", Condition{})))
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		isSilent = true
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		got, err := coord.GetChosenState(ctx, GetRequest{Item: item, Group: 3})
		if err != nil || got.State.Ballot() != written.State.Ballot() {
			t.Errorf("read %v, %v; want the write", got.State, err)
		}
	})
}

// Once GetResolvingProposal has returned an older state, a delayed proposal cannot reach a majority.
func TestGetResolvingProposalFencesDelayedProposal(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		replicas := nodes[0].replicas()
		coord := newTestCoordinator(testOptions{Cluster: nodes[0].clusterView(), Replicas: replicas})
		defer coord.Close()
		first, err := coord.Change(t.Context(), changeRequest(item, 0, conditionalPut("first", Condition{})))
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		delayed := first.State.Ballot().Next()
		got, err := coord.GetResolvingProposal(t.Context(), GetRequest{Item: item, Group: 3}, delayed)
		if err != nil || got.State.Ballot() != first.State.Ballot() {
			t.Fatalf("read %v, %v; want the first write", got.State, err)
		}
		req := &VoteRequest{Item: item, Group: 3, Epoch: coord.cluster.Epoch().Number}
		req.Message = register.Message[causal.State]{Kind: register.Accept, Ballot: delayed, Value: first.State.WithBallot(delayed)}
		req.EncodedValue = causal.AppendState(nil, req.Value)
		accepted := 0
		for _, owner := range nodes[:3] {
			answer := make(chan bool, 1)
			replicas.Vote(t.Context(), owner.id, req, func(a register.Reply[causal.State], _ error) {
				answer <- a.Granted
			})
			if <-answer {
				accepted++
			}
		}
		if accepted > 1 {
			t.Errorf("%d of 3 owners accept the delayed proposal", accepted)
		}
	})
}
