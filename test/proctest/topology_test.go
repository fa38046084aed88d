//go:build unix

package proctest

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

var topologyItemsFlag = flag.Int("reshape-items", 2000, "how many items of 1 KiB TestTopologyChanges stores before nodes come and go")

// The partition count is a flag because, with few items, it determines how long a rebalance takes
// under load.
var topologyPartitionsFlag = flag.Int("reshape-partitions", 64, "how many partitions the cluster of TestTopologyChanges has")

// The pause limits the load: servers and clients share one machine, which needs spare capacity for
// three more servers. The cost of a rebalance cannot be measured if the CPUs are already saturated.
var topologyPauseFlag = flag.Duration("reshape-pause", 40*time.Millisecond, "how long each writer of registers waits after a write in TestTopologyChanges")

// topologyLoadRate is the measured load in operations per second. It excludes the register workload,
// which detects lost writes and stale reads.
const topologyLoadRate = 100

// TestTopologyChanges grows a cluster from five to eight nodes, replaces one node's disk with an
// empty one, and decommissions three nodes, all under a strict-quorum load. No acknowledged write
// may be lost, no read may be stale, and no operation may fail after retries. In the end, the
// departed nodes must have exited and all replicas must be identical.
func TestTopologyChanges(t *testing.T) {
	long.Test(t)
	// Disable the scrub that runs soon after startup, so that it does not count as rebalance cost.
	c := New(t, Options{Args: []string{"--scrub-rate", "0", "--partitions", fmt.Sprint(*topologyPartitionsFlag)}})
	tr := newTraffic(c)
	storeItems(t, tr, *topologyItemsFlag)
	cl := c.Client()
	r := startRegisters(c) // start before the baseline: this load exceeds the measured one
	s := watchStalls(t)

	var names []string
	for i := 6; i <= 8; i++ {
		n := c.NewExtraNode(fmt.Sprint("n", i), "--bootstrap-expect", "0")
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		names = append(names, n.Name)
	}
	baseline := c.measureBaseline(tr, "five") // the baseline includes the three extra processes
	c.measureRebalance(tr, cl, s, baseline, "three join", func() []client.RingChange {
		return ringChangesFor(client.AddNode, names...)
	})

	baseline = c.measureBaseline(tr, "eight") // more members add load, even without a rebalance
	lost := c.Node(1)
	c.Kill9(1)
	if err := os.RemoveAll(lost.Dir); err != nil {
		t.Fatal(err)
	}
	replace := []client.RingChange{{Kind: client.ReplaceNode, Node: lost.Name}}
	c.Within(WaitTimeout, "the node that lost its disk may be replaced", func() bool {
		_, err := cl.StageChanges(t.Context(), client.Staging{Changes: replace})
		return err == nil
	})
	c.Restart(1)
	c.measureRebalance(tr, cl, s, baseline, "one is replaced", func() []client.RingChange { return replace })

	leaving := []*Node{c.Node(0), c.Node(3)}
	c.measureRebalance(tr, cl, s, baseline, "three leave", func() []client.RingChange {
		return ringChangesFor(client.LeaveNode, leaving[0].Name, leaving[1].Name, "n7")
	})
	for _, n := range leaving {
		if code, err := n.Wait(WaitTimeout); err != nil || code != 0 {
			t.Errorf("%s left the cluster and exited with code %d, %v; want 0", n.Name, code, err)
		}
	}
	r.finish(t)
	c.Within(WaitTimeout, "starling verify succeeds", func() bool {
		return exec.Command(c.Binary, "verify", "--addr", c.Node(2).Client).Run() == nil
	})
}

func ringChangesFor(kind client.RingChangeKind, names ...string) []client.RingChange {
	out := make([]client.RingChange, len(names))
	for i, name := range names {
		out[i] = client.RingChange{Kind: kind, Node: name, Weight: 1}
	}
	return out
}

// measureBaseline measures baseline latency while no rebalance is running.
func (c *Cluster) measureBaseline(tr *traffic, members string) loadPhase {
	c.t.Helper()
	p := tr.openLoop(topologyLoadRate, *loadTimeFlag)
	c.t.Logf("%s at rest: %v", members, p)
	return p
}

