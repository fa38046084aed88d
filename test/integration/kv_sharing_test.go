package integration

import (
	"context"
	"crypto/rand"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// delayAnswers makes the operations of the first of three nodes take time, so that later requests wait for them.
func (c *cluster) delayAnswers(d time.Duration) {
	c.SetLinkDelay(1, 0, d)
	c.SetLinkDelay(2, 0, d)
}

func (c *cluster) numShared(kind string) int { return c.Node(0).Metrics().SharedTotals()[kind] }

// newHotSet returns a set that reads first, because it names its R.
func newHotSet(timeout time.Duration) *pb.SessionRequest {
	value := make([]byte, 1<<10)
	_, _ = rand.Read(value) // never fails
	call := sessionPut(&pb.PutRequest{Key: key("hot", ""), Value: value, Context: []byte("*"), Options: &pb.WriteOptions{R: levelQuorum}})
	call.TimeoutUs = uint64(timeout.Microseconds())
	return call
}

func TestConcurrentSetsShareReadAndWrite(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		c.delayAnswers(2 * time.Millisecond)
		s := c.openSession(0)
		const n = 48
		setTogether := func() {
			var calls []*pb.SessionRequest
			for range n {
				calls = append(calls, newHotSet(time.Second))
			}
			s.mustCallTogether(calls)
		}
		setTogether()
		c.repeatUntilGrouped("sets", func() (writeCounts, bool) {
			reads, writes := c.numShared("read"), c.numShared("sibling_write")
			counts := c.countWrites(setTogether, 0)
			counts["reads"], counts["writes"] = n+reads-c.numShared("read"), n+writes-c.numShared("sibling_write")
			return counts, counts["reads"] <= 3 && counts["writes"] <= n/2 && counts["local_replica"] <= 3
		})
	})
}

// The set that runs a shared read times out, and so does one that waits for it. The third has time to succeed.
func TestSharedReadKeepsEachDeadline(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		c.put(0, &pb.PutRequest{Key: key("hot", ""), Options: &pb.WriteOptions{W: levelAll}})
		c.delayAnswers(400 * time.Millisecond)
		var calls sync.WaitGroup
		for _, ms := range []time.Duration{3000, 300, 200, 3000} {
			s, timeout := c.openSession(0), ms*time.Millisecond
			calls.Go(func() {
				r := s.callTogether([]*pb.SessionRequest{newHotSet(timeout)})[0]
				if r.elapsed > timeout {
					t.Errorf("a set with a timeout of %v took %v", timeout, r.elapsed)
				}
				if timeout < time.Second {
					wantReason(t, "an impatient set", r.err(), pb.Reason_REASON_QUORUM_NOT_REACHED)
				} else if r.err() != nil {
					t.Errorf("a patient set failed: %v", r.err())
				}
			})
			time.Sleep(time.Millisecond)
		}
		calls.Wait()
	})
}

// tallyCall is an increment by 1, and its outcome.
type tallyCall struct {
	req     *pb.IncrementRequest
	timeout time.Duration
	written *pb.PutResponse
	err     error
}

func requestIDIn(d time.Duration) []byte {
	id := causal.RequestID(requestID()).WithMillis(time.Now().Add(d).UnixMilli())
	return id[:]
}

// newTallyCalls returns the first increments of n writers.
func newTallyCalls(n int) []tallyCall {
	calls := make([]tallyCall, n)
	for i := range calls {
		calls[i] = tallyCall{timeout: 2 * time.Second, req: &pb.IncrementRequest{
			Bucket: "views", Key: key("home", ""), Writer: requestIDIn(time.Minute), Sequence: 1, Total: 1,
		}}
	}
	return calls
}

// sendTallies sends the calls in order, so that all others wait for the write of the first.
func (c *cluster) sendTallies(calls []tallyCall) {
	var running sync.WaitGroup
	for i := range calls {
		running.Go(func() {
			ctx, cancel := context.WithTimeout(c.t.Context(), calls[i].timeout)
			defer cancel()
			resp, err := pb.NewKVClient(c.Conn(0)).Increment(ctx, calls[i].req)
			calls[i].written, calls[i].err = resp.GetWritten(), err
		})
		time.Sleep(100 * time.Microsecond)
	}
	running.Wait()
}

