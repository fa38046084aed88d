package cli

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/memcluster"
)

// archiveChoices holds three archives with one key. The directory "copy" has the ID of "shared", but "other" does not.
type archiveChoices struct{ dir string }

func newArchiveChoices(t *testing.T) archiveChoices {
	a := archiveChoices{t.TempDir()}
	for _, name := range []string{"shared", "other"} {
		cli{}.mustRun(t, "backup", "init", a.path(name), "--key", a.path("key"))
	}
	if err := os.CopyFS(a.path("copy"), os.DirFS(a.path("shared"))); err != nil {
		t.Fatal(err)
	}
	return a
}

func (a archiveChoices) path(name string) string { return filepath.Join(a.dir, name) }

// start runs three nodes with the same settings. n3 sees the store that third returns, and the others see "shared".
func (a archiveChoices) start(t *testing.T, third func(store.Options) (*store.Store, error)) cli {
	return cli{cluster: memcluster.StartWithOptions(t, func(o *node.Options) {
		o.Config.Archive, o.Config.ArchiveKey = a.path("shared"), a.path("key")
		if o.Config.Name == "n3" && third != nil {
			o.OpenArchive = func(_ string, o store.Options) (*store.Store, error) { return third(o) }
		}
	}, "default", "default", "default")}
}

// wantExit checks the exit code of a command, and that it prints text.
func (c cli) wantExit(t *testing.T, command string, code int, text string) string {
	t.Helper()
	r := c.run(t, strings.Fields(command)...)
	if r.code != code || !strings.Contains(r.out+r.stderr, text) {
		t.Errorf("%s: exit %d, want %d and %q:\n%s%s", command, r.code, code, text, r.out, r.stderr)
	}
	return r.out + r.stderr
}

func TestBackupEnableNeedsOneWritableArchive(t *testing.T) {
	deny := func(context.Context, string, io.Reader, int64) error { return store.ErrDenied }
	hang := func(ctx context.Context, _ string, _ io.Reader, _ int64) error { <-ctx.Done(); return ctx.Err() }
	for name, test := range map[string]struct {
		archive string
		n3      memarchive.Overrides
		refusal string
	}{
		"other archive":          {"other", memarchive.Overrides{}, "use different archives"},
		"copy":                   {"copy", memarchive.Overrides{}, "use different archives"},
		"read-only":              {"shared", memarchive.Overrides{Create: deny}, "node n3 cannot write to the archive"},
		"no probe, other ID":     {"other", memarchive.Overrides{Create: hang}, "use different archives"},
		"no probe, but equal ID": {"shared", memarchive.Overrides{Create: hang}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			a := newArchiveChoices(t)
			synctest.Test(t, func(t *testing.T) {
				c := a.start(t, func(o store.Options) (*store.Store, error) {
					s, err := store.Open(a.path(test.archive), o)
					return test.n3.Apply(s), err
				})
				if test.refusal == "" {
					c.mustRun(t, "backup", "enable")
					return
				}
				c.wantExit(t, "backup enable", cmdenv.ExitPrecondition, test.refusal)
				c.wantExit(t, "backup status", cmdenv.ExitOK, "continuous backup is disabled")
				if left, _ := os.ReadDir(a.path("shared")); len(left) != 1 {
					t.Errorf("the archive should hold only its marker, but has %v", left)
				}
			})
		})
	}
}

// The nodes have opened the archive long before backups are enabled.
func TestBackupEnableLooksAtTheArchiveAgain(t *testing.T) {
	a := newArchiveChoices(t)
	synctest.Test(t, func(t *testing.T) {
		c := a.start(t, nil)
		time.Sleep(10 * time.Second)
		if err := os.Remove(filepath.Join(a.path("shared"), "archive")); err != nil {
			t.Fatal(err)
		}
		c.wantExit(t, "backup enable", cmdenv.ExitPrecondition, "cannot write to the archive")
		c.mustRun(t, "backup", "init", a.path("shared"), "--key", a.path("key"))
		c.mustRun(t, "backup", "enable")
	})
}

