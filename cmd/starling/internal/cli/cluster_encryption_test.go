package cli

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/memcluster"
)

// The cluster is in the middle of its conversion: of its first members, only s-1 encrypts.
func TestNodeWithoutDataKeyJoinsOnlyIfAllowed(t *testing.T) {
	key := filepath.Join(t.TempDir(), "data.key")
	cli{}.mustRun(t, "data-key", key)
	synctest.Test(t, func(t *testing.T) {
		numNodes := 0
		configure := func(o *node.Options) {
			o.Config.Name, o.Config.Partitions = fmt.Sprint("s-", numNodes), 16
			if numNodes == 1 || numNodes == 3 {
				o.Config.DataKey = key
			}
			numNodes++
		}
		c := cli{cluster: memcluster.StartWithOptions(t, configure, "default", "default", "default")}
		for range 3 {
			c.cluster.StartNode(t, configure)
		}
		time.Sleep(5 * time.Second)

		const refusal = "but s-4 did not report a data key"
		start := time.Now()
		c.wantLine(t, "cluster scale s=5", cmdenv.ExitPrecondition, refusal, "--allow-unencrypted")
		if waited := time.Since(start); waited > time.Minute {
			t.Errorf("the refusal took %v", waited)
		}
		if out := c.mustRun(t, "cluster", "status"); strings.Contains(out, "staged") {
			t.Errorf("the refused command left changes staged:\n%s", out)
		}
		c.wantLine(t, "cluster scale s=5 --dry-run", cmdenv.ExitOK, refusal)
		c.wantLine(t, "cluster scale s=4", cmdenv.ExitOK, "4 members")
		c.wantLine(t, "cluster scale s=5 --allow-unencrypted", cmdenv.ExitOK, "5 members")

		c.stopNodes(3)
		time.Sleep(time.Minute)
		c.mustRunLines(t, "cluster replace s-2 s-5")
		c.wantLine(t, "cluster plan", cmdenv.ExitOK, "but s-5 did not report a data key")
		c.wantLine(t, "cluster apply", cmdenv.ExitPrecondition, "--allow-unencrypted")
		c.wantLine(t, "cluster apply --force", cmdenv.ExitPrecondition, "--allow-unencrypted")
		c.wantLine(t, "cluster apply --allow-unencrypted", cmdenv.ExitOK, "finished")
	})
}
