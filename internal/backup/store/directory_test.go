package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

const testClusterFolder = "00112233445566778899aabbccddeeff"

func mustSucceed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// runEachOperation runs each operation once and returns the errors by operation.
func runEachOperation(ctx context.Context, s *Store) map[string]error {
	errs := map[string]error{
		"create": s.Create(ctx, "log/new", strings.NewReader("x"), 1), "delete": s.Delete(ctx, "log/1"),
		"replace": s.Replace(ctx, "log/new", strings.NewReader("x"), 1), "list": nil,
	}
	r, err := s.Read(ctx, markerName, 0, 1)
	if errs["read"] = err; err == nil {
		_ = r.Close()
	}
	for _, err := range s.List(ctx, "", "") {
		errs["list"] = err
	}
	return errs
}

func TestUnmountedDirectoryIsNotEmpty(t *testing.T) {
	root, disk := filepath.Join(t.TempDir(), "mount"), filepath.Join(t.TempDir(), "disk")
	mustSucceed(t, os.Mkdir(root, 0o755))
	mustCreate(t, mustOpen(t, root, Options{}), markerName, markerName)
	s := mustOpen(t, root, Options{})
	mustCreate(t, s, "log/1", "log/1")
	mustSucceed(t, os.Rename(root, disk))
	for _, state := range []string{"missing", "empty"} {
		for op, err := range runEachOperation(t.Context(), s) {
			if !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrNotFound) {
				t.Errorf("%s with the mount point %s: %v", op, state, err)
			}
		}
		mustSucceed(t, os.MkdirAll(root, 0o755))
	}
	mustSucceed(t, os.Remove(root), os.Rename(disk, root)) // Remove fails if anything was written there
	if got := listNames(t, s, "", ""); !slices.Equal(got, []string{markerName, "log/1"}) {
		t.Errorf("after mounting again: %q", got)
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestUnmountDuringWrite(t *testing.T) {
	root, disk := filepath.Join(t.TempDir(), "mount"), filepath.Join(t.TempDir(), "disk")
	mustSucceed(t, os.Mkdir(root, 0o755))
	s, source := mustOpen(t, root, Options{}), strings.NewReader("log/1")
	unmount := sync.OnceFunc(func() { mustSucceed(t, os.Rename(root, disk), os.Mkdir(root, 0o755)) })
	mustSucceed(t, s.Create(t.Context(), "log/1",
		readerFunc(func(p []byte) (int, error) { unmount(); return source.Read(p) }), 5))
	mustSucceed(t, os.Remove(root))
	if got := listNames(t, mustOpen(t, disk, Options{}), "", ""); !slices.Equal(got, []string{"log/1"}) {
		t.Errorf("on the disk: %q", got)
	}
}

func TestHungDirectory(t *testing.T) {
	root, release := t.TempDir(), make(chan struct{})
	var blocked atomic.Int32
	hung := func(timeout time.Duration) *Store {
		return (&dirBackend{root: root, timeout: timeout, openRoot: func(name string) (*os.Root, error) {
			blocked.Add(1)
			<-release
			return os.OpenRoot(name)
		}}).store()
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		for blocked.Load() == 0 {
			time.Sleep(time.Millisecond)
		}
		cancel()
	}()
	for op, err := range runEachOperation(ctx, hung(time.Hour)) {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("canceled %s: %v", op, err)
		}
	}
	for range maxHungFSCalls { // the bound also holds if the store is reopened
		for op, err := range runEachOperation(t.Context(), hung(time.Millisecond)) {
			if !errors.Is(err, ErrUnavailable) {
				t.Fatalf("%s: %v", op, err)
			}
		}
	}
	close(release)
	for deadline := time.Now().Add(time.Minute); hungFSCalls.add(root, 0) > 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("abandoned steps did not finish")
		}
	}
	if n := blocked.Load(); n != maxHungFSCalls {
		t.Errorf("%d calls were blocked, want %d", n, maxHungFSCalls)
	}
	if left, _ := os.ReadDir(filepath.Join(root, "log")); len(left) > 0 {
		t.Errorf("abandoned writes left %v", left)
	}
	mustCreate(t, mustOpen(t, root, Options{}), "log/1", "log/1")
}

func TestUnrelatedFilesAreIgnored(t *testing.T) {
	root, outside := t.TempDir(), t.TempDir()
	s := mustOpen(t, root, Options{})
	mustCreate(t, s, "log/1", "log/1")
	at := func(name string) string { return filepath.Join(root, name) }
	for _, name := range []string{".DS_Store", "log/._1", ".snapshot/daily/log/1", "log/.snapshot/1", "lost+found/#12"} {
		mustSucceed(t, os.MkdirAll(filepath.Dir(at(name)), 0o755), os.WriteFile(at(name), nil, 0o644))
	}
	mustSucceed(t, syscall.Mkfifo(at("log/fifo"), 0o644),
		os.Symlink("nowhere", at("log/dangling")), os.Symlink(".", at("loop")),
		os.Symlink(outside, at("outside")))
	if got := listNames(t, s, "", ""); !slices.Equal(got, []string{"log/1"}) {
		t.Errorf("listed %q", got)
	}
	if _, err := s.Read(t.Context(), "log/fifo", 0, 1); !errors.Is(err, ErrNotFound) {
		t.Errorf("reading a FIFO: %v", err)
	}
	for _, name := range []string{"log/fifo", "log/dangling", "loop/2", "outside/2", ".snapshot/2", "../2"} {
		if err := s.Create(t.Context(), name, strings.NewReader(""), 0); err == nil || errors.Is(err, ErrExists) {
			t.Errorf("creating %s, which would not be listed: %v", name, err)
		}
	}
}

