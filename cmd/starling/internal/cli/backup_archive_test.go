package cli

import (
	"crypto/rand"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// newArchive creates an archive in a directory, and also returns its key file.
func newArchive(t *testing.T) (dir, key string) {
	t.Helper()
	dir, key = t.TempDir(), filepath.Join(t.TempDir(), "key")
	k, err := archive.NewKey(rand.Reader)
	if err == nil {
		err = os.WriteFile(key, []byte(k.Text()), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	dest, err := store.Open(dir, store.Options{})
	if err == nil {
		_, err = backup.Init(t.Context(), dest, k, rand.Reader)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir, key
}

// populatedArchive returns an archive with some items and a full backup, and a restorable time.
func populatedArchive(t *testing.T) (dir, key string, at time.Time) {
	t.Helper()
	dir, key = newArchive(t)
	cluster := testcluster.New(t,
		testcluster.Options{Nodes: 3, IgnoreUnrelatedGoroutines: true, Configure: func(_ int, c *config.Config) {
			c.Archive, c.ArchiveKey, c.ArchiveInterval = dir, key, 200*time.Millisecond
			c.RequestTimeout, c.RepairInterval = 2*time.Second, 10*time.Second // a full backup requires low watermarks
		}})
	if _, err := cluster.Admin(0).SetArchiving(t.Context(), &pb.SetArchivingRequest{On: true}); err != nil {
		t.Fatal(err)
	}
	cmd := cli{environ: []string{"STARLING_ADDR=" + cluster.ClientAddr(0)}}
	for _, k := range []string{"a", "b", "c"} {
		cmd.mustRun(t, "set", k, k)
	}
	if _, err := cluster.Admin(0).StartFullBackup(t.Context(), &pb.StartFullBackupRequest{}); err != nil {
		t.Fatal(err)
	}
	cluster.EventuallyWithin(2*time.Minute, "every partition has a full backup", func() bool {
		resp, err := cluster.Admin(0).DescribeArchive(t.Context(), &pb.DescribeArchiveRequest{})
		return err == nil && resp.GetFullBackup().GetDone()
	})
	at = time.Now().Truncate(time.Second).Add(2 * time.Second) // the full backup ends before this time
	cluster.EventuallyWithin(time.Minute, "that second begins", func() bool { return time.Now().After(at) })
	cmd.mustRun(t, "set", "d", "d")
	cluster.EventuallyWithin(time.Minute, "all changes are archived", func() bool {
		resp, err := cluster.Admin(0).DescribeArchive(t.Context(), &pb.DescribeArchiveRequest{})
		return err == nil && resp.GetUntilMs() > at.UnixMilli()
	})
	for i := range cluster.Size() {
		cluster.Stop(i)
	}
	return dir, key, at
}

// TestArchiveCommands runs the maintenance commands on the archive of a real cluster.
func TestArchiveCommands(t *testing.T) {
	markLongAndParallel(t)
	dir, key, at := populatedArchive(t)
	out := cli{}.mustRun(t, "backup", "verify", dir, "--key", key, "--data", "100%")
	if lines := strings.Split(strings.TrimSpace(out), "\n"); len(lines) != 2 || !strings.Contains(lines[1], "Z  20") {
		t.Errorf("verify printed\n%s", out)
	}
	out = cli{}.mustRun(t, "backup", "keep", dir, at.Format(time.RFC3339), "--name", "before",
		"--daily", "30", "--key", key)
	if !strings.Contains(out, at.UTC().Format(time.RFC3339)) || !strings.Contains(out, "30 days") {
		t.Errorf("keep printed\n%s", out)
	}
	for _, args := range []string{"", "--apply"} {
		r := cli{}.run(t, append([]string{"backup", "prune", dir, "--key", key}, strings.Fields(args)...)...)
		if r.code != cmdenv.ExitOK || r.out != "" || !strings.Contains(r.stderr, "nothing to prune") {
			t.Errorf("prune: exit %d\n%s\n%s", r.code, r.out, r.stderr)
		}
	}
	dest, credentials := fakeS3(t)
	out = cli{}.mustRun(t, "backup", "copy", dir, dest, "--key", key, "--to-credentials", credentials)
	if again := (cli{}).mustRun(t, "backup", "copy", dir, dest, "--key", key,
		"--to-credentials", credentials); !strings.Contains(again, "  0  ") ||
		strings.Contains(out, "  0  ") {
		t.Errorf("copy printed\n%s\nand then\n%s", out, again)
	}
	if was, is := verifySummary(t, dir, "--key", key),
		verifySummary(t, dest, "--key", key, "--credentials", credentials); was != is {
		t.Errorf("restorable range: source %s, copy %s", was, is)
	}
	removeSecondLogObject(t, dir)
	if r := (cli{}).run(t, "backup", "verify", dir, "--key", key); r.code != cmdenv.ExitCheckFailed ||
		!strings.Contains(r.out, "log segment 2 is missing") {
		t.Errorf("verify with a missing object: exit %d\n%s\n%s", r.code, r.out, r.stderr)
	}
}

// verifySummary returns the output of verify for the only cluster in an archive: its name, ID and
// restorable range.
func verifySummary(t *testing.T, args ...string) string {
	t.Helper()
	lines := strings.Split(cli{}.mustRun(t, append([]string{"backup", "verify"}, args...)...), "\n")
	return strings.Join(strings.Fields(lines[1])[:4], " ")
}

// removeSecondLogObject removes all packs, and the second log segment of a process that has written at least
// three.
func removeSecondLogObject(t *testing.T, dir string) {
	t.Helper()
	find := func(pattern ...string) []string {
		found, err := filepath.Glob(filepath.Join(pattern...))
		if err != nil {
			t.Fatal(err)
		}
		return found
	}
	for _, pack := range find(dir, "*", "log", "*", "*", "*+*") {
		if err := os.Remove(pack); err != nil {
			t.Fatal(err)
		}
	}
	third := find(dir, "*", "log", "*", "*", "0000000003-*")
	if len(third) == 0 {
		t.Fatal("no process has written three objects")
	}
	for _, second := range find(filepath.Dir(third[0]), "0000000002-*") {
		if err := os.Remove(second); err != nil {
			t.Fatal(err)
		}
	}
}

// fakeS3 starts an empty S3 store, and returns its address and its credentials file.
func fakeS3(t *testing.T) (dest, credentials string) {
	t.Helper()
	backend := s3mem.New()
	if err := backend.CreateBucket("vault"); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(gofakes3.New(backend).Server())
	t.Cleanup(server.Close)
	credentials = filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(credentials, []byte("[default]\naws_access_key_id = key\naws_secret_access_key = secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return "s3://vault/second?region=us-east-1&endpoint=" + server.URL, credentials
}
