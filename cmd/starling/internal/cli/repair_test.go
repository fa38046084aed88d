package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// TestRepair removes two items from one replica. "verify" must report them, and must fail while a
// node is down. "repair" must restore them.
func TestRepair(t *testing.T) {
	markLongAndParallel(t)
	cluster := testcluster.New(t, testcluster.Options{
		Nodes: 3, IgnoreUnrelatedGoroutines: true, Configure: func(_ int, c *config.Config) { c.RepairInterval = 0 },
	})
	addrs := []string{cluster.ClientAddr(0), cluster.ClientAddr(1), cluster.ClientAddr(2)}
	c := cli{environ: []string{"STARLING_ADDR=" + strings.Join(addrs, ",")}}
	for i := range 20 {
		c.mustRun(t, "put", fmt.Sprint("item-", i), "value", "-w", "all")
	}
	if out := c.mustRun(t, "verify"); !strings.Contains(out,
		"no differences found in 3 pairs of nodes (192 shared partitions)") {
		t.Errorf("verify: %s", out)
	}
	client := cluster.Client()
	view, err := client.Ring(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	id := view.Buckets[0].ID
	cluster.Crash(2)
	s := cluster.Storage(2)
	for _, item := range []string{"item-3", "item-7"} {
		key := storage.Key{Bucket: id, Token: uint64(ring.TokenOf(id, []byte(item))), Partition: []byte(item)}
		if err := s.FaultInjector().InjectLoss(context.Background(), key, false); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if r := c.run(t, "verify", "--node", cluster.Name(2)); r.code != cmdenv.ExitFailed ||
		strings.Count(r.stderr, "Failed to compare ") != 2 {
		t.Errorf("a node is down: exit %d: %s", r.code, r.stderr)
	}
	cluster.Start(2)
	cluster.WaitReady()
	cluster.Eventually("all nodes are compared", func() bool { return c.run(t, "verify").code != cmdenv.ExitFailed })

	r := c.run(t, "verify")
	if r.code != cmdenv.ExitCheckFailed || !strings.Contains(r.out, "item-3") ||
		!strings.Contains(r.out, "item-7") || strings.Contains(r.out, "item-4") {
		t.Errorf("verify: exit %d: %s%s", r.code, r.out, r.stderr)
	}
	var found []repairPairReport
	if r := c.run(t, "verify", "-o", "json"); json.Unmarshal([]byte(r.out), &found) != nil || len(found) != 3 {
		t.Errorf("verify in JSON: exit %d: %s", r.code, r.out)
	}
	differing := 0
	for _, p := range found {
		differing += int(p.ItemsDiffering)
		for _, k := range p.DifferingKeys {
			if k.Bucket != "default" {
				t.Errorf("an item of bucket %q", k.Bucket)
			}
		}
	}
	if differing != 4 { // two items differ from each of the two other nodes
		t.Errorf("%d items differ in all pairs: %+v", differing, found)
	}
	out := c.mustRun(t, "repair", "-o", "json")
	if err := json.Unmarshal([]byte(out), &found); err != nil {
		t.Fatal(err)
	}
	repaired := 0
	for _, p := range found {
		repaired += int(p.CopiesRepaired)
	}
	if repaired != 2 {
		t.Errorf("%d replicas were repaired, want 2: %s", repaired, out)
	}
	c.mustRun(t, "verify")
	if out := c.mustRun(t, "repair", "--partition", "0"); !strings.Contains(out, "REPAIRED") {
		t.Errorf("repair: %s", out)
	}
	for _, args := range [][]string{
		{"repair", "--partition", "256"}, {"repair", "--node", "nobody"}, {"verify", "a", "b"},
		{"repair", ""}, {"task"},
	} {
		if r := c.run(t, args...); r.code != cmdenv.ExitUsage {
			t.Errorf("%v: exit %d: %s", args, r.code, r.stderr)
		}
	}
	for _, args := range [][]string{
		{"repair", "nothing"}, {"verify", "nothing"}, {"task", "show", "n1:1"}, {"task", "wait", "n1"},
		{"task", "cancel", "nobody:1"},
	} {
		if r := c.run(t, args...); r.code != cmdenv.ExitNotFound {
			t.Errorf("%v: exit %d: %s", args, r.code, r.stderr)
		}
	}
}
