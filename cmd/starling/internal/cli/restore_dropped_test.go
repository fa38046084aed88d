package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
)

// A dropped bucket must be restorable only up to the drop, even though a restore to a later time
// also reads older metadata that still lists the bucket.
func TestRestoreOfDroppedBucket(t *testing.T) {
	withBackedUpCluster(t, func(t *testing.T, c backedUpCluster) {
		for _, command := range []string{"bucket create old", "set k v --bucket old", "bucket drop old"} {
			time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(5200 * time.Millisecond)))
			c.mustRun(t, strings.Fields(command)...)
		}
		dropped := time.Now()
		time.Sleep(70 * time.Second)
		last := render.FormatTimeSeconds(dropped.Truncate(time.Second))

		for _, after := range []time.Duration{time.Second, 2 * time.Second, 30 * time.Second} {
			r := c.run(t, "restore", "old", "--at", render.FormatTimeSeconds(dropped.Add(after)), "--to", "copy")
			if r.code == cmdenv.ExitOK || !strings.Contains(r.stderr, "did not exist") {
				t.Errorf("restore to %v after the drop: exit %d:\n%s%s", after, r.code, r.out, r.stderr)
			}
		}
		for _, b := range c.checkBackupList(t).Buckets {
			if b.Name == "old" && (len(b.Restorable) != 1 || b.Restorable[0].To != last) {
				t.Errorf("the bucket is listed as %v, want one range that ends at %s", b.Restorable, last)
			}
		}

		r := c.run(t, "restore", "old", "--at", "latest", "--to", "copy", "--apply")
		if r.code != cmdenv.ExitOK || !strings.Contains(r.stderr, "has been dropped; restoring it as of "+last) {
			t.Fatalf("restore to the latest time: exit %d:\n%s", r.code, r.stderr)
		}
		if got := c.mustRun(t, "get", "k", "--bucket", "copy"); strings.TrimSpace(got) != "v" {
			t.Errorf("the restored item is %q", got)
		}
	})
}
