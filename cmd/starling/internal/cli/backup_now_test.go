package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// backedUpCluster is a cluster of three nodes whose bucket "default" holds the item "early", which is only
// in the first full backup, and the item "late", which is only in the log.
type backedUpCluster struct {
	cli
	archiveDir, keyFile string
}

func withBackedUpCluster(t *testing.T, test func(*testing.T, backedUpCluster)) {
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.StartWith(t, configure, "default", "default", "default")}
		c.mustRun(t, "set", "early", "1")
		time.Sleep(2 * time.Second)
		c.mustRun(t, "backup", "enable")
		if out := c.mustRun(t, "backup", "status"); !strings.Contains(out, "the first full backup is not complete") {
			t.Errorf("status before the first full backup:\n%s", out)
		}
		time.Sleep(time.Minute)
		c.mustRun(t, "set", "late", "2")
		time.Sleep(10 * time.Second)
		test(t, backedUpCluster{c, filepath.Join(s.dir, "archive"), filepath.Join(s.dir, "key")})
	})
}

// forEachArchivePath applies change to the paths in the cluster's folder that match pattern.
func (c backedUpCluster) forEachArchivePath(t *testing.T, pattern string, change func(path string) error) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(c.archiveDir, "*", pattern))
	if err != nil || len(paths) == 0 {
		t.Fatalf("no objects match %s: %v", pattern, err)
	}
	for _, path := range paths {
		if err := change(path); err != nil {
			t.Fatal(err)
		}
	}
}

// restorableRanges returns the ranges that backup status reports, and its exit code.
func (c backedUpCluster) restorableRanges(t *testing.T) (ranges []struct{ From, Until time.Time }, code int) {
	t.Helper()
	r := c.run(t, "backup", "status", "-o", "json")
	var out struct {
		Check struct {
			Restorable []struct{ From, Until time.Time }
		}
	}
	if err := json.Unmarshal([]byte(r.out), &out); err != nil {
		t.Fatalf("%v: %s%s", err, r.out, r.stderr)
	}
	for _, times := range out.Check.Restorable {
		for _, at := range []time.Time{times.From, times.Until} {
			if r := c.run(t, "restore", "default", "--at", render.FormatTimeSeconds(at), "--to",
				"copy"); r.code != cmdenv.ExitOK {
				t.Errorf("status reports %v as restorable, but: %s", at, r.stderr)
			}
		}
	}
	return out.Check.Restorable, r.code
}

func truncate(path string) error { return os.Truncate(path, 10) }

// TestBackupNowAfterLoss checks that "backup status" and "doctor" report lost archive objects, and
// that "backup now" makes the data restorable again.
func TestBackupNowAfterLoss(t *testing.T) {
	long.Test(t)
	for name, loss := range map[string]struct {
		pattern string
		change  func(string) error
	}{
		"everything":           {"*", os.RemoveAll},
		"log":                  {"log", os.RemoveAll},
		"full backups":         {"base", os.RemoveAll},
		"damaged full backups": {"base/*/*/*", truncate},
	} {
		t.Run(name, func(t *testing.T) {
			withBackedUpCluster(t, func(t *testing.T, c backedUpCluster) {
				if ranges, code := c.restorableRanges(t); len(ranges) != 1 || code != cmdenv.ExitOK {
					t.Fatalf("intact archive: %v, exit %d", ranges, code)
				}
				c.forEachArchivePath(t, loss.pattern, loss.change)
				c.mustRun(t, "set", "after", "3")
				time.Sleep(10 * time.Second)
				if ranges, code := c.restorableRanges(t); code != cmdenv.ExitCheckFailed {
					t.Errorf("status after the loss: %v, exit %d", ranges, code)
				}
				if r := c.run(t, "doctor"); r.code != cmdenv.ExitCheckFailed ||
					!strings.Contains(r.out, "starling backup now") {
					t.Errorf("doctor after the loss: exit %d:\n%s", r.code, r.out)
				}

				started := time.Now()
				if r := c.run(t, "backup", "now"); r.code != cmdenv.ExitOK || time.Since(started) > time.Minute {
					t.Fatalf("backup now: exit %d after %v: %s%s", r.code, time.Since(started), r.out, r.stderr)
				}
				if ranges, _ := c.restorableRanges(t); len(ranges) == 0 || !ranges[len(ranges)-1].From.After(started) {
					t.Errorf("after a full backup at %v: %v", started, ranges)
				}
				c.mustRun(t, "restore", "default", "--at", "latest", "--to", "copy", "--apply")
				for i, key := range []string{"early", "late", "after"} {
					if got := c.mustRun(t, "get", key, "-b", "copy"); got != fmt.Sprint(i+1) {
						t.Errorf("%s was restored as %q", key, got)
					}
				}
			})
		})
	}
}

func TestLostMetadataIsUploadedAgain(t *testing.T) {
	withBackedUpCluster(t, func(t *testing.T, c backedUpCluster) {
		c.forEachArchivePath(t, "cluster/*", os.Remove)
		time.Sleep(3 * time.Minute)
		c.mustRun(t, "restore", "default", "--at", "latest", "--to", "copy")

		// A restore reads the last two metadata copies, so getting past a corrupt one takes both an
		// automatic re-upload and a backup request.
		c.forEachArchivePath(t, "cluster/*", truncate)
		time.Sleep(3 * time.Minute)
		c.mustRun(t, "backup", "now")
		c.mustRun(t, "restore", "default", "--at", "latest", "--to", "copy")
	})
}

func TestBackupNowWaitsForNodeThatIsDown(t *testing.T) {
	withBackedUpCluster(t, func(t *testing.T, c backedUpCluster) {
		c.mustRun(t, "bucket", "alter", "default", "-w", "one")
		c.cluster.Nodes[2].Stop()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, cancel)
		r := cli{cluster: c.cluster, ctx: ctx}.run(t, "backup", "now")
		numNotes := strings.Count(r.stderr, "node n3 is down") // the reason can change with each live node's report
		if r.code != cmdenv.ExitFailed || numNotes < 1 || numNotes > 3 ||
			!strings.Contains(r.stderr, `only copies of writes to bucket "default"`) || !strings.Contains(r.stderr, "continues") {
			t.Errorf("exit %d: %s", r.code, r.stderr)
		}
	})
}

func TestBackupNowPreconditions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		if r := c.run(t, "backup", "now"); r.code != cmdenv.ExitPrecondition ||
			!strings.Contains(r.stderr, "backup enable") {
			t.Errorf("backups are disabled: exit %d: %s", r.code, r.stderr)
		}
	})
}

// "backup now" must succeed right after the log was lost, even though an idle node's next log
// object ends only after the backup was requested.
func TestBackupNowRightAfterLossInAnIdleCluster(t *testing.T) {
	withBackedUpCluster(t, func(t *testing.T, c backedUpCluster) {
		for i := range 5 {
			c.forEachArchivePath(t, "log", os.RemoveAll)
			time.Sleep(3*time.Second + time.Duration(i)*200*time.Millisecond)
			if r := c.run(t, "backup", "now"); r.code != cmdenv.ExitOK {
				t.Fatalf("attempt %d: exit %d: %s%s", i, r.code, r.out, r.stderr)
			}
			c.mustRun(t, "restore", "default", "--at", "latest", "--to", "copy")
		}
	})
}
