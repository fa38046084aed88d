//go:build unix

package s3server

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/proctest"
)

// runStarling runs a starling command. The error includes the output.
func (s *server) runStarling(args ...string) (string, error) {
	binary, err := proctest.Binary()
	must(s.t, err)
	cmd := exec.CommandContext(s.t.Context(), binary, args...)
	cmd.Env = append(spawn.ServerEnviron(), "AWS_EC2_METADATA_DISABLED=true")
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("starling %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// runBackupCommand runs a backup command with the maintenance credentials.
func (s *server) runBackupCommand(command string, args ...string) (string, error) {
	return s.runStarling(slices.Concat([]string{"backup", command, s.location(),
		"--key", s.path("key"), "--credentials", s.path(maintenanceUser)}, args)...)
}

// startNode starts a new one-node cluster, and returns a function that runs commands against it.
func (s *server) startNode() (*proctest.Cluster, func(...string) (string, error)) {
	c := proctest.New(s.t, proctest.Options{Nodes: 1, Env: []string{"AWS_EC2_METADATA_DISABLED=true"}, Args: []string{
		"--archive", s.location(), "--archive-key", s.path("key"),
		"--archive-credentials", s.path(nodeUser), "--archive-lock", "24h",
	}})
	return c, func(args ...string) (string, error) {
		return s.runStarling(append(args, "--addr", c.Node(0).Client)...)
	}
}

func errOf(_ string, err error) error { return err }

// TestRestoreFromOlderVersions backs up a node, and then overwrites or deletes every object in the
// archive. A new cluster must still restore the data from the older S3 object versions.
func TestRestoreFromOlderVersions(t *testing.T) {
	s := start(t)
	if out, err := s.runBackupCommand("init"); err != nil || strings.Contains(out, "If-None-Match") {
		t.Fatalf("init: %v\n%s", err, out)
	}
	first, run := s.startNode()
	eventually(t, func() error { return errOf(run("backup", "enable")) })
	must(t, errOf(run("bucket", "create", "carts")))
	eventually(t, func() error { // the default bucket is older than the log, so it needs a full backup
		must(t, errOf(run("set", "tick", "x")))
		return errOf(run("restore", "default", "--at", "latest", "--to", "plan"))
	})
	for i := range 5 {
		must(t, errOf(run("set", fmt.Sprint("item", i), fmt.Sprint("value", i), "-b", "carts")))
	}
	at := time.Now().Add(time.Second).UTC().Format(time.RFC3339)
	eventually(t, func() error {
		must(t, errOf(run("set", "tick", "x"))) // an idle cluster updates the archive only once a minute
		return errOf(run("restore", "carts", "--at", at, "--to", "plan"))
	})
	first.Terminate(proctest.WaitTimeout, 0)
	must(t, errOf(s.runBackupCommand("verify", "--data", "100%")))
	checkLockExtension(t, s, at)

	archiveStore := s.openStore(maintenanceUser, 0)
	names := list(t, archiveStore, "", "")
	_, run = s.startNode()
	for to, destroy := range []func(string) error{
		func(name string) error { return replace(t, archiveStore, name, "garbage") },
		func(name string) error { return archiveStore.Delete(t.Context(), name) },
	} {
		for _, name := range names {
			must(t, destroy(name))
		}
		if out, err := s.runBackupCommand("verify"); err == nil || !strings.Contains(out, "an older version is used") {
			t.Errorf("verify: %v\n%s", err, out)
		}
		to := fmt.Sprint("restored", to)
		must(t, errOf(run("restore", "carts", "--at", at, "--to", to, "--apply")))
		for i := range 5 {
			if got, err := run("get", fmt.Sprint("item", i), "-b", to); err != nil || got != fmt.Sprint("value", i) {
				t.Errorf("item %d in %s: %q, %v", i, to, got, err)
			}
		}
		second := t.TempDir()
		must(t, errOf(s.runBackupCommand("copy", second)),
			errOf(s.runStarling("backup", "verify", second, "--key", s.path("key"), "--data", "100%")))
	}
}

func checkLockExtension(t *testing.T, s *server, at string) {
	t.Helper()
	must(t, errOf(s.runBackupCommand("keep", "--daily", "3")), errOf(s.runBackupCommand("keep", "--daily", "5")))
	for i, command := range [][]string{{"keep", at, "--name", "release", "--lock", "2d"}, {"prune", "--apply", "--lock", "3d"}} {
		must(t, errOf(s.runBackupCommand(command[0], command[1:]...)))
		for _, name := range withoutPackedLogs(list(t, s.openStore(maintenanceUser, 0), "", "")) {
			if strings.HasPrefix(name, "probe-") {
				continue // the node may not delete it, but nothing needs it
			}
			if left, want := s.remainingLockTime(name), time.Duration(2+i)*24*time.Hour; left.Round(time.Hour) != want {
				t.Errorf("after %s, %s is locked for %v, want %v", command[0], name, left, want)
			}
		}
	}
}

// withoutPackedLogs omits the log objects that the node has merged into a pack, as it does in a slow run.
// No restore needs them, so their locks are not extended.
func withoutPackedLogs(paths []string) (needed []string) {
	names := make([]archive.Name, len(paths))
	for i, path := range paths {
		_, inCluster, _ := strings.Cut(path, "/")
		names[i], _ = archive.ParseName(inCluster) // other objects are in no pack
	}
	for i, packed := range archive.ContainedInPacks(names) {
		if !packed {
			needed = append(needed, paths[i])
		}
	}
	return needed
}
