//go:build unix

package proctest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// maxRejectionLatency limits the median latency of a rejected write once the node failure has been
// detected. A busy machine can delay any single call beyond this bound, so the limit for an
// individual write adds the scheduling delay that delayProbe measures.
const maxRejectionLatency = 100 * time.Millisecond

// TestStrictWritesFailFastWithoutQuorum kills two of five nodes under a strict-quorum load. Writes
// that lack a quorum must fail fast with the required and live replica counts, and no rejected
// write may ever be read.
func TestStrictWritesFailFastWithoutQuorum(t *testing.T) {
	long.Test(t)
	c := New(t, Options{})
	cl := c.Client()
	epoch, b := epochAndBucket(t, cl)
	lost := []int{1, 3}
	hasNoQuorum := lacksQuorum(c, cl, epoch, b, lost)
	strict := []client.CallOption{client.Consistency(client.Quorum), client.Strict()}
	l := startLoad(c, loadOptions{putOpts: strict, getOpts: strict, pause: 10 * time.Millisecond})
	time.Sleep(loadTimeAroundFault)

	killed := time.Now()
	c.Kill9(lost...)
	survivors := []int{0, 2, 4}
	m := startDelayProbe(c, survivors)
	d := awaitFailureDetection(c, len(lost), survivors, WaitTimeout)
	probed := writeProbes(t, c, hasNoQuorum, strict)
	sleepUntil(t, killed.Add(*downtimeFlag))
	returned := time.Now()
	// The client retries a rejected write on one other node, so allow for the delay twice.
	limit := maxRejectionLatency + 2*m.finish()
	t.Logf("a call that asks no replica took up to %v: a refusal may take %v", m.maxLatency, limit)
	c.Restart(lost...)
	time.Sleep(loadTimeAroundFault)
	records := l.finish()

	if d.avoidedAt.IsZero() || d.declaredDeadAt.IsZero() {
		t.Fatalf("the survivors did not detect the killed nodes within %v", WaitTimeout)
	}
	t.Logf("killed nodes were avoided after %v", d.avoidedAt.Sub(killed))
	t.Logf("before: %s", summary(startedBetween(records, time.Time{}, killed)))
	t.Logf("away:   %s", summary(startedBetween(records, killed, returned)))
	t.Logf("after:  %s", summary(startedBetween(records, returned, time.Now())))
	detected := d.avoidedAt
	if !*enforceTargetsFlag {
		// On a busy machine, a survivor may be briefly suspected and mistaken for a killed node.
		detected = d.declaredDeadAt
	}
	checkRefusals(t, startedBetween(records, time.Time{}, returned), hasNoQuorum, detected, limit)
	checkRejectionLatency(t, "probes, one at a time", probed, limit)
	records = append(records, probed...)

	awaitNoHints(c, cl, returned)
	c.WaitReady()
	checkHistory(t, buildHistory(t, cl, records))
	forceReadRepair(t, c, cl, startedBetween(records, killed.Add(-time.Second), killed))
	t.Logf("every owner holds the same versions of %d items", compareDisks(t, c, cl))
}

// lacksQuorum returns a predicate that reports whether a key lacks a quorum of owners when the nodes
// in lost are down.
func lacksQuorum(c *Cluster, cl *client.Client, epoch *ring.Epoch, b client.Bucket, lost []int) func(client.Key) bool {
	c.t.Helper()
	status, err := cl.Status(context.Background())
	if err != nil {
		c.t.Fatal(err)
	}
	dead := make(map[ring.NodeID]bool)
	for _, n := range status.Nodes {
		if slices.ContainsFunc(lost, func(i int) bool { return c.Node(i).Name == n.Name }) {
			dead[n.ID] = true
		}
	}
	return func(key client.Key) bool {
		left := 0
		for _, id := range epoch.Base.Owners(epoch.Base.PartitionOf(ring.TokenOf(b.ID, key.Partition)), b.N) {
			if !dead[id] {
				left++
			}
		}
		return left < b.N/2+1
	}
}

// delayProbe measures scheduling delay as the worst latency of calls that contact no replica.
type delayProbe struct {
	stop       context.CancelFunc
	running    sync.WaitGroup
	mu         sync.Mutex
	maxLatency time.Duration
}

