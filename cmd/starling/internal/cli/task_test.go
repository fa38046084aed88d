package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// TestTaskCommands checks the task commands (list, show, wait and cancel) on repair tasks. It also checks
// that repairing one bucket does not touch another, and that a repair reports a stopped node.
func TestTaskCommands(t *testing.T) {
	markLongAndParallel(t)
	cluster := testcluster.New(t, testcluster.Options{
		Nodes: 3, IgnoreUnrelatedGoroutines: true, Configure: func(_ int, c *config.Config) { c.RepairInterval = 0 },
	})
	addrs := []string{cluster.ClientAddr(0), cluster.ClientAddr(1), cluster.ClientAddr(2)}
	c := cli{environ: []string{"STARLING_ADDR=" + strings.Join(addrs, ",")}}
	c.mustRun(t, "bucket", "create", "carts")
	for i := range 10 {
		c.mustRun(t, "put", fmt.Sprint("item-", i), "value", "-w", "all")
		c.mustRun(t, "put", fmt.Sprint("item-", i), "value", "-w", "all", "-b", "carts")
	}
	if out := c.mustRun(t, "task", "list"); out != "no tasks\n" {
		t.Errorf("at first: %s", out)
	}
	view, err := cluster.Client().Ring(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	cluster.Crash(2)
	s := cluster.Storage(2)
	for _, b := range view.Buckets {
		key := storage.Key{
			Bucket: b.ID, Token: uint64(ring.TokenOf(b.ID, []byte("item-3"))), Partition: []byte("item-3"),
		}
		if err := s.FaultInjector().InjectLoss(context.Background(), key, false); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if r := c.run(t, "repair"); r.code != cmdenv.ExitFailed || strings.Count(r.stderr, "Failed to compare ") != 2 ||
		!strings.Contains(r.stderr, "2 of 3 node pairs") ||
		strings.Count(r.out, "\n") != 2 {
		t.Errorf("a node is down: exit %d: %s%s", r.code, r.out, r.stderr)
	}
	cluster.Start(2)
	cluster.WaitReady()
	cluster.Eventually("all nodes are compared", func() bool { return c.run(t, "verify").code != cmdenv.ExitFailed })

	var pairs []repairPairReport
	if err := json.Unmarshal([]byte(c.mustRun(t, "repair", "carts", "-o", "json")), &pairs); err != nil ||
		len(pairs) != 3 || pairs[0].Node == "" || pairs[0].Peer == "" {
		t.Errorf("%+v, %v", pairs, err)
	}
	c.mustRun(t, "verify", "carts")
	if r := c.run(t, "verify", "default"); r.code != cmdenv.ExitCheckFailed || !strings.Contains(r.out, "item-3") {
		t.Errorf("the other bucket was repaired, too: exit %d: %s", r.code, r.out)
	}
	id := strings.TrimSpace(c.mustRun(t, "repair", "--detach", "--node", "n3"))
	if out := c.mustRun(t, "task", "wait", id); !strings.Contains(out, "state     done") ||
		!strings.Contains(out, "arguments node n3") || !strings.Contains(out, "2 of 2 pairs") {
		t.Errorf("wait: %s", out)
	}
	c.mustRun(t, "verify")
	if r := (cli{environ: c.environ, isTerminal: true}).run(t, "repair"); r.code != cmdenv.ExitOK ||
		!strings.Contains(r.stderr, "192 key ranges done, 0 items compared, 0 repaired") {
		t.Errorf("on a terminal: exit %d: %s%q", r.code, r.out, r.stderr)
	}
	type task struct {
		ID, Kind, Ended string
		Parts           []any
	}
	var list struct {
		Tasks   []task
		Missing []string
	}
	if err := json.Unmarshal([]byte(c.mustRun(t, "task", "list", "-o", "json")), &list); err != nil ||
		len(list.Tasks) != 4 || list.Missing == nil {
		t.Errorf("%+v, %v", list, err)
	}
	for _, one := range list.Tasks {
		var shown task
		if err := json.Unmarshal([]byte(c.mustRun(t, "task", "show", one.ID, "-o", "json")), &shown); err != nil ||
			shown.Kind != "repair" || len(shown.Parts) < 2 || shown.Ended == "" {
			t.Errorf("%+v, %v", shown, err)
		}
	}
	if ids, directive := c.runCompletion(t, "task", "show", ""); len(ids) != 4 || ids[0] != list.Tasks[0].ID ||
		directive != directiveKeepOrder {
		t.Errorf("completion: %v %s", ids, directive)
	}
	t.Run("cancel", func(t *testing.T) { testCancelRepair(t, cluster.ForSubtest(t), c) })
}

// testCancelRepair interrupts the wait for a repair, checks that the repair continues, and cancels it.
func testCancelRepair(t *testing.T, cluster *testcluster.Cluster, c cli) {
	for from := range 3 {
		for to := range 3 {
			cluster.SetLinkDelay(from, to, 300*time.Millisecond)
		}
	}
	defer cluster.Heal()
	running := func() string {
		for line := range strings.Lines(c.run(t, "task", "list").out) {
			if strings.Contains(line, "running") {
				return strings.Fields(line)[0]
			}
		}
		return ""
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	ended := make(chan runResult, 1)
	go func() { ended <- cli{environ: c.environ, ctx: ctx}.run(t, "repair") }()
	id := ""
	cluster.Eventually("the repair runs", func() bool { id = running(); return id != "" })
	interrupt()
	if r := <-ended; r.code != cmdenv.ExitFailed || !strings.Contains(r.stderr, "The task continues") ||
		!strings.Contains(r.stderr, "starling task cancel "+id) {
		t.Errorf("interrupted: exit %d: %s", r.code, r.stderr)
	}
	if running() != id {
		t.Error("the task stopped when the command was interrupted")
	}
	c.mustRun(t, "task", "cancel", id)
	if r := c.run(t, "task", "wait", id); r.code != cmdenv.ExitFailed ||
		!strings.Contains(r.out, "state     cancelled") {
		t.Errorf("cancelled: exit %d: %s%s", r.code, r.out, r.stderr)
	}
	if r := c.run(t, "task", "cancel", id); r.code != cmdenv.ExitOK ||
		!strings.Contains(r.stderr, "had already finished (state: cancelled)") {
		t.Errorf("cancelled twice: exit %d: %s", r.code, r.stderr)
	}
}
