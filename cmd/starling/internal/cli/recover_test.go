package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/memcluster"
)

func TestRecoverStatesTheLossBeforehand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 4)}
		c.mustRun(t, "bucket", "create", "single", "-n", "1")
		c.mustRun(t, "bucket", "create", "everywhere", "-n", "4")
		time.Sleep(time.Second)
		db, err := client.Open(t.Context(), c.cluster.Addrs(), client.DialWith(c.cluster.Dial))
		if err != nil {
			t.Fatal(err)
		}
		r, err := db.Ring(t.Context())
		_ = db.Close()
		if err != nil {
			t.Fatal(err)
		}
		survivor := r.Nodes[slices.IndexFunc(r.Nodes, func(n client.RingNode) bool { return n.Name == "n1" })].ID
		var want []string
		for name, n := range map[string]int{"single": 1, "default": 3, "everywhere": 4} {
			lost := 0
			for p := range 64 {
				if !slices.Contains(r.Epoch.Base.Owners(p, n), survivor) {
					lost++
				}
			}
			want = append(want, fmt.Sprintf("%s: %.1f%% (%d of 64 partitions)", name, float64(lost)*100/64, lost))
		}
		for _, n := range c.cluster.Nodes[1:] {
			n.Stop()
		}
		time.Sleep(time.Minute)

		preview := c.run(t, "cluster", "recover", "n1")
		if preview.code != cmdenv.ExitUsage || c.cluster.Nodes[0].Calls("Recover") != 0 {
			t.Errorf("without --unsafe: %+v", preview)
		}
		applied := c.run(t, "cluster", "recover", "--unsafe", "n1")
		before, _, recovered := strings.Cut(applied.stderr, "now operates")
		for _, line := range want {
			if !strings.Contains(preview.stderr, line) || !strings.Contains(before, line) || !recovered {
				t.Errorf("want %q in both:\n%s\n%s", line, preview.stderr, applied.stderr)
			}
		}
	})
}
