package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
)

// checkBackupList runs "backup list" and returns the only cluster in the output. It also checks
// that restore accepts both ends of each listed range and rejects the second before the range.
func (c backedUpCluster) checkBackupList(t *testing.T) listedCluster {
	t.Helper()
	var clusters []listedCluster
	out := cli{}.mustRun(t, "backup", "list", c.archiveDir, "--key", c.keyFile, "-o", "json")
	if err := json.Unmarshal([]byte(out), &clusters); err != nil || len(clusters) != 1 {
		t.Fatalf("%v: %s", err, out)
	}
	for _, b := range clusters[0].Buckets {
		for _, times := range b.Restorable {
			from, err := time.Parse(time.RFC3339, times.From)
			if err != nil {
				t.Fatal(err)
			}
			for at, want := range map[string]bool{
				render.FormatTimeSeconds(from.Add(-time.Second)): false, times.From: true, times.To: true,
			} {
				if r := c.run(t, "restore", b.Name, "--at", at, "--to", "copy"); (r.code == cmdenv.ExitOK) != want {
					t.Errorf("%s is listed as %v, but a restore to %s exits with %d: %s",
						b.Name, times, at, r.code, r.stderr)
				}
			}
		}
	}
	return clusters[0]
}

func TestBackupList(t *testing.T) {
	withBackedUpCluster(t, func(t *testing.T, c backedUpCluster) {
		for _, command := range []string{"bucket create carts", "bucket create old", "bucket drop old", "set k v"} {
			c.mustRun(t, strings.Fields(command)...)
			time.Sleep(10 * time.Second)
		}
		summary := func(cluster listedCluster) (text string) {
			for _, b := range cluster.Buckets {
				text += fmt.Sprintf("%s:%d:%t ", b.Name, len(b.Restorable), b.Dropped != "")
			}
			return text
		}
		cluster := c.checkBackupList(t)
		if got, want := summary(cluster), "carts:1:false default:1:false old:1:true "; got != want ||
			len(cluster.Problems) > 0 {
			t.Fatalf("listed %q, want %q: %+v", got, want, cluster)
		}
		carts := cluster.Buckets[0].Restorable[0]
		raw := cli{}.mustRun(t, "backup", "list", c.archiveDir, "--key", c.keyFile, "-o", "raw")
		if !strings.HasPrefix(raw, cluster.ID+"\tcarts\t"+carts.From+"\t"+carts.To+"\n") {
			t.Errorf("raw output:\n%s", raw)
		}

		// Only the bucket that is older than the log needs a full backup.
		c.forEachArchivePath(t, "base", os.RemoveAll)
		if got, want := summary(c.checkBackupList(t)), "carts:1:false default:0:false old:1:true "; got != want {
			t.Errorf("without full backups: listed %q, want %q", got, want)
		}
		r := cli{}.run(t, "backup", "list", c.archiveDir, "--key", c.keyFile)
		if r.code != cmdenv.ExitOK || !strings.Contains(r.out, "default  -") ||
			!strings.Contains(r.stderr, "is incomplete") {
			t.Errorf("without full backups: exit %d:\n%s%s", r.code, r.out, r.stderr)
		}
	})
}
