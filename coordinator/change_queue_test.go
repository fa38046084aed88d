package coordinator

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/register"
)

// TestQueueIsBounded checks that changes beyond the queue limit are rejected immediately, that
// queued changes keep their own deadlines, and that the rest apply in order.
func TestQueueIsBounded(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, places := c.item("k", 3)
		for _, n := range places {
			n.setFaults(10*time.Millisecond, false, false)
		}
		impatient, cancel := context.WithTimeout(t.Context(), 15*time.Millisecond)
		defer cancel()
		made, left, crowded := 0, 0, 0
		for i := range 1 + maxQueuedChanges + 5 {
			ctx, late := t.Context(), i%100 == 99
			if late {
				ctx = impatient
			}
			places[0].coord.StartChange(ctx, request(item, i, Change{IsIncrement: true, Delta: 1}),
				func(res ChangeResult, err error) {
					switch {
					case errors.Is(err, ErrQueueFull):
						crowded++
					case late && errors.Is(err, ErrTooFewLiveReplicas) && errors.Is(err, context.DeadlineExceeded):
						left++
					case err != nil || late || valueOf(res.State) != fmt.Sprint(made+1):
						t.Errorf("change %d: %q after %d others, %v", i, valueOf(res.State), made, err)
					default:
						made++
					}
				})
			if i == 0 {
				synctest.Wait() // let the first change leave the queue
			}
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if crowded != 5 || left != 10 || made != 1+maxQueuedChanges-left {
			t.Errorf("%d changes were rejected, %d timed out and %d were applied", crowded, left, made)
		}
		if rounds := places[0].messageCount(register.Accept); rounds != 1+(made-1+maxBatchChanges-1)/maxBatchChanges {
			t.Errorf("%d rounds for %d changes", rounds, made)
		}
		if n := len(places[0].coord.changeQueues.byKey); n != 0 {
			t.Errorf("%d queues remain", n)
		}
	})
}

// TestCanceledChangeIsNotProposed checks that a change canceled in the queue is not applied, even
// if a prepared ballot is available.
func TestCanceledChangeIsNotProposed(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, places := c.item("k", 3)
		change(t, places[0], request(item, 1, conditionalPut("a", Condition{})))
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := places[0].coord.Change(gone, request(item, 2, conditionalPut("b", Condition{})))
		synctest.Wait()
		if got := linearizableValue(t, places[0], item); got != "a" || !errors.Is(err, ErrTooFewLiveReplicas) ||
			!errors.Is(err, context.Canceled) {
			t.Errorf("the value is %q, and Change returned: %v", got, err)
		}
	})
}

// TestLargeChangesAreNotBatched checks that changes beyond maxBatchBytes wait for the next Paxos
// round.
func TestLargeChangesAreNotBatched(t *testing.T) {
	var ls changeQueues
	value := func(size int) *changeWaiter {
		return &changeWaiter{req: ChangeRequest{Change: Change{Write: causal.Write{Value: make([]byte, size)}}}}
	}
	var l *changeQueue
	for _, size := range []int{2 * maxBatchBytes, 1, maxBatchBytes - 1, 1, 0} {
		l, _, _ = ls.enqueue("k", value(size))
	}
	for i, want := range []int{1, 2, 2, 0} {
		if got := len(ls.nextBatch("k", l)); got != want {
			t.Errorf("round %d has %d changes, want %d", i, got, want)
		}
	}
}

// TestCloseEndsChanges checks that Close fails all pending changes, and reports an unknown outcome
// only for the one in flight.
func TestCloseEndsChanges(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, places := c.item("k", 3)
		change(t, places[0], request(item, 0, conditionalPut("a", Condition{})))
		places[1].setFaults(0, false, true)
		places[2].setFaults(0, false, true)
		var got []error
		for i := range 100 {
			places[0].coord.StartChange(t.Context(), request(item, 1+i, conditionalPut("b", Condition{})), func(_ ChangeResult, err error) { got = append(got, err) })
			if i == 0 {
				synctest.Wait()
			}
		}
		places[0].coord.Close()
		if len(got) != 100 || !errors.Is(got[0], ErrOutcomeUnknown) || !errors.Is(got[0], ErrClosed) {
			t.Fatalf("%d answers, the first is %v", len(got), got[0])
		}
		for _, err := range got[1:] {
			if err != ErrClosed {
				t.Errorf("a queued change: %v", err)
			}
		}
		if _, err := places[0].coord.Change(t.Context(), request(item, 200, conditionalPut("c", Condition{}))); err != ErrClosed {
			t.Errorf("a change after Close: %v", err)
		}
	})
}

// TestPreparedCache checks that the cache is bounded, retains recently used ballots, and returns
// each ballot only once.
func TestPreparedCache(t *testing.T) {
	var ls preparedCache
	for i := range 2 * maxPreparedBallots {
		ls.put(fmt.Sprint(i), &preparedBallot{Epoch: uint64(i)})
		if used := ls.take("0"); used == nil {
			t.Fatalf("a recently used ballot was evicted after %d insertions", i)
		} else {
			ls.put("0", used)
		}
	}
	if n := len(ls.young) + len(ls.old); n > maxPreparedBallots || n < maxPreparedBallots/2 {
		t.Errorf("%d prepared ballots are kept", n)
	}
	if last := fmt.Sprint(2*maxPreparedBallots - 1); ls.take(last) == nil || ls.take(last) != nil {
		t.Error("take must return the newest ballot exactly once")
	}
	large := causal.State{Versions: []causal.Version{{Value: make([]byte, 1<<20)}}}
	for i := range 200 {
		ls.put(fmt.Sprint("large", i), &preparedBallot{Value: large})
	}
	kept := 0
	for i := range 200 {
		if ls.take(fmt.Sprint("large", i)) != nil {
			kept++
		}
	}
	if kept == 0 || kept > maxPreparedBytes>>20 || ls.youngBytes < 0 {
		t.Errorf("%d prepared ballots of 1 MiB are kept", kept)
	}
}

// TestPreparedBallotIsDropped checks that a prepared ballot is dropped when a round fails or a
// competing coordinator supersedes it. In the second case, the change is evaluated against the
// competitor's write.
func TestPreparedBallotIsDropped(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, places := c.item("k", 3)
		change(t, places[0], request(item, 1, conditionalPut("a", Condition{})))
		synctest.Wait()
		change(t, places[1], request(item, 2, conditionalPut("b", Condition{})))
		synctest.Wait()
		wantValue(t, change(t, places[0], request(item, 3, conditionalPut("c", Condition{Kind: IfValue, Value: []byte("a")}))), ConditionFalse, "b")
		wantValue(t, change(t, places[0], request(item, 4, conditionalPut("c", Condition{Kind: IfValue, Value: []byte("b")}))), 0, "c")
	})
}