// measureRebalance stages and applies changes, and runs a load until the rebalance completes. It
// compares the latency with the given baseline.
func (c *Cluster) measureRebalance(
	tr *traffic, cl *client.Client, s *stallLog, baseline loadPhase, what string, changes func() []client.RingChange,
) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	var task string
	var err error
	c.Within(WaitTimeout, what+": the rebalance starts", func() bool {
		if _, err = cl.StageChanges(ctx, client.Staging{Changes: changes()}); err == nil {
			_, task, err = cl.ApplyChanges(ctx, "")
		}
		return err == nil
	}, func() string { return fmt.Sprint(err) })
	began := time.Now()
	done := make(chan error, 1)
	go func() {
		ended, err := cl.WaitTask(ctx, task, nil)
		if err == nil && ended.State != client.TaskDone {
			err = fmt.Errorf("the task is %v: %s", ended.State, ended.Error)
		}
		done <- err
	}()
	var seen loadPhase
	for moving := true; moving; {
		select {
		case err := <-done:
			if moving = false; err != nil {
				c.t.Fatalf("%s: %v", what, err)
			}
		default:
			p := tr.openLoop(topologyLoadRate, time.Second)
			seen.samples, seen.duration = append(seen.samples, p.samples...), seen.duration+p.duration
		}
	}
	took := time.Since(began).Round(time.Millisecond)
	filtered, filteredBaseline := seen.withoutStalls(s), baseline.withoutStalls(s)
	tail := float64(filtered.percentile(0.99)) / float64(filteredBaseline.percentile(0.99))
	c.t.Logf("%s, in %v: %v, p99 %.2f times that at rest%s", what, took, seen, tail, seen.errorSummary())
	if left := len(filtered.samples); left < len(seen.samples) {
		c.t.Logf("that is without stalls of the machine: %d operations, p99 %v; at rest %v",
			left, filtered.percentile(0.99), filteredBaseline.percentile(0.99))
	}
	if failed := len(seen.samples) - seen.numSucceeded(); failed > 0 && *enforceTargetsFlag {
		c.t.Errorf("%s: %d operations failed", what, failed)
	}
	if *enforceTargetsFlag && tail > 2 {
		c.t.Errorf("%s: p99 was %.2f times the baseline, want at most 2", what, tail)
	}
}

// registerWorkload is a workload of single-writer items that checks read-your-writes consistency.
type registerWorkload struct {
	stop    context.CancelFunc
	running sync.WaitGroup
	writes  atomic.Int64

	mu       sync.Mutex
	failures []string
}

const registerWriters = 8

func startRegisters(c *Cluster) *registerWorkload {
	c.t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	r := &registerWorkload{stop: stop}
	for writer := range registerWriters {
		cl := c.Client()
		r.running.Go(func() { r.runWriter(ctx, cl, writer) })
	}
	c.t.Cleanup(func() {
		stop()
		r.running.Wait()
	})
	return r
}

// runWriter cycles through one writer's registers. It checks that each holds exactly the last value
// written, and then overwrites it.
func (r *registerWorkload) runWriter(ctx context.Context, cl *client.Client, writer int) {
	const each = 25
	var last [each]string
	strict := []client.CallOption{client.Consistency(client.Quorum), client.Strict()}
	for n := 0; ctx.Err() == nil; n++ {
		at := n % each
		key := client.NewKey(fmt.Sprintf("register/%d/%d", writer, at), "")
		work := context.WithoutCancel(ctx)
		got, err := cl.Get(work, bucket, key, strict...)
		if err != nil {
			r.recordFailure("%v: read: %v", key, err)
			continue
		}
		var values []string
		for _, v := range got.Versions {
			values = append(values, string(v.Value))
		}
		if want := last[at]; want != "" && !slices.Equal(values, []string{want}) {
			r.recordFailure("%v: read %q at %s, want %q", key, values, time.Now().Format("15:04:05.000"), want)
		}
		value := fmt.Sprintf("%d.%d", writer, n)
		if _, err := cl.Put(work, bucket, key, []byte(value), append(strict, client.WithContext(got.Context))...); err != nil {
			r.recordFailure("%v: write: %v", key, err)
			return // the outcome of the write is unknown
		}
		last[at] = value
		r.writes.Add(1)
		time.Sleep(*topologyPauseFlag)
	}
}

func (r *registerWorkload) recordFailure(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.failures) < 20 {
		r.failures = append(r.failures, fmt.Sprintf(format, args...))
	}
}

func (r *registerWorkload) finish(t *testing.T) {
	t.Helper()
	r.stop()
	r.running.Wait()
	t.Logf("%d writes of registers, each read back", r.writes.Load())
	for _, fault := range r.failures {
		t.Error(fault)
	}
}