// A node that is down must not keep backups from being enabled, so its archive can be checked only later.
func TestNodeReturnsWithSeparateArchive(t *testing.T) {
	for archive, cause := range map[string]string{"other": "uses a different archive", "copy": "latest upload is not in the archive"} {
		t.Run(archive, func(t *testing.T) {
			a := newArchiveChoices(t)
			synctest.Test(t, func(t *testing.T) {
				path := a.path(archive)
				c := a.start(t, func(o store.Options) (*store.Store, error) { return store.Open(path, o) })
				c.cluster.Nodes[2].Stop()
				time.Sleep(20 * time.Second)
				c.mustRun(t, "backup", "enable")
				time.Sleep(20 * time.Second)
				c.wantExit(t, "backup status", cmdenv.ExitOK, "unknown whether silent nodes (n3)")

				c.cluster.Restart(t, 2)
				c.mustRun(t, "set", "k", "1")
				time.Sleep(30 * time.Second)
				for _, command := range []string{"backup status", "doctor"} {
					out := c.wantExit(t, command, cmdenv.ExitCheckFailed, cause)
					if strings.Contains(out, "backup now") || !strings.Contains(out, "one --archive that all of them share") {
						t.Errorf("%s gives advice that cannot work:\n%s", command, out)
					}
				}

				c.cluster.Nodes[2].Stop()
				path = a.path("shared")
				c.cluster.Restart(t, 2)
				time.Sleep(time.Minute)
				if archive == "copy" { // the nodes notice only a change of the ID by themselves
					c.wantExit(t, "backup status", cmdenv.ExitCheckFailed, "run starling backup now")
					c.mustRun(t, "backup", "now")
				}
				c.mustRun(t, "backup", "status")
				c.mustRun(t, "restore", "default", "--to", "copy", "--at", "latest")
			})
		})
	}
}

// The restorable times of an earlier period must not hide that nothing since can be restored.
func TestFirstFullBackupThatCannotFinish(t *testing.T) {
	withBackedUpCluster(t, func(t *testing.T, c backedUpCluster) {
		c.mustRun(t, "bucket", "alter", "default", "-w", "one")
		c.mustRun(t, "backup", "disable")
		time.Sleep(10 * time.Second)
		c.cluster.Nodes[2].Stop()
		time.Sleep(20 * time.Second)
		c.mustRun(t, "backup", "enable")
		time.Sleep(20 * time.Second)
		c.wantExit(t, "backup status", cmdenv.ExitOK, "the first full backup is not complete")
		time.Sleep(time.Minute)
		c.wantExit(t, "restore default --at latest --to copy", cmdenv.ExitNotFound, "full backup")
		c.wantExit(t, "backup status", cmdenv.ExitCheckFailed, "the first full backup is not complete")
		if out := c.run(t, "doctor").out; !strings.Contains(out, "the first full backup is not complete: node n3 is down") {
			t.Errorf("doctor:\n%s", out)
		}
	})
}

// After a disaster recovery, the planner must accept every second that verify lists.
func TestVerifyAfterRecovery(t *testing.T) {
	withBackedUpCluster(t, func(t *testing.T, lost backedUpCluster) {
		for _, n := range lost.cluster.Nodes {
			n.Stop()
		}
		c := cli{cluster: memcluster.StartWithOptions(t, func(o *node.Options) {
			o.Config.Cluster, o.Config.Archive, o.Config.ArchiveKey = "recovered", lost.archiveDir, lost.keyFile
		}, "default")}
		c.mustRun(t, "restore", "--all", "--enable-backups", "--apply")
		enabled := time.Now()
		time.Sleep(70 * time.Second)
		var reports []struct {
			ID         string `json:"cluster_id"`
			Restorable []struct{ From, To time.Time }
		}
		out := c.mustRun(t, "backup", "verify", lost.archiveDir, "--key", lost.keyFile, "-o", "json")
		if err := json.Unmarshal([]byte(out), &reports); err != nil || len(reports) != 2 {
			t.Fatalf("%v: %s", err, out)
		}
		numPlanned := 0
		for _, r := range reports {
			for _, times := range r.Restorable {
				for at := times.From; at.After(enabled) && !at.After(times.To); at = at.Add(time.Second) {
					c.mustRun(t, "restore", "default", "--cluster", r.ID, "--at", render.FormatTimeSeconds(at), "--to", "copy")
					numPlanned++
				}
			}
		}
		if numPlanned == 0 {
			t.Errorf("verify lists no time of the new cluster: %s", out)
		}
	})
}
