package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/test/long"
)

func TestGCBacklogNamesItsObstacle(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3, Configure: withFrequentWatermarkRounds})
	cl := c.Client()
	expect := func(cause, text string) {
		t.Helper()
		c.Eventually("garbage collection waits for "+cause, func() bool {
			status, err := cl.Status(t.Context())
			if err != nil {
				return false
			}
			reported := slices.ContainsFunc(status.Nodes, func(n client.NodeStatus) bool {
				return n.Lag != nil && n.Lag.GC.Oldest > 0 && strings.Contains(fmt.Sprint(n.Lag.GC.Waits), cause+" "+text)
			})
			_, metrics := c.httpGet(0, "/metrics")
			return reported &&
				strings.Contains(metrics, `starling_gc_waiting{cause="`+cause+`"} 1`) &&
				strings.Contains(metrics, "starling_gc_queued_items 1\n")
		})
	}
	if _, err := cl.Delete(t.Context(), "default", client.NewKey("k", ""), client.W(client.All)); err != nil {
		t.Fatal(err)
	}
	expect("time", "waiting")
	c.Stop(2)
	expect("node_down", "n3 did not take part")
}
