//go:build unix

package compat

import (
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/proctest"
)

// TestLeafLogInMixedCluster repairs a large Merkle leaf while its two owners move between release 0.6 and
// the current one. The leaf log has no feature level, and a downgrade leaves a gap in it.
func TestLeafLogInMixedCluster(t *testing.T) {
	long.Test(t)
	earlier := earlierRelease(t, release.Sixth).starling
	current, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	// No hint fits, so only anti-entropy delivers a missed write.
	c, apis := proctest.StartWithAPI(t, proctest.Options{
		Name: "leaflog", Nodes: 2, Binary: earlier, Args: []string{"--repair-interval", "0", "--hint-bytes-per-target", "1B"},
	})
	c.WaitReady()
	queue := fillQueue(t, c.Client(), 4500)
	// missDelete restarts a node with the given binary, and repairs the delete that it missed meanwhile.
	missDelete := func(stale int, binary string) {
		t.Helper()
		c.Terminate(proctest.WaitTimeout, stale)
		if err := c.Client().BatchDelete(t.Context(), "default", queue[:1], client.R(client.One), client.W(client.One))[0].Err; err != nil {
			t.Fatal(err)
		}
		queue = queue[1:]
		c.Node(stale).Process.Binary = binary
		c.Restart(stale)
		c.WaitReady()
		for _, command := range []string{"repair", "verify"} {
			if got := runCommand(t, current, c.Node(stale).Client, command); got.code != 0 {
				t.Fatalf("%s on node %d: %+v", command, stale, got)
			}
		}
	}
	// Each node has each release once while the other node has the other, whichever of them initiates.
	missDelete(0, current)
	missDelete(1, earlier)
	missDelete(0, earlier)
	missDelete(1, current)
	missDelete(0, earlier)
	missDelete(0, current)
	hits := 0.0
	for _, n := range c.Servers {
		metrics, err := probe.Metrics(t.Context(), n)
		if err != nil {
			t.Fatal(err)
		}
		hits += metrics["starling_repair_leaf_log_hits_total"]
	}
	if hits == 0 {
		t.Error("the upgraded nodes did not use their logs")
	}
	checkQueue(t, "http://"+apis[0]+"/v1/buckets/default", queue)
}
