package coordinator

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

var errDiskFull = errors.New("the disk is full")

// TestChangeWhenOwnersCannotAccept uses owners that are rebuilding or have a full disk. A change
// succeeds if the other owners are a majority, and otherwise fails immediately. Its outcome is
// unknown only if an owner may have accepted it, which can happen when a prepared ballot skips the
// prepare phase.
func TestChangeWhenOwnersCannotAccept(t *testing.T) {
	full, rebuilding := error(&CannotAcceptProposalError{Err: errDiskFull}), errors.New("the copy is being rebuilt")
	for _, test := range []struct {
		fail   []error // per owner
		first  error   // result of the first change after the owners fail
		second error   // result of the next change
	}{
		{[]error{full, nil, nil}, nil, nil},
		{[]error{nil, full, nil}, nil, nil},
		{[]error{rebuilding, nil, nil}, nil, nil},
		{[]error{nil, nil, rebuilding}, nil, nil},
		{[]error{nil, full, full}, ErrOutcomeUnknown, errDiskFull},
		{[]error{full, nil, full}, ErrOutcomeUnknown, errDiskFull},
		{[]error{full, full, full}, errDiskFull, errDiskFull},
	} {
		t.Run(fmt.Sprint(test.fail), func(t *testing.T) {
			withFakeTime(t, func(t *testing.T) {
				c := newFakeCluster(t, 3)
				item, nodes := c.itemAndNodes("k", 3)
				failing := map[ring.NodeID]error{}
				replicas := nodes[0].replicas()
				vote := replicas.vote
				replicas.vote = func(
					ctx context.Context, to ring.NodeID, req *VoteRequest,
					done func(register.Reply[causal.State], error),
				) {
					if err := failing[to]; err != nil && req.Kind != register.Query {
						done(register.Reply[causal.State]{}, err)
						return
					}
					vote(ctx, to, req, done)
				}
				coord := newTestCoordinator(testOptions{Cluster: nodes[0].clusterView(), Replicas: replicas})
				defer coord.Close()
				for i, want := range []error{nil, test.first, test.second} {
					begun := time.Now()
					_, err := coord.Change(t.Context(),
						changeRequest(item, i, conditionalPut(fmt.Sprint(i), Condition{})))
					if took := time.Since(begun); !errors.Is(err, want) || took > 10*time.Millisecond {
						t.Errorf("change %d: %v after %v, want %v", i, err, took, want)
					}
					synctest.Wait()
					for place, err := range test.fail {
						failing[nodes[place].id] = err
					}
				}
			})
		})
	}
}

// TestOversizedChangeIsRejected checks that an oversized write is rejected without affecting other
// writes to the item.
func TestOversizedChangeIsRejected(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		large := errors.New("too large")
		coord := newTestCoordinator(testOptions{Cluster: nodes[0].clusterView(), Replicas: nodes[0].replicas(),
			CheckSize: func(before, after causal.State) error {
				if len(valueOf(after)) > 3 && len(valueOf(after)) > len(valueOf(before)) {
					return large
				}
				return nil
			}})
		defer coord.Close()
		for i, value := range []string{"a", "long", "b", "longer", "c"} {
			res, err := coord.Change(t.Context(), changeRequest(item, i, conditionalPut(value, Condition{})))
			if fits := len(value) <= 3; fits && (err != nil || valueOf(res.State) != value) || !fits && !errors.Is(err, large) {
				t.Errorf("%s: %q, %v", value, valueOf(res.State), err)
			}
		}
		if got := linearizableValue(t, nodes[1], item); got != "c" {
			t.Errorf("the value is %q", got)
		}
	})
}
