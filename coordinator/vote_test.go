package coordinator

import (
	"context"
	"errors"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// The proposing node archives each proposal, so it must receive the Accept message first. That
// holds even for a non-owner that only completes another node's unfinished write.
func TestProposalReachesLocalNodeFirst(t *testing.T) {
	for _, at := range []int{0, 4} {
		withFakeTime(t, func(t *testing.T) {
			c := newFakeCluster(t, 5)
			item, nodes := c.itemAndNodes("k", 3)
			b := register.Ballot{Number: uint64(wallClockHLC()), Actor: 9}
			unfinished := causal.ApplyRegisterWrite(causal.State{},
				causal.Dot{Actor: 9, HLC: wallClockHLC()}, causal.Write{Value: []byte("a")}, 0).WithBallot(b)
			n := nodes[at]
			nodes[2].setFaults(0, true, false) // force a quorum of the other two owners
			nodes[1].handleVote(&VoteRequest{Item: item, Message: register.Message[causal.State]{
				Kind: register.Accept, Ballot: b, Value: unfinished,
			}})
			var acceptTargets []ring.NodeID
			replicas := n.replicas()
			vote := replicas.vote
			replicas.vote = func(
				ctx context.Context, to ring.NodeID, req *VoteRequest, done func(register.Reply[causal.State], error),
			) {
				if req.Kind == register.Accept {
					acceptTargets = append(acceptTargets, to)
				}
				if to == n.id && at == 4 {
					done(register.Reply[causal.State]{}, errors.New("it is no owner"))
					return
				}
				vote(ctx, to, req, done)
			}
			coord := newTestCoordinator(testOptions{Cluster: n.clusterView(), Replicas: replicas})
			defer coord.Close()
			if got, err := coord.GetLinearizable(t.Context(), GetRequest{Item: item, Group: 3}); err != nil ||
				valueOf(got.State) != "a" {
				t.Errorf("%q, %v", valueOf(got.State), err)
			}
			if len(acceptTargets) == 0 || acceptTargets[0] != n.id {
				t.Errorf("Accept was sent to %v, want the local node first", acceptTargets)
			}
		})
	}
}
