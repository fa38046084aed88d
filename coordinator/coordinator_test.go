package coordinator

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// withFakeTime runs f under fake time. Clusters are closed by the test's cleanup, inside the bubble.
func withFakeTime(t *testing.T, f func(*testing.T)) {
	t.Helper()
	synctest.Test(t, f)
}

func mustPut(t *testing.T, n *fakeNode, req PutRequest) PutResult {
	t.Helper()
	res, err := n.coord.Put(t.Context(), req)
	if err != nil {
		t.Fatalf("put: %v", err)
	}
	return res
}

func TestPutReachesAllOwners(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		res := mustPut(t, nodes[0], PutRequest{
			Item: item, Group: 3, W: 2, Write: testWrite(1, "v", causal.Past{}), Explain: true,
		})
		if res.Received < 2 || res.Fallbacks != 0 {
			t.Errorf("received %d, fallbacks %d", res.Received, res.Fallbacks)
		}
		if len(res.Trace.Messages) != 3 {
			t.Errorf("trace has %d messages, want 3", len(res.Trace.Messages))
		}
		synctest.Wait()
		for i, n := range nodes {
			if got := len(n.state(item).Versions); got != map[bool]int{true: 1, false: 0}[i < 3] {
				t.Errorf("replica %d holds %d versions", i, got)
			}
		}
	})
}

func TestFallbackReplacesDownOwner(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		c.setHealth(nodes[1].id, Down)
		c.setHealth(nodes[2].id, Down)
		res := mustPut(t, nodes[0], PutRequest{Item: item, Group: 3, W: 3, Write: testWrite(1, "v", causal.Past{})})
		if res.Received != 3 || res.Fallbacks != 2 {
			t.Errorf("received %d of which %d fallbacks, want 3 and 2", res.Received, res.Fallbacks)
		}
		var hints []ring.NodeID
		for _, n := range nodes[3:] {
			hints = append(hints, n.hintTargets(item)...)
		}
		if len(hints) != 2 || !slices.Contains(hints, nodes[1].id) || !slices.Contains(hints, nodes[2].id) {
			t.Errorf("hints for %v, want one for each owner that is down", hints)
		}
	})
}

func TestRefusedConnectionUsesFallbackImmediately(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		nodes[1].down, nodes[2].down = true, true
		start := time.Now()
		res := mustPut(t, nodes[0], PutRequest{Item: item, Group: 3, W: 3, Write: testWrite(1, "v", causal.Past{})})
		if took := time.Since(start); took > 0 {
			t.Errorf("took %v: waited for nodes that had refused", took)
		}
		if res.Fallbacks != 2 {
			t.Errorf("fallbacks %d, want 2", res.Fallbacks)
		}
	})
}

func TestUnresponsiveOwnerIsBypassed(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		nodes[1].unresponsive, nodes[2].unresponsive = true, true
		start := time.Now()
		mustPut(t, nodes[0], PutRequest{Item: item, Group: 3, W: 2, Write: testWrite(1, "v", causal.Past{})})
		if took := time.Since(start); took != 100*time.Millisecond {
			t.Errorf("took %v, want the budget of 100ms", took)
		}
	})
}

func TestRefusedStrictWriteHasNoEffect(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		c.setHealth(nodes[1].id, Down)
		c.setHealth(nodes[2].id, Down)
		_, err := nodes[0].coord.Put(t.Context(), PutRequest{
			Item: item, Group: 3, W: 2, Strict: true, Write: testWrite(1, "v", causal.Past{}),
		})
		var q *QuorumError
		if !errors.As(err, &q) || !errors.Is(err, ErrTooFewLiveReplicas) || q.Required != 2 || q.Live != 1 {
			t.Fatalf("error %v, want ErrTooFewLiveReplicas with 2 required and 1 live", err)
		}
		tombstone := testWrite(2, "", causal.Past{})
		tombstone.Tombstone = true
		_, err = nodes[0].coord.Put(t.Context(), PutRequest{Item: item, Group: 3, W: 2, Strict: true, Write: tombstone})
		if err == nil || !strings.HasPrefix(err.Error(), "delete: ") {
			t.Errorf("a delete that is refused: %v", err)
		}
		synctest.Wait()
		for _, n := range nodes {
			if len(n.state(item).Versions) > 0 {
				t.Error("a refused write was written")
			}
		}
	})
}

func TestFailedStrictWriteIsUnknownAndStoresHints(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		nodes[1].down, nodes[2].down = true, true
		_, err := nodes[0].coord.Put(t.Context(), PutRequest{
			Item: item, Group: 3, W: 2, Strict: true, Write: testWrite(1, "v", causal.Past{}),
		})
		if !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatalf("error %v, want unknown", err)
		}
		synctest.Wait()
		if got := nodes[0].hintTargets(item); len(got) != 2 {
			t.Errorf("the coordinator keeps hints for %v, want both owners", got)
		}
	})
}