func TestConcurrentCreateHasOneWinner(t *testing.T) {
	s, errs := mustOpen(t, t.TempDir(), Options{}), make([]error, 8)
	var writers sync.WaitGroup
	for i := range errs {
		writers.Go(func() { errs[i] = s.Create(t.Context(), "log/a/1", strings.NewReader(fmt.Sprint(i)), 1) })
	}
	writers.Wait()
	winner := mustRead(t, s, "log/a/1", 0, 10)
	for i, err := range errs {
		if won := fmt.Sprint(i) == winner; won && err != nil || !won && !errors.Is(err, ErrExists) {
			t.Errorf("writer %d, with content %q stored: %v", i, winner, err)
		}
	}
}

func TestModeIsInherited(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	for mode, fileMode := range map[fs.FileMode]fs.FileMode{0o700: 0o600, 0o755: 0o644, 0o770: 0o640} {
		root := t.TempDir()
		mustSucceed(t, os.Chmod(root, mode), os.Mkdir(filepath.Join(root, "old"), 0o700))
		mustCreate(t, mustOpen(t, root, Options{}), "old/new/1", "x")
		for name, want := range map[string]fs.FileMode{"old": mode, "old/new": mode, "old/new/1": fileMode} {
			info, err := os.Stat(filepath.Join(root, name))
			if mustSucceed(t, err); info.Mode().Perm() != want {
				t.Errorf("%s in a root with mode %v has mode %v, want %v", name, mode, info.Mode(), want)
			}
		}
	}
}

// TestSharedByUsers checks that users who share a group can write to and prune the same archive
// directory. It runs the test binary under a different user ID for each role.
func TestSharedByUsers(t *testing.T) {
	const group, variable = 54320, "STORE_TEST_ROLE"
	if role, root, ok := strings.Cut(os.Getenv(variable), ":"); ok {
		runSubprocessRole(t, role, mustOpen(t, root, Options{}))
		return
	}
	if os.Geteuid() != 0 {
		t.Skip("only the superuser can start processes as other users")
	}
	dir, err := os.MkdirTemp("", "starling-users-") // other users cannot enter t.TempDir
	mustSucceed(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	root, program := filepath.Join(dir, "archive"), filepath.Join(dir, "test")
	binary, err := os.ReadFile(os.Args[0])
	mustSucceed(t, err, os.Chmod(dir, 0o755), os.WriteFile(program, binary, 0o755),
		os.Chmod(program, 0o755), os.Mkdir(root, 0o700),
		os.Chmod(root, 0o770), os.Mkdir(root+"/lost+found", 0o700), os.Mkdir(root+"/other-team", 0o700))
	if err := os.Chown(root, 0, group); err != nil {
		t.Skipf("this user namespace has no other users: %v", err)
	}
	for i, role := range []string{"a", "b", "prune", "denied"} {
		if role == "denied" {
			mustSucceed(t, os.Chmod(filepath.Join(root, testClusterFolder, "log/b"), 0o700))
		}
		id := uint32(group + 1 + i)
		cmd := exec.CommandContext(t.Context(), program, "-test.run=^TestSharedByUsers$")
		cmd.Dir, cmd.Env = dir, []string{variable + "=" + role + ":" + root}
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: id, Gid: id, Groups: []uint32{group}}}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", role, err, out)
		}
	}
}

func runSubprocessRole(t *testing.T, role string, s *Store) {
	syscall.Umask(0o077) // as in the systemd unit
	object := func(node string) string { return testClusterFolder + "/log/" + node + "/1" }
	switch role {
	case "prune":
		if got := listNames(t, s, "", ""); !slices.Equal(got, []string{object("a"), object("b")}) {
			t.Fatalf("listed %q", got)
		}
		if got := mustRead(t, s, object("a"), 0, 100); got != object("a") {
			t.Errorf("read %q", got)
		}
		mustSucceed(t, s.Delete(t.Context(), object("a")))
	case "denied":
		var last error
		for _, last = range s.List(t.Context(), "", "") {
		}
		if !errors.Is(last, ErrDenied) || !strings.Contains(last.Error(), "log/b") {
			t.Errorf("listing with an unreadable directory of the archive: %v", last)
		}
	default:
		mustCreate(t, s, object(role), object(role))
	}
}
