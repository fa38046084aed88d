package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/memcluster"
)

func TestBucketQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		for _, wrong := range []string{"0", "-1", "much"} {
			if r := c.run(t, "bucket", "create", "team", "--max-bytes", wrong); r.code != cmdenv.ExitUsage {
				t.Errorf("--max-bytes %s: exit %d", wrong, r.code)
			}
		}
		c.mustRun(t, "bucket", "create", "team", "--max-bytes", "1KiB")
		c.mustRun(t, "set", "-b", "team", "k", strings.Repeat("x", 511))
		if list := c.mustRun(t, "bucket", "list"); !strings.Contains(list, "% of 1.0 KiB") {
			t.Errorf("bucket list does not show the quota:\n%s", list)
		}
		file := filepath.Join(t.TempDir(), "team.jsonl")
		if err := os.WriteFile(file, []byte(c.mustRun(t, "export", "team", "-o", "json")), 0o600); err != nil {
			t.Fatal(err)
		}
		c.mustRun(t, "import", "copy", file)
		if shown := c.mustRun(t, "bucket", "show", "copy"); !strings.Contains(shown, "% of 1.0 KiB") {
			t.Errorf("the copy lacks the quota:\n%s", shown)
		}

		c.mustRun(t, "bucket", "create", "full", "--max-bytes", "1")
		c.mustRun(t, "set", "-b", "full", "other", "value")
		time.Sleep(3 * time.Second)
		if report := c.run(t, "doctor").out; !strings.Contains(report, "bucket full has reached its quota") {
			t.Errorf("doctor does not report the full bucket:\n%s", report)
		}
		start := time.Now()
		if r := c.run(t, "import", "full", file); r.code == 0 || !strings.Contains(r.stderr, "import stopped") ||
			!strings.Contains(r.stderr, "BUCKET_QUOTA") || time.Since(start) > 5*time.Second {
			t.Errorf("an import into a full bucket: exit %d after %v\n%s", r.code, time.Since(start), r.stderr)
		}
		c.mustRun(t, "bucket", "alter", "full", "--max-bytes", "none")
		c.mustRun(t, "set", "-b", "full", "new", "value")
	})
}

func TestRestoreCarriesQuota(t *testing.T) {
	withDrillCluster(t, func(t *testing.T, c cli) {
		c.mustRun(t, "bucket", "alter", "carts", "--max-bytes", "1KiB")
		time.Sleep(30 * time.Second)
		c.mustRun(t, "restore", "carts", "--at", "latest", "--to", "restored", "--apply")
		if shown := c.mustRun(t, "bucket", "show", "restored"); !strings.Contains(shown, "% of 1.0 KiB") {
			t.Errorf("the restored bucket lacks the quota:\n%s", shown)
		}
	})
}

func TestBucketLimitCoversRestoredBucket(t *testing.T) {
	withDrillCluster(t, func(t *testing.T, c cli) {
		c.mustRun(t, "bucket", "alter", "carts", "--max-bytes", "1GiB")
		c.mustRun(t, "bucket", "limit", "acme-*", "--max-bytes", "1KiB")
		time.Sleep(30 * time.Second)
		c.mustRun(t, "restore", "carts", "--at", "latest", "--to", "acme-copy", "--apply")
		time.Sleep(3 * time.Second)
		for command, want := range map[string]string{
			"bucket limit":                  "acme-*",
			"bucket list":                   "% of 1.0 KiB (limit for acme-*)",
			"bucket show acme-copy -o json": "max_bytes_covers_all",
			"doctor":                        "starling bucket limit --max-bytes SIZE acme-copy",
			"set -b acme-copy new value":    `ask an administrator to raise the limit for "acme-*"`,
		} {
			if r := c.run(t, strings.Fields(command)...); !strings.Contains(r.out+r.stderr, want) {
				t.Errorf("%s does not print %s:\n%s%s", command, want, r.out, r.stderr)
			}
		}
	})
}

func TestDrillOfFullBucket(t *testing.T) {
	withDrillCluster(t, func(t *testing.T, c cli) {
		c.mustRun(t, "bucket", "create", "linear", "--conflict", "linearizable", "--max-bytes", "1")
		c.mustRun(t, "bucket", "create", "counts", "--conflict", "counter", "--max-bytes", "1")
		c.mustRun(t, "bucket", "alter", "carts", "--max-bytes", "1KiB")
		c.mustRun(t, "set", "-b", "linear", "key", "1")
		c.mustRun(t, "put", "-b", "counts", "key", "0")
		time.Sleep(10 * time.Second)
		for _, bucket := range []string{"carts", "linear", "counts"} {
			// Any writer can use the keys of a drill's markers, so they are not exempt.
			r := c.run(t, "put", "-b", bucket, "starling-drill/drill-restore-20260504T120306Z-0123abcd", "0")
			if r.code == 0 || !strings.Contains(r.stderr, "has reached its quota") {
				t.Errorf("a marker's key in %s: exit %d: %s", bucket, r.code, r.stderr)
			}
			began := time.Now()
			r = c.run(t, "drill", "restore", bucket, "-o", "json")
			var report struct {
				Restore struct {
					At       time.Time
					Compared int
				}
			}
			if err := json.Unmarshal([]byte(r.out), &report); err != nil || r.code != 0 ||
				report.Restore.Compared == 0 || report.Restore.At.Before(began) {
				t.Errorf("a drill of %s at %v: exit %d: %s%s", bucket, began, r.code, r.out, r.stderr)
			}
		}
	})
}