func TestPutOutcomeUnknownAfterDeadline(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		nodes[1].unresponsive, nodes[2].unresponsive = true, true
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := nodes[0].coord.Put(ctx, PutRequest{
			Item: item, Group: 3, W: 2, Write: testWrite(1, "v", causal.Past{}),
		})
		if !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("error %v, want ErrOutcomeUnknown and DeadlineExceeded", err)
		}
	})
}

func TestOnlyEligibleNodesCoordinate(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 1) // owner, one fallback, three others
		var outsider *fakeNode
		for _, n := range c.nodes {
			if n != nodes[0] && n != nodes[1] {
				outsider = n
			}
		}
		_, err := outsider.coord.Put(t.Context(), PutRequest{
			Item: item, Group: 1, W: 1, Write: testWrite(1, "v", causal.Past{}),
		})
		if !errors.Is(err, ErrNotCoordinator) {
			t.Errorf("error %v, want ErrNotCoordinator", err)
		}
		route := outsider.coord.Route(item, 1, false)
		if route.IsOwner || route.LocalFallback ||
			!slices.Equal(route.HealthyNodes, []ring.NodeID{nodes[0].id, nodes[1].id}) {
			t.Errorf("route %+v, want owner then fallback", route)
		}
		c.setHealth(nodes[0].id, Down)
		mustPut(t, nodes[1], PutRequest{Item: item, Group: 1, W: 1, Write: testWrite(1, "v", causal.Past{})})
		if got := nodes[1].hintTargets(item); !slices.Equal(got, []ring.NodeID{nodes[0].id}) {
			t.Errorf("the fallback's own copy is a hint for %v, want the owner that is down", got)
		}
	})
}

func TestGetRepairsDivergentReplicas(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		mustPut(t, nodes[0], PutRequest{Item: item, Group: 3, W: 3, Write: testWrite(1, "old", causal.Past{})})
		nodes[1].down, nodes[2].down = true, true
		_, err := nodes[0].coord.Put(t.Context(), PutRequest{
			Item: item, Group: 3, W: 2, Strict: true, Write: testWrite(2, "new", nodes[0].state(item).Context()),
		})
		if !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatal(err)
		}
		synctest.Wait()
		nodes[1].down, nodes[2].down = false, false
		got, err := nodes[0].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 2, Strict: true})
		if err != nil || !slices.Equal(sortedValues(got.State), []string{"new"}) {
			t.Fatalf("got %v, %v", sortedValues(got.State), err)
		}
		holders := 0
		for _, n := range nodes[:3] {
			if slices.Equal(sortedValues(n.state(item)), []string{"new"}) {
				holders++
			}
		}
		if holders < 2 {
			t.Errorf("%d owners hold the value that was read, want N-R+1 = 2", holders)
		}
	})
}

func TestWriteBacksShareOneEncoding(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		for i, n := range nodes { // each has another sibling
			n.merge(item, createVersionOn(causal.State{}, causal.Actor(9+i), 2000, testWrite(byte(1+i), "v", causal.Past{})), ring.NodeID{})
		}
		encodings := make(chan []byte, len(nodes))
		nodes[0].onWrite = func(req WriteRequest) { encodings <- req.Encode() }
		got, err := nodes[0].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 2, Strict: true})
		if err != nil || len(encodings) < 2 {
			t.Fatalf("got %d write-backs and the error %v", len(encodings), err)
		}
		a, b := <-encodings, <-encodings
		if &a[0] != &b[0] || !slices.Equal(a, causal.AppendState(nil, got.State)) {
			t.Errorf("the write-backs have %x at %p and %x at %p", a, a, b, b)
		}
	})
}

func TestReadFailsIfWriteBackFails(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		nodes[0].merge(item,
			createVersionOn(causal.State{}, 9, 2000, testWrite(1, "new", causal.Past{})), ring.NodeID{})
		writable := nodes[0]
		// Replicas serve reads but reject writes.
		r := writable.replicas()
		r.write = func(_ context.Context, _ ring.NodeID, _ WriteRequest, done func(error)) { done(errDown) }
		coord := newTestCoordinator(testOptions{Cluster: writable.clusterView(), Replicas: r})
		defer coord.Close()
		_, err := coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 2, Strict: true})
		if !errors.Is(err, ErrWriteBackFailed) {
			t.Errorf("error %v, want ErrWriteBackFailed", err)
		}
	})
}

func createVersionOn(s causal.State, actor causal.Actor, ms int64, w causal.Write) causal.State {
	s, _ = causal.Mint(causal.Siblings, s, actor, causal.NewHLC(ms, 0), w)
	return s
}

