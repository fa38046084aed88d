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

var joinFlag = flag.Int("join-items", 0, "how many items of 1 KiB TestJoinRate stores before a node joins; 0: it is left out")

// TestJoinRate adds a node to three fully replicated nodes, first without and then with a transfer
// rate limit. The node must not stream faster than the limit.
func TestJoinRate(t *testing.T) {
	if *joinFlag == 0 {
		t.Skip("performance test: run it with -join-items (package transfer tests the rate limit)")
	}
	c := New(t, Options{Nodes: 3})
	tr := newTraffic(c)
	storeItems(t, tr, *joinFlag)
	// Wait until the nodes consider themselves idle, a few seconds after the last client request.
	time.Sleep(5 * time.Second)
	cl := c.Client()
	const most = 8 << 20
	for i, rate := range []int{0, most} {
		n := c.NewExtraNode(fmt.Sprint("n", 4+i), "--bootstrap-expect", "0", "--transfer-rate", fmt.Sprint(rate))
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		join(t, n, c, cl, float64(rate))
		var left error
		c.Within(WaitTimeout, "the new node starts leaving", func() bool {
			if _, left = cl.StageChanges(t.Context(), client.Staging{Changes: eachNode(client.LeaveNode, n.Name)}); left == nil {
				_, _, left = cl.ApplyChanges(t.Context(), "")
			}
			return left == nil
		}, func() string { return fmt.Sprint(left) })
		if code, err := n.Wait(WaitTimeout); err != nil || code != 0 {
			t.Fatalf("%s left the cluster and exited with code %d, %v; want 0", n.Name, code, err)
		}
	}
}

// join adds a node and checks the rate at which it streams its new ranges. The last argument is the
// limit in bytes per second, or 0 for none.
func join(t *testing.T, n *Node, c *Cluster, cl *client.Client, most float64) {
	t.Helper()
	var err error
	c.Within(WaitTimeout, "the new node starts joining", func() bool {
		if _, err = cl.StageChanges(t.Context(), client.Staging{Changes: eachNode(client.AddNode, n.Name)}); err == nil {
			_, _, err = cl.ApplyChanges(t.Context(), "")
		}
		return err == nil
	}, func() string { return fmt.Sprint(err) })
	began, busy := time.Now(), c.cpuSeconds(n)
	bytes := 0.0
	c.Within(10*time.Minute, "the new node has streamed its ranges", func() bool {
		time.Sleep(80 * time.Millisecond) // frequent scrapes would distort the measurement
		figures, err := probe.Metrics(t.Context(), n)
		bytes = figures["starling_transfer_bytes_total"]
		return err == nil && bytes > 0 && figures["starling_transfer_ranges"] == figures["starling_transfer_ranges_done"]
	})
	took := time.Since(began)
	rate := bytes / took.Seconds()
	t.Logf("%.1f MB in %v: %.1f MB/s, with %.1f s of processor time of all nodes", bytes/1e6, took.Round(time.Millisecond), rate/1e6, c.cpuSeconds(n)-busy)
	if most > 0 && rate > 1.1*most {
		t.Errorf("streamed %.1f MB/s, want at most %.1f", rate/1e6, most/1e6)
	}
}

// cpuSeconds returns the total CPU seconds used by the cluster's nodes and n.
func (c *Cluster) cpuSeconds(n *Node) float64 {
	const name = "process_cpu_seconds_total"
	figures, err := probe.Metrics(c.t.Context(), n)
	if err != nil {
		c.t.Fatal(err)
	}
	return c.sumMetrics(name) + figures[name]
}