func startDelayProbe(c *Cluster, nodes []int) *delayProbe {
	c.t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	m := &delayProbe{stop: stop}
	for _, i := range nodes {
		cl := c.ClientFor([]string{c.Node(i).Client})
		m.running.Go(func() {
			for ctx.Err() == nil {
				start := time.Now()
				if _, err := cl.Locate(ctx, bucket, []byte("any")); err == nil {
					m.mu.Lock()
					m.maxLatency = max(m.maxLatency, time.Since(start))
					m.mu.Unlock()
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	c.t.Cleanup(func() { m.finish() })
	return m
}

func (m *delayProbe) finish() time.Duration {
	m.stop()
	m.running.Wait()
	return m.maxLatency
}

// numProbeWrites is how many writes writeProbes makes.
const numProbeWrites = 50

// writeProbes sequentially writes keys that lack a quorum and checks that each write is rejected.
func writeProbes(
	t *testing.T, c *Cluster, hasNoQuorum func(client.Key) bool, opts []client.CallOption,
) (out []*writeRecord) {
	t.Helper()
	cl := c.Client()
	for n := 0; len(out) < numProbeWrites; n++ {
		r := newRecord(fmt.Sprintf("probe/%d", n), fmt.Sprint("probe", n))
		if !hasNoQuorum(r.key) {
			continue
		}
		if new(writeLoad).put(t.Context(), cl, r, opts); r.Outcome == history.Done {
			t.Errorf("%s: acknowledged, though its quorum is gone", r.key)
		} else {
			checkRefusal(t, r)
		}
		out = append(out, r)
	}
	return out
}

// checkRejectionLatency logs the latency of rejected writes. With -strict-figures, the median must
// be within maxRejectionLatency and the maximum within limit.
func checkRejectionLatency(t *testing.T, what string, records []*writeRecord, limit time.Duration) {
	t.Helper()
	s := slowestFirst(records)
	median, worst := s[len(s)/2].latency(), s[0].latency()
	t.Logf("%d %s: p50 %v, p99 %v, longest %v", len(s), what, median, s[len(s)/100].latency(), worst)
	if *enforceTargetsFlag && (median > maxRejectionLatency || worst > limit) {
		t.Errorf("%s took %v at the median and %v at worst, more than %v or %v",
			what, median, worst, maxRejectionLatency, limit)
	}
}

// checkRefusal checks that a write failed with QUORUM_UNAVAILABLE and the expected replica counts.
func checkRefusal(t *testing.T, r *writeRecord) {
	t.Helper()
	var e *client.Error
	if !errors.As(r.err, &e) || !errors.Is(e, client.ErrUnavailable) || !errors.Is(e, client.ErrQuorum) ||
		e.Reason != "QUORUM_UNAVAILABLE" || e.Required != 2 || e.Live > 1 {
		t.Errorf("%s: %v, want a refusal with its reason, 2 required and at most 1 live", r.key, r.err)
	}
}

// forwardTimeout is the timeout for the first attempt to forward a write.
const forwardTimeout = 500 * time.Millisecond

// checkRefusals checks that writes without a quorum were promptly rejected once the survivors had
// detected the failure.
func checkRefusals(
	t *testing.T, records []*writeRecord, hasNoQuorum func(client.Key) bool, detected time.Time, limit time.Duration,
) {
	t.Helper()
	var refusals []*writeRecord
	first := time.Time{}
	for _, r := range records {
		if !hasNoQuorum(r.key) || r.end.Before(detected) {
			continue
		}
		if r.start.Before(detected) {
			if waited := r.end.Sub(detected); *enforceTargetsFlag && waited > limit {
				t.Errorf("%s: begun before detection, %v only %v after it: %v", r.key, r.Outcome, waited, r.err)
			}
			continue
		}
		if r.Outcome == history.Done {
			t.Errorf("%s: acknowledged %v after detection, though its quorum is gone", r.key, r.start.Sub(detected))
			continue
		}
		if r.Outcome == history.Unknown && r.end.Sub(r.start) >= forwardTimeout && !*enforceTargetsFlag {
			continue // on a busy machine, forwarding may time out and leave the outcome unknown
		}
		checkRefusal(t, r)
		refusals = append(refusals, r)
		if first.IsZero() || r.end.Before(first) {
			first = r.end
		}
	}
	if len(refusals) == 0 {
		t.Fatal("no write was rejected, so the loss of quorum was not tested")
	}
	t.Logf("the first write begun after detection was refused %v after it", first.Sub(detected))
	checkRejectionLatency(t, "refusals under load", refusals, limit)
}
