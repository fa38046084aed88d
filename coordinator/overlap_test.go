package coordinator

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// changeWithDelayedProposal sends req to the first owner, but delays its proposal until the
// meanwhile callback has run on the second owner. It returns the result of the delayed attempt.
func changeWithDelayedProposal(
	t *testing.T, nodes []*fakeNode, req ChangeRequest, meanwhile func(*fakeNode),
) ChangeResult {
	t.Helper()
	replicas := nodes[0].replicas()
	vote := replicas.vote
	var once sync.Once
	replicas.vote = func(
		ctx context.Context, to ring.NodeID, v *VoteRequest, done func(register.Reply[causal.State], error),
	) {
		if v.Kind == register.Accept {
			once.Do(func() {
				time.Sleep(time.Millisecond) // so that the competing ballot is higher
				meanwhile(nodes[1])
			})
		}
		vote(ctx, to, v, done)
	}
	first := newTestCoordinator(testOptions{Cluster: nodes[0].clusterView(), Replicas: replicas})
	defer first.Close()
	res, err := first.Change(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	return res
}

// A retry can take effect while the first attempt is in flight. The first attempt then reports the
// retry's result or none, but never the result of its own proposal.
func TestRetryOvertakesFirstAttempt(t *testing.T) {
	for name, writtenSince := range map[string]bool{"retry is the last write": false, "written since": true} {
		t.Run(name, func(t *testing.T) {
			withFakeTime(t, func(t *testing.T) {
				c := newFakeCluster(t, 3)
				item, nodes := c.itemAndNodes("k", 3)
				req := changeRequest(item, 1, Change{IsIncrement: true, Delta: 1})
				var retried ChangeResult
				got := changeWithDelayedProposal(t, nodes, req, func(n *fakeNode) {
					mustChange(t, n, changeRequest(item, 2, Change{IsIncrement: true, Delta: 10}))
					retry := req
					retry.IsRetry = true
					retried = mustChange(t, n, retry)
					if writtenSince {
						mustChange(t, n, changeRequest(item, 3, Change{IsIncrement: true, Delta: 100}))
					}
				})
				requireChangeResult(t, retried, NotRefused, "11")
				if writtenSince {
					if got.RefusalReason != NotRefused || !got.IsDuplicate || got.Dot != (causal.Dot{}) {
						t.Errorf("first attempt: sum %s, %+v; want a repeat without a dot", valueOf(got.State), got)
					}
					return
				}
				requireChangeResult(t, got, NotRefused, "11")
				if got.Dot != retried.Dot {
					t.Errorf("first attempt has dot %v, want %v", got.Dot, retried.Dot)
				}
			})
		})
	}
}

// A competitor preempts an addition's first proposal. The owners accept the round's second proposal, but their
// replies are lost, and the competitor overwrites it. The addition must still learn its sum.
func TestTwicePreemptedAddKnowsItsSum(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		compete := func(delta int) {
			time.Sleep(time.Millisecond) // so that the competing ballot is higher
			mustChange(t, nodes[1], changeRequest(item, delta, Change{IsIncrement: true, Delta: int64(delta)}))
		}
		replicas := nodes[0].replicas()
		vote, numAccepts := replicas.vote, 0
		replicas.vote = func(
			ctx context.Context, to ring.NodeID, v *VoteRequest, done func(register.Reply[causal.State], error),
		) {
			if v.Kind != register.Accept {
				vote(ctx, to, v, done)
				return
			}
			if numAccepts++; numAccepts == 1 {
				compete(10)
			}
			if proposal := (numAccepts-1)/len(nodes) + 1; proposal == 2 {
				deliver := done
				done = func(register.Reply[causal.State], error) {
					deliver(register.Reply[causal.State]{}, context.DeadlineExceeded)
				}
			}
			if vote(ctx, to, v, done); numAccepts == 2*len(nodes) {
				compete(100)
			}
		}
		first := newTestCoordinator(testOptions{Cluster: nodes[0].clusterView(), Replicas: replicas})
		defer first.Close()
		got, err := first.Change(t.Context(), changeRequest(item, 1, Change{IsIncrement: true, Delta: 1}))
		if err != nil || got.Dot == (causal.Dot{}) || valueOf(got.State) != "111" {
			t.Errorf("got the sum %q with dot %v, %v, want 111", valueOf(got.State), got.Dot, err)
		}
		if stored := linearizableValue(t, nodes[2], item); stored != "111" {
			t.Errorf("the number is %s, want 111", stored)
		}
	})
}

// The backup log has the preempted proposal of an addition, so the item must record that the addition was rejected.
func TestRejectionAfterRetractionIsRecorded(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		req := changeRequest(item, 1, Change{IsIncrement: true, Delta: -1, If: Condition{Kind: IfAtLeast}})
		got := changeWithDelayedProposal(t, nodes, req, func(n *fakeNode) {
			mustChange(t, n, changeRequest(item, 2, Change{IsIncrement: true, Delta: -10}))
		})
		status := got.State.LookupRequest(req.Write.RequestID, got.AsOf, true)
		if got.RefusalReason != ConditionFalse || status != causal.RequestRejected {
			t.Errorf("the refusal is %d and the request's status is %d, want a recorded rejection", got.RefusalReason, status)
		}
	})
}

// An item that evicts a retry's ID at once cannot tell a restore that the first attempt was rejected.
func TestRejectionThatIsEvictedAtOnceIsUnknown(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		retry := changeRequest(item, 1, Change{If: Condition{Kind: IfAbsent}})
		retry.IsRetry = true
		for range 257 {
			time.Sleep(5 * time.Millisecond)
			mustChange(t, nodes[0], changeRequest(item, 2, Change{IsIncrement: true, Delta: 1}))
		}
		if got, err := nodes[0].coord.Change(t.Context(), retry); !errors.Is(err, ErrRequestIDExpired) {
			t.Errorf("the retry returned the refusal %d and the error %v, want ErrRequestIDExpired", got.RefusalReason, err)
		}
	})
}

// Once a read has replaced an expired number with a tombstone, a retry has no sum to report.
func TestRetryOfExpiredAddHasNoSum(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		req := changeRequest(item, 1, Change{IsIncrement: true, Delta: 5, Write: causal.Write{TTL: time.Second}})
		requireChangeResult(t, mustChange(t, nodes[0], req), NotRefused, "5")
		time.Sleep(2 * time.Second)
		if got := linearizableValue(t, nodes[0], item); got != "" {
			t.Fatalf("read %q after the TTL", got)
		}
		req.IsRetry = true
		if got := mustChange(t, nodes[1], req); got.RefusalReason != NotRefused || !got.IsDuplicate ||
			got.Dot != (causal.Dot{}) {
			t.Errorf("retry: %+v; want a repeated write without a dot", got)
		}
	})
}
