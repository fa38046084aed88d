package integration

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

// TestLogsOfOutage checks that the logs name the dead node, repeat no failure, and tell how the outage ended.
func TestLogsOfOutage(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
			cfg.Partitions, cfg.RepairInterval = 16, 10*time.Second
		}})
		wantLines := func(log, text string, want int) {
			t.Helper()
			if got := strings.Count(log, text); got != want {
				t.Errorf("%d lines have %q, want %d:\n%s", got, text, want, log)
			}
		}
		const crashLine = "starting after a crash"
		c.Stop(2)
		c.Start(2)
		c.WaitReady()
		c.Settle()
		wantLines(c.Log(2), crashLine, 0)

		before := len(c.Log(0))
		c.Crash(2)
		for i := range 20 {
			_, err := client.Through(c.Conn(0)).Put(t.Context(), "default", client.NewKey(numberedName("k", i), ""), nil)
			must(t, err)
			time.Sleep(3 * time.Second)
		}
		c.Start(2)
		c.WaitReady()
		c.Settle()
		wantLines(c.Log(2), crashLine, 1)
		log := c.Log(0)[before:]
		wantLines(log, `msg="delivered a backlog of hints" node=n1 target=n3 hints=20`, 1)
		wantLines(log, "round: the node is down", 1)
		wantLines(log, `msg="peer connection failed" node=n1 peer="n3 (`, max(1, strings.Count(log, "peer connection failed")))
		if id := regexp.MustCompile(`.*[0-9a-f]{32} \(.*`).FindString(log); id != "" {
			t.Errorf("a line has a peer's ID instead of its name: %s", id)
		}
	})
}