func TestLateReplicaIsRepairedAfterReply(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		s := createVersionOn(causal.State{}, 9, 2000, testWrite(1, "v", causal.Past{}))
		nodes[0].merge(item, s, ring.NodeID{})
		nodes[1].merge(item, s, ring.NodeID{})
		nodes[2].delay = 50 * time.Millisecond
		nodes[1].delay = 40 * time.Millisecond // so nodes[2] gets a hedge and answers late
		start := time.Now()
		got, err := nodes[0].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 2, Strict: true, Explain: true})
		if err != nil || len(got.State.Versions) != 1 {
			t.Fatalf("got %v, %v", got.State, err)
		}
		for _, m := range got.Trace.Messages {
			if m.AnsweredAfter > 0 && len(m.Versions) != 1 {
				t.Errorf("the trace says that %v answered with %v", m.Node, m.Versions)
			}
		}
		if took := time.Since(start); took != 40*time.Millisecond {
			t.Errorf("took %v, want 40ms: the repair must not hold up the reply", took)
		}
		time.Sleep(time.Second)
		if len(nodes[2].state(item).Versions) != 1 {
			t.Error("the replica that answered late was not repaired")
		}
	})
}

func TestSlowReplicaIsHedged(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		mustPut(t, nodes[0], PutRequest{Item: item, Group: 3, W: 3, Write: testWrite(1, "v", causal.Past{})})
		nodes[1].unresponsive = true
		start := time.Now()
		_, err := nodes[0].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 2, Strict: true})
		if took := time.Since(start); err != nil || took != 25*time.Millisecond {
			t.Errorf("took %v, %v; want the hedge after 25ms", took, err)
		}
	})
}

func TestSloppyReadSeesWritesOnFallbacks(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		for _, n := range nodes[:3] {
			n.down = true
			c.setHealth(n.id, Down)
		}
		mustPut(t, nodes[3], PutRequest{Item: item, Group: 3, W: 2, Write: testWrite(1, "v", causal.Past{})})
		for _, from := range nodes[3:] {
			got, err := from.coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 2, Accepts: StaleValue})
			if err != nil || !slices.Equal(sortedValues(got.State), []string{"v"}) || !got.Stale {
				t.Errorf("got %v, stale %v, %v", sortedValues(got.State), got.Stale, err)
			}
		}
		_, err := nodes[3].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 2, Strict: true})
		if !errors.Is(err, ErrTooFewLiveReplicas) {
			t.Errorf("a strict read with no owner: %v, want refused", err)
		}
	})
}

func TestRetryCreatesNoDuplicateVersion(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		req := PutRequest{Item: item, Group: 3, W: 2, Write: testWrite(1, "v", causal.Past{})}
		mustPut(t, nodes[0], req)
		synctest.Wait()
		if res := mustPut(t, nodes[0], req); !res.IsDuplicate {
			t.Error("the same coordinator created a second version")
		}
		mustPut(t, nodes[1], req) // another coordinator
		synctest.Wait()
		for _, n := range nodes[:3] {
			if got := len(n.state(item).Versions); got != 1 {
				t.Errorf("%d versions, want 1", got)
			}
		}
	})
}

func TestCloseWaitsForBackgroundWork(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		nodes[2].unresponsive = true
		mustPut(t, nodes[0], PutRequest{Item: item, Group: 3, W: 2, Write: testWrite(1, "v", causal.Past{})})
		start := time.Now()
		nodes[0].coord.Close()
		if took := time.Since(start); took > 0 {
			t.Errorf("close took %v: it must cancel background writes", took)
		}
		if _, err := nodes[0].coord.Put(t.Context(),
			PutRequest{Item: item, Group: 3, W: 1}); !errors.Is(err, ErrClosed) {
			t.Errorf("put after close: %v", err)
		}
		if _, err := nodes[0].coord.Get(t.Context(),
			GetRequest{Item: item, Group: 3, R: 1}); !errors.Is(err, ErrClosed) {
			t.Errorf("get after close: %v", err)
		}
	})
}

func TestSlowNodesAreTriedLast(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 1)
		var outsider *fakeNode
		for _, n := range c.nodes {
			if n != nodes[0] && n != nodes[1] {
				outsider = n
			}
		}
		c.setHealth(nodes[0].id, Slow)
		route := outsider.coord.Route(item, 1, false)
		if !slices.Equal(route.HealthyNodes, []ring.NodeID{nodes[1].id}) ||
			!slices.Equal(route.SlowNodes, []ring.NodeID{nodes[0].id}) {
			t.Errorf("route %+v, want the fallback first and the slow owner last", route)
		}
		c.setHealth(nodes[1].id, Slow)
		route = outsider.coord.Route(item, 1, false)
		if len(route.HealthyNodes) != 0 || len(route.SlowNodes) != 2 {
			t.Errorf("route %+v, want both as the last resort", route)
		}
		route = outsider.coord.Route(item, 1, true)
		if !slices.Equal(route.SlowNodes, []ring.NodeID{nodes[0].id}) {
			t.Errorf("strict route %+v, want the slow owner alone", route)
		}
	})
}

