package integration

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestDiagnosticsDuringJoin checks status, readiness, logs and metrics while a node joins. Its
// streaming stalls at first, so the rebalance commits before the node has its data.
func TestDiagnosticsDuringJoin(t *testing.T) {
	long.Test(t)
	const joiner, partitions = 3, 64
	c := newParallelCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, Configure: func(i int, cfg *config.Config) {
		if cfg.Partitions, cfg.RepairInterval = partitions, time.Second; i == joiner {
			cfg.AutoJoin, cfg.TransferRate = true, 1
		}
	}})
	for i := range 150 { // some partitions stay empty
		c.put(0, &pb.PutRequest{
			Key: key(fmt.Sprint(i), ""), Value: make([]byte, 2000), Options: &pb.WriteOptions{W: levelAll},
		})
	}
	c.awaitLowWatermarks()
	c.Start(joiner)
	c.Eventually("the rebalance commits", func() bool {
		e := c.Node(joiner).Epoch()
		return e != nil && e.Number == 2
	})
	cl := c.Client()
	nodesMissingRanges := func() (names []string) {
		s, err := cl.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range s.Nodes {
			if n.MissingRanges > 0 {
				names = append(names, n.Name)
			}
		}
		return names
	}
	c.Eventually("only the new node lacks data", func() bool {
		return slices.Equal(nodesMissingRanges(), []string{c.Name(joiner)})
	})
	for i := range c.Size() {
		if code, body := c.httpGet(i, "/readyz?settled"); (code == http.StatusOK) != (i != joiner) {
			t.Errorf("%s: /readyz?settled returned %d: %s", c.Name(i), code, body)
		}
		if code, body := c.httpGet(i, "/readyz?complete"); (code == http.StatusOK) != (i != joiner) {
			t.Errorf("%s: /readyz?complete returned %d: %s", c.Name(i), code, body)
		}
	}
	if code, body := c.httpGet(joiner, "/readyz"); code != http.StatusOK {
		t.Errorf("/readyz returned %d: %s", code, body)
	}

	c.Stop(joiner)
	c.Configure(joiner, func(cfg *config.Config) { cfg.TransferRate = 0 })
	c.startAndWaitReady(joiner)
	c.Eventually("the new node is settled", func() bool {
		code, _ := c.httpGet(joiner, "/readyz?settled")
		return code == http.StatusOK && len(nodesMissingRanges()) == 0
	})
	for i := range joiner {
		c.Eventually("the old owner deletes its ranges", func() bool {
			return strings.Contains(c.Log(i), "finished deleting the token ranges")
		})
		if lines := regexp.MustCompile(`level=INFO.*no longer owns`).FindAllString(c.Log(i), -1); len(lines) != 2 {
			t.Errorf("%s logged %d lines about the deletion, want 2", c.Name(i), len(lines))
		}
		// The node must stop reporting the watermark age of partitions that it no longer owns. That
		// age would grow forever and trigger an alert.
		_, metrics := c.httpGet(i, "/metrics")
		if got := strings.Count(metrics, "\nstarling_watermark_age_seconds{"); got != partitions*3/4 {
			t.Errorf("%s reports the lag of %d partitions, but owns %d", c.Name(i), got, partitions*3/4)
		}
	}
}

// awaitLowWatermarks waits until every partition has a low watermark on all of its owners.
func (c *cluster) awaitLowWatermarks() {
	c.t.Helper()
	c.Eventually("every partition has a low watermark", func() bool {
		e := c.Node(0).Epoch()
		for p := range e.Partitions() {
			first, _ := e.PartitionRange(p)
			for i := range 3 {
				if hooks(c.Node(i)).LowWatermarkAt(first) == 0 {
					return false
				}
			}
		}
		return true
	})
}

// TestDeathIsLoggedAsWarning checks the level at which a member logs a peer's graceful stop and a
// peer's death.
func TestDeathIsLoggedAsWarning(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3})
	for _, test := range []struct {
		node         int
		stop         func(int)
		state, level string
	}{{1, c.Stop, "left", "INFO"}, {2, c.Isolate, "dead", "WARN"}} {
		test.stop(test.node)
		line := regexp.MustCompile(
			`level=(\w+) msg="peer state changed".* node=` + c.Name(test.node) + ` .*to=` + test.state)
		c.Eventually("the change is logged", func() bool { return line.MatchString(c.Log(0)) })
		if level := line.FindStringSubmatch(c.Log(0))[1]; level != test.level {
			t.Errorf("the change to %s was logged at level %s, want %s", test.state, level, test.level)
		}
	}
}
