package cli

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/backupcmd"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/archive"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// TestBackupInit checks that "backup init" is idempotent and rejects a key that does not belong to
// the archive.
func TestBackupInit(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	archiveDir, key := filepath.Join(dir, "my archive"), filepath.Join(dir, "key")
	want := "--archive '" + archiveDir + "' --archive-key " + key + "\n"
	r := cli{}.run(t, "backup", "init", "my archive", "--key", "key")
	if r.code != cmdenv.ExitOK || r.out != want ||
		!strings.Contains(r.stderr, "Backups cannot be restored without this key") {
		t.Fatalf("exit %d: %s%s", r.code, r.out, r.stderr)
	}
	info, err := os.Stat(key)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key has mode %v, %v", info.Mode(), err)
	}
	text := readFile(t, key)
	if _, err := archive.ParseKey([]byte(text)); err != nil {
		t.Error(err)
	}

	var again backupcmd.ArchiveSetup
	if err := json.Unmarshal([]byte(cli{}.mustRun(t, "backup", "init", "file://"+archiveDir,
		"--key", key, "-o", "json")), &again); err != nil ||
		again != (backupcmd.ArchiveSetup{Location: archiveDir, KeyFile: key}) {
		t.Errorf("the second time: %+v, %v", again, err)
	}
	if now := readFile(t, key); now != text {
		t.Errorf("the key has changed from %q to %q", text, now)
	}

	if r := (cli{}).run(t, "backup", "init", archiveDir, "--key", "other"); r.code != cmdenv.ExitPrecondition ||
		!strings.Contains(r.stderr, "a different key") {
		t.Errorf("with a new key: exit %d: %s", r.code, r.stderr)
	}
	if _, err := os.Stat("other"); !os.IsNotExist(err) {
		t.Errorf("an unused key file was left behind: %v", err)
	}
	cli{}.mustRun(t, "backup", "init", "second", "--key", "other")
	if r := (cli{}).run(t, "backup", "init", archiveDir, "--key", "other"); r.code != cmdenv.ExitPrecondition ||
		readFile(t, "other") == "" {
		t.Errorf("with the key of another archive: exit %d: %s", r.code, r.stderr)
	}
}

func TestBackupInitRejectsBadInput(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	if err := os.WriteFile("notes", []byte("buy milk\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"archive"}, cmdenv.ExitUsage, "--key is required"},
		{[]string{"--key", "key"}, cmdenv.ExitUsage, "LOCATION is missing"},
		{[]string{"ftp://host/archive", "--key", "key"}, cmdenv.ExitUsage, "must be a directory"},
		{
			[]string{"absent/archive", "--key", "key"}, cmdenv.ExitFailed,
			filepath.Join(dir, "absent") + " does not exist",
		},
		{[]string{"archive", "--key", "notes"}, cmdenv.ExitFailed, "the key file must start with"},
		{[]string{"notes", "--key", "key"}, cmdenv.ExitFailed, "notes"},
	} {
		if r := (cli{}).run(t, append([]string{"backup", "init"}, c.args...)...); r.code != c.code ||
			!strings.Contains(r.stderr, c.want) {
			t.Errorf("%q: exit %d: %s", c.args, r.code, r.stderr)
		}
	}
	if readFile(t, "notes") != "buy milk\n" {
		t.Error("a file that is not a key was overwritten")
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// TestRestoreInterrupted checks that a restore continues after Ctrl-C, and that a node's problem is
// printed only once.
func TestRestoreInterrupted(t *testing.T) {
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		s.cluster = memcluster.StartWith(t, configure, slices.Repeat([]string{"default"}, 3)...)
		c := cli{cluster: s.cluster}
		c.mustRun(t, "backup", "enable")
		time.Sleep(2 * time.Second)
		c.mustRun(t, "bucket", "create", "carts")
		c.mustRun(t, "set", "tea", "green", "-b", "carts")
		time.Sleep(10 * time.Second)
		s.cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if r, is := reply.(*pb.DescribeArchiveResponse); is {
				for _, restore := range r.GetRestores() {
					restore.Problem = "n2: the disk is slow"
				}
			}
			return nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(750*time.Millisecond, cancel) // between the second and the third poll
		r := cli{cluster: s.cluster, ctx: ctx}.run(t, "restore", "carts", "--at", "latest", "--to", "before", "--apply")
		if r.code != cmdenv.ExitFailed || !strings.Contains(r.stderr, "The restore continues") ||
			strings.Count(r.stderr, "Node n2: the disk is slow.") != 1 {
			t.Errorf("exit %d: %s", r.code, r.stderr)
		}
		if r := c.run(t, "get", "tea", "-b", "before"); r.code != cmdenv.ExitPrecondition ||
			!strings.Contains(r.stderr, "is being restored") {
			t.Errorf("before it is done: exit %d: %s%s", r.code, r.out, r.stderr)
		}
		if r := c.run(t, "bucket", "list"); !strings.Contains(r.stderr, "before is being restored") {
			t.Errorf("bucket list does not mention the restore: %s%s", r.out, r.stderr)
		}
		if r := c.run(t, "bucket", "show", "before"); r.code != 0 || !strings.Contains(r.stderr, "is being restored") {
			t.Errorf("bucket show during the restore: %+v", r)
		}
		time.Sleep(time.Minute)
		if got := c.mustRun(t, "get", "tea", "-b", "before"); got != "green" {
			t.Errorf("after it is done: %q", got)
		}
	})
}

func TestCancelRestoreReportsSuccess(t *testing.T) {
	withBackedUpCluster(t, func(t *testing.T, c backedUpCluster) {
		ctx, interrupt := context.WithCancel(t.Context())
		time.AfterFunc(100*time.Millisecond, interrupt)
		cli{cluster: c.cluster, ctx: ctx}.run(t, "restore", "default", "--at", "latest", "--to", "copy", "--apply")
		tasks := strings.Split(c.mustRun(t, "task", "list"), "\n")
		if len(tasks) < 2 || !strings.Contains(tasks[1], "running") {
			t.Fatalf("the restore is not running: %q", tasks)
		}
		id := strings.Fields(tasks[1])[0]
		for _, want := range []string{"The task was canceled.", "had already finished (state: cancelled)"} {
			if r := c.run(t, "task", "cancel", id); r.code != cmdenv.ExitOK || !strings.Contains(r.stderr, want) {
				t.Errorf("exit %d: %s; want %q", r.code, r.stderr, want)
			}
			time.Sleep(5 * time.Second) // fake time, for the change to reach every node
		}
	})
}
