package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/memcluster"
)

// incompressibleText returns text that takes at least size bytes in the archive.
func incompressibleText(seed byte, size int) string {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // it never fails
	return fmt.Sprintf("%x", b)
}

// damageLog corrupts a block of each log object with at least size bytes, and returns the last
// name.
func (c backedUpCluster) damageLog(t *testing.T, size int) (damaged string) {
	c.forEachArchivePath(t, "log/*/*/*", func(path string) error {
		b, err := os.ReadFile(path)
		if err != nil || len(b) < size {
			return err
		}
		b[len(b)/2]++
		damaged = filepath.Base(path)
		return errors.Join(os.Remove(path), os.WriteFile(path, b, 0o600))
	})
	return damaged
}

func TestDamageFoundByARunningTask(t *testing.T) {
	const size = 64 << 10
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		c := backedUpCluster{
			cli:        cli{cluster: memcluster.StartWith(t, configure, "default")},
			archiveDir: filepath.Join(s.dir, "archive"),
		}
		c.mustRun(t, "backup", "enable")
		time.Sleep(time.Minute)
		c.mustRun(t, "set", "large", incompressibleText(0, size))
		time.Sleep(10 * time.Second)
		damaged := c.damageLog(t, size)

		r := c.run(t, "undo", "default", "--from", "20s", "--to", "5s", "--apply")
		if r.code != cmdenv.ExitNotFound || !strings.Contains(r.stderr, "failed: ") ||
			!strings.Contains(r.stderr, damaged) ||
			strings.Contains(r.stderr, "To finish the undo") {
			t.Errorf("undo exited with %d: %s", r.code, r.stderr)
		}
		r = c.run(t, "restore", "default", "--at", "latest", "--to", "copy", "--apply")
		if r.code != cmdenv.ExitNotFound ||
			!strings.Contains(r.stderr, "Bucket copy rejects requests until the restore finishes") {
			t.Errorf("restore exited with %d: %s", r.code, r.stderr)
		}
	})
}

// A partial restore must report a damaged block. Planning reads only headers, so the damage is
// found only while the nodes restore the data.
func TestPartialRestoreReportsDamagedData(t *testing.T) {
	const size = 64 << 10
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		c := backedUpCluster{
			cli:        cli{cluster: memcluster.StartWith(t, configure, "default")},
			archiveDir: filepath.Join(s.dir, "archive"),
		}
		c.mustRun(t, "backup", "enable")
		time.Sleep(time.Minute)
		c.mustRun(t, "set", "large", incompressibleText(0, size))
		time.Sleep(10 * time.Second)
		damaged := c.damageLog(t, size)
		if r := c.run(t, "restore", "default", "--at", "latest", "--to", "copy", "--allow-partial"); strings.Contains(r.stderr, damaged) {
			t.Fatalf("planning found the damage in %q: %s", damaged, r.stderr)
		}

		r := c.run(t, "restore", "default", "--at", "latest", "--to", "copy", "--allow-partial",
			"--apply", "-o", "json")
		var one struct{ Missing []string }
		if err := json.Unmarshal([]byte(r.out), &one); err != nil || len(one.Missing) != 1 ||
			!strings.Contains(one.Missing[0], damaged) {
			t.Errorf("restore: %v: %s%s", err, r.out, r.stderr)
		}
		r = c.run(t, "restore", "default", "--at", "latest", "--to", "text", "--allow-partial", "--apply")
		if r.code != cmdenv.ExitOK || !strings.Contains(r.stderr, damaged) ||
			!strings.Contains(r.stderr, "partially restored") {
			t.Errorf("restore exited with %d: %s", r.code, r.stderr)
		}

		fresh := cli{cluster: memcluster.StartWith(t, func(cfg *config.Config) {
			configure(cfg)
			cfg.Cluster = "new"
		}, "default", "default", "default")}
		r = fresh.run(t, "restore", "--all", "--allow-partial", "--apply")
		if r.code != cmdenv.ExitOK || !strings.Contains(r.stderr, damaged) ||
			!strings.Contains(r.out, "restored, partial") {
			t.Errorf("restore --all exited with %d: %s%s", r.code, r.out, r.stderr)
		}
		// A repeated command reports the outcome of the first.
		r = fresh.run(t, "restore", "--all", "--allow-partial", "--apply", "-o", "json")
		var all struct{ Buckets []struct{ Missing []string } }
		if err := json.Unmarshal([]byte(r.out), &all); err != nil || !strings.Contains(fmt.Sprint(all), damaged) {
			t.Errorf("restore --all: %v: %s%s", err, r.out, r.stderr)
		}
	})
}
