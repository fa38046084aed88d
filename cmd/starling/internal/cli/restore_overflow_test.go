package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// TestRestoreAcrossSpoolOverflow overflows one node's spool, and checks that restores and undos
// that need the affected part of the log fail. The overflow is in the middle of the log, where
// planning does not normally read headers.
func TestRestoreAcrossSpoolOverflow(t *testing.T) {
	long.Test(t)
	const cause = "spool overflowed"
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		c := backedUpCluster{archiveDir: filepath.Join(s.dir, "archive"), keyFile: filepath.Join(s.dir, "key")}
		nodes := 0
		c.cluster = memcluster.StartWith(t, func(cfg *config.Config) {
			configure(cfg)
			if nodes++; nodes == 1 {
				cfg.ArchiveSpool = 1 << 20
			}
		}, "default", "default", "default")
		c.mustRun(t, "backup", "enable")
		time.Sleep(2 * time.Minute)
		first := make(map[string]bool)
		c.forEachArchivePath(t, "base/*/*/*", func(path string) error { first[path] = true; return nil })
		before := render.FormatTimeSeconds(time.Now().Add(-5 * time.Second))

		if err := os.Rename(c.archiveDir, c.archiveDir+".away"); err != nil {
			t.Fatal(err)
		}
		for i := range byte(18) {
			c.mustRun(t, "set", fmt.Sprint("filler", i), incompressibleText(i, 400_000))
			time.Sleep(time.Second)
		}
		during := render.FormatTimeSeconds(time.Now())
		if err := os.Rename(c.archiveDir+".away", c.archiveDir); err != nil {
			t.Fatal(err)
		}
		wantOverflowError := func(args ...string) {
			t.Helper()
			if r := c.run(t, args...); r.code == cmdenv.ExitOK || !strings.Contains(r.out+r.stderr, cause) {
				t.Errorf("%v exited with %d: %s%s", args, r.code, r.out, r.stderr)
			}
		}
		wantRestored := func(args ...string) {
			t.Helper()
			r := c.run(t, append([]string{"restore", "default", "--apply"}, args...)...)
			partial := args[0] == "--allow-partial"
			if r.code != cmdenv.ExitOK || strings.Contains(r.stderr, cause) != partial {
				t.Errorf("restore %v exited with %d: %s", args, r.code, r.stderr)
			}
		}

		// The overflow makes all nodes take a full backup automatically.
		time.Sleep(90 * time.Second)
		after := render.FormatTimeSeconds(time.Now().Add(-10 * time.Second))
		c.mustRun(t, "set", "late", "1")
		time.Sleep(10 * time.Second)
		if ranges, code := c.restorableRanges(t); len(ranges) != 2 || code != cmdenv.ExitOK {
			t.Errorf("status of the intact archive: %v, exit %d", ranges, code)
		}
		wantRestored("--at", after, "--to", "intact")
		wantOverflowError("restore", "default", "--at", during, "--to", "during")
		wantOverflowError("undo", "default", "--from", before, "--to", after)

		c.forEachArchivePath(t, "base/*/*/*", func(path string) error {
			if first[path] {
				return nil
			}
			return os.Remove(path)
		})
		// By the end of the second wait, the log object that records the overflow has been merged
		// into a pack.
		for _, wait := range []time.Duration{30 * time.Second, 11*time.Minute + 30*time.Second} {
			time.Sleep(wait)
			wantOverflowError("restore", "default", "--at", "latest", "--to", "copy")
			wantOverflowError("restore", "default", "--at", "latest", "--to", "copy", "--apply")
			wantOverflowError("backup", "verify", c.archiveDir, "--key", c.keyFile)
			wantOverflowError("backup", "status")
		}
		wantRestored("--allow-partial", "--at", "latest", "--to", "partial")
		wantRestored("--at", before, "--to", "earlier")
	})
}