// testSharedCounter runs a test with a counter to which some writers have each added 1.
func testSharedCounter(t *testing.T, writers int, run func(*testing.T, *cluster, client.Counter)) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		views := c.createViews(c.Client())
		c.fillViews(writers, []int{0, 1, 2})
		c.delayAnswers(10 * time.Millisecond)
		run(t, c, views)
	})
}

func TestWritersShareWrite(t *testing.T) {
	testSharedCounter(t, 1000, func(t *testing.T, c *cluster, views client.Counter) {
		const repeated = 7
		calls := newTallyCalls(20)
		calls[repeated] = calls[0]
		for i := range calls {
			calls[i].timeout = 99 * time.Millisecond // what remains of a Go client's shortest attempt
		}
		c.sendTallies(calls)
		versions := map[uint64]bool{}
		for i, call := range calls {
			must(t, call.err)
			if got := call.written.GetRepeated(); got != (i == repeated) {
				t.Errorf("increment %d: repeated is %t", i, got)
			}
			versions[call.written.GetDot().GetHlc()] = true
		}
		if len(versions) != 2 {
			t.Errorf("%d increments took %d writes, want 2", len(calls), len(versions))
		}
		wantCount(t, views, 1000+len(calls)-1)
	})
}

func TestRejectedTallyFailsAlone(t *testing.T) {
	testSharedCounter(t, causal.MaxCounterWriters, func(t *testing.T, c *cluster, views client.Counter) {
		total := causal.MaxCounterWriters
		for name, spoil := range map[string]func(*pb.IncrementRequest){
			"a single-use writer": func(r *pb.IncrementRequest) { r.RequestId, r.Writer, r.Sequence = requestID(), nil, 0 },
			"an old request":      func(r *pb.IncrementRequest) { r.RequestId = requestIDIn(-2 * causal.RetryWindow) },
			"a future request":    func(r *pb.IncrementRequest) { r.RequestId = requestIDIn(30 * time.Second) },
		} {
			for _, bad := range []int{1, 2} { // the first of its group, or a later one
				calls := newTallyCalls(4)
				spoil(calls[bad].req)
				c.sendTallies(calls)
				alone := []tallyCall{calls[bad]}
				c.sendTallies(alone)
				for i, call := range calls {
					if (call.err != nil) != (i == bad) {
						t.Errorf("%s at %d: increment %d returned %v", name, bad, i, call.err)
					}
				}
				if got, want := reasonOf(calls[bad].err), reasonOf(alone[0].err); got != want {
					t.Errorf("%s at %d: got %s, but %s without sharing", name, bad, got, want)
				}
				total += len(calls) - 1
				wantCount(t, views, total, client.R(client.All))
			}
		}
	})
}

// The group overtakes the first write, and its own write outlasts the caller that started it.
func TestSharedWriteKeepsEachDeadline(t *testing.T) {
	testSharedCounter(t, 1, func(t *testing.T, c *cluster, views client.Counter) {
		c.sendTallies(newTallyCalls(1)) // opens the connections
		c.delayAnswers(400 * time.Millisecond)
		calls := newTallyCalls(3)
		calls[1].timeout, calls[2].timeout = 200*time.Millisecond, 600*time.Millisecond
		c.sendTallies(calls)
		wantReason(t, "the impatient caller", calls[1].err, pb.Reason_REASON_OUTCOME_UNKNOWN)
		must(t, calls[2].err)
		wantCount(t, views, 5)
	})
}

func TestUnknownOutcomeReachesAllWriters(t *testing.T) {
	testSharedCounter(t, 1, func(t *testing.T, c *cluster, _ client.Counter) {
		c.SetLinkDelay(0, 1, time.Second)
		c.SetLinkDelay(0, 2, time.Second)
		var crashes sync.WaitGroup
		defer crashes.Wait()
		crashes.Go(func() {
			time.Sleep(50 * time.Millisecond)
			c.Crash(1)
			c.Crash(2)
		})
		calls := newTallyCalls(5)
		c.sendTallies(calls)
		for _, call := range calls {
			wantReason(t, "an increment without a quorum", call.err, pb.Reason_REASON_OUTCOME_UNKNOWN)
		}
	})
}
