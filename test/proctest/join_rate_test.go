//go:build unix

package proctest

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/probe"
)

var joinItemsFlag = flag.Int("join-items", 0,
	"how many items of 1 KiB TestJoinRate stores before a node joins; 0: it is left out")

// TestJoinRate adds a node to three fully replicated nodes, first without and then with a transfer
// rate limit. The node must not stream faster than the limit.
func TestJoinRate(t *testing.T) {
	if *joinItemsFlag == 0 {
		t.Skip("performance test: run it with -join-items (package transfer tests the rate limit)")
	}
	c := New(t, Options{Nodes: 3})
	tr := newTraffic(c)
	storeItems(t, tr, *joinItemsFlag)
	// Wait until the nodes consider themselves idle, a few seconds after the last client request.
	time.Sleep(5 * time.Second)
	cl := c.Client()
	const rateLimit = 8 << 20
	for i, rate := range []int{0, rateLimit} {
		n := c.NewExtraNode(fmt.Sprint("n", 4+i), "--bootstrap-expect", "0", "--transfer-rate", fmt.Sprint(rate))
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		joinAndCheckRate(t, n, c, cl, float64(rate))
		var leaveErr error
		c.Within(WaitTimeout, "the new node starts leaving", func() bool {
			if _, leaveErr = cl.StageChanges(t.Context(),
				client.Staging{Changes: ringChangesFor(client.LeaveNode, n.Name)}); leaveErr == nil {
				_, _, leaveErr = cl.ApplyChanges(t.Context(), "")
			}
			return leaveErr == nil
		}, func() string { return fmt.Sprint(leaveErr) })
		if code, err := n.Wait(WaitTimeout); err != nil || code != 0 {
			t.Fatalf("%s left the cluster and exited with code %d, %v; want 0", n.Name, code, err)
		}
	}
}

// joinAndCheckRate adds a node and checks the rate at which it streams its new ranges. The last
// argument is the limit in bytes per second, or 0 for none.
func joinAndCheckRate(t *testing.T, n *Node, c *Cluster, cl *client.Client, rateLimit float64) {
	t.Helper()
	var err error
	c.Within(WaitTimeout, "the new node starts joining", func() bool {
		if _, err = cl.StageChanges(t.Context(),
			client.Staging{Changes: ringChangesFor(client.AddNode, n.Name)}); err == nil {
			_, _, err = cl.ApplyChanges(t.Context(), "")
		}
		return err == nil
	}, func() string { return fmt.Sprint(err) })
	began, busy := time.Now(), c.cpuSeconds(n)
	bytes := 0.0
	c.Within(10*time.Minute, "the new node has streamed its ranges", func() bool {
		time.Sleep(80 * time.Millisecond) // frequent scrapes would distort the measurement
		metrics, err := probe.Metrics(t.Context(), n)
		bytes = metrics["starling_transfer_bytes_total"]
		return err == nil && bytes > 0 &&
			metrics["starling_transfer_ranges"] == metrics["starling_transfer_ranges_done"]
	})
	took := time.Since(began)
	rate := bytes / took.Seconds()
	t.Logf("%.1f MB in %v: %.1f MB/s, with %.1f s of processor time of all nodes", bytes/1e6, took.Round(time.Millisecond), rate/1e6, c.cpuSeconds(n)-busy)
	if rateLimit > 0 && rate > 1.1*rateLimit {
		t.Errorf("streamed %.1f MB/s, want at most %.1f", rate/1e6, rateLimit/1e6)
	}
}

// cpuSeconds returns the total CPU seconds used by the cluster's nodes and n.
func (c *Cluster) cpuSeconds(n *Node) float64 {
	const name = "process_cpu_seconds_total"
	metrics, err := probe.Metrics(c.t.Context(), n)
	if err != nil {
		c.t.Fatal(err)
	}
	return c.sumMetrics(name) + metrics[name]
}