func TestSlowNodesAreUsedWhenAllAreSlow(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		for _, n := range c.nodes {
			c.setHealth(n.id, Slow)
		}
		res := mustPut(t, nodes[0], PutRequest{Item: item, Group: 3, W: 3, Write: testWrite(1, "v", causal.Past{})})
		if res.Fallbacks != 0 {
			t.Errorf("%d fallbacks replaced owners that are only slow", res.Fallbacks)
		}
		if _, err := nodes[0].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 3}); err != nil {
			t.Errorf("get: %v", err)
		}
	})
}

func TestCloseFailsPendingRequest(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		nodes[1].unresponsive, nodes[2].unresponsive = true, true
		failed := make(chan error, 2)
		go func() {
			_, err := nodes[0].coord.Put(t.Context(), PutRequest{
				Item: item, Group: 3, W: 2, Write: testWrite(1, "v", causal.Past{}),
			})
			failed <- err
		}()
		go func() {
			_, err := nodes[0].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 2})
			failed <- err
		}()
		synctest.Wait()
		start := time.Now()
		nodes[0].coord.Close()
		if took := time.Since(start); took > 0 {
			t.Errorf("close took %v", took)
		}
		for range 2 {
			if err := <-failed; !errors.Is(err, ErrQuorum) {
				t.Errorf("error %v", err)
			}
		}
		if got := nodes[0].hintTargets(item); slices.Contains(got, nodes[0].id) || len(got) != 2 {
			t.Errorf("hints for %v, want the two owners that never answered and not the node itself", got)
		}
	})
}

// A skewed wall clock must not affect message deadlines.
func TestMessageDeadlinesIgnoreWallClock(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		for _, off := range []time.Duration{-time.Hour, time.Hour} {
			coord := newTestCoordinator(testOptions{
				Cluster: nodes[0].clusterView(), Replicas: nodes[0].replicas(),
				Now: func() time.Time { return time.Now().Add(off) },
			})
			if _, err := coord.Put(t.Context(), PutRequest{
				Item: item, Group: 3, W: 3, Strict: true, Write: testWrite(byte(off>>40), "v", causal.Past{}),
			}); err != nil {
				t.Errorf("off by %v: %v", off, err)
			}
			if _, err := coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 3, Strict: true}); err != nil {
				t.Errorf("off by %v: %v", off, err)
			}
			until, _ := coord.messageContext(t.Context()).Deadline()
			if left := time.Until(until); left <= 0 || left > lateReplyTimeout {
				t.Errorf("off by %v: the message timeout is %v", off, left)
			}
			coord.Close()
		}
	})
}

// TestStalledLocalDisk stalls the local replica, for which no transport enforces a deadline. Other
// replicas must answer instead, and the stalled operations must be abandoned in time.
func TestStalledLocalDisk(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		replicas := nodes[0].replicas()
		read, createVersion := replicas.read, replicas.createVersion
		replicas.read = func(ctx context.Context, id ring.NodeID, req ReadRequest, done func(ReadReply, error)) {
			if id != nodes[0].id {
				read(ctx, id, req, done)
			}
		}
		replicas.createVersion = func(ctx context.Context, req CreateVersionRequest) (CreatedVersion, error) {
			m, err := createVersion(ctx, req)
			m.NotifyWhenDurable = func(context.Context, func(error)) {}
			return m, err
		}
		coord := newTestCoordinator(testOptions{Cluster: nodes[0].clusterView(), Replicas: replicas})
		put, err := coord.Put(t.Context(), PutRequest{
			Item: item, Group: 3, W: 2, Strict: true, Write: testWrite(1, "v", causal.Past{}),
		})
		if err != nil || put.Received != 2 {
			t.Errorf("put: %+v, %v", put.Count, err)
		}
		got, err := coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 2, Strict: true})
		if err != nil || len(sortedValues(got.State)) != 1 {
			t.Errorf("get: %v, %v", sortedValues(got.State), err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := coord.Get(ctx, GetRequest{Item: item, Group: 3, R: 3, Strict: true}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("get from all: %v", err)
		}
		waiting := func() int {
			synctest.Wait()
			coord.mu.Lock()
			defer coord.mu.Unlock()
			return len(coord.timeouts)
		}
		if n := waiting(); n != 3 {
			t.Errorf("%d requests wait, want 3", n)
		}
		time.Sleep(lateReplyTimeout + cancelPollInterval)
		if n := waiting(); n != 0 {
			t.Errorf("%d requests still wait", n)
		}
		coord.Close()
	})
}
