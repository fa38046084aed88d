//go:build unix

package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// tourRun is a tour in a process of its own, as a user runs it.
type tourRun struct {
	*spawn.Process
	t testing.TB
	// tempDir is the parent of the tour's temporary directory.
	tempDir string
}

// tourBinary builds the binary, for a test that starts a tour with it.
func tourBinary(t testing.TB) string {
	t.Helper()
	binary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	return binary
}

// longTourTest marks a tour test as long.
func longTourTest(t *testing.T) {
	t.Helper()
	long.Test(t)
}

func startTour(t testing.TB, args ...string) *tourRun {
	t.Helper()
	binary := tourBinary(t)
	g := &tourRun{t: t, tempDir: t.TempDir()}
	g.Process = &spawn.Process{
		Name: "tour", Binary: binary, Args: append([]string{"tour"}, args...),
		Env: append(spawn.ServerEnviron(), "TMPDIR="+g.tempDir), LogFile: filepath.Join(t.TempDir(), "log"),
	}
	if err := g.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		g.Kill()
		if t.Failed() {
			t.Logf("tour output:\n%s", g.ReadLog())
		}
	})
	return g
}

// awaitOutput waits until the tour's output matches a regular expression, and returns the
// submatches.
func (g *tourRun) awaitOutput(pattern string) []string {
	g.t.Helper()
	expression := regexp.MustCompile(pattern)
	for start := time.Now(); time.Since(start) < proctest.WaitTimeout; time.Sleep(10 * time.Millisecond) {
		ended := !g.Running()
		if found := expression.FindStringSubmatch(g.ReadLog()); found != nil {
			return found
		}
		if ended {
			break
		}
	}
	g.t.Fatalf("the tour did not print %q", pattern)
	return nil
}

// wantExitCode waits for the end of the tour, and checks its exit code.
func (g *tourRun) wantExitCode(want int) {
	g.t.Helper()
	if code, err := g.Wait(2 * proctest.WaitTimeout); err != nil || code != want {
		g.t.Fatalf("exit code %d, %v; want %d", code, err, want)
	}
}

var nodeRowPattern = regexp.MustCompile(`(?m)^(n\d) +(\d+)  127\.0\.0\.1:\d+ +http:`)

// serverPIDs returns the process IDs of the servers by name, as printed by the tour.
func (g *tourRun) serverPIDs() map[string]int {
	g.t.Helper()
	ids := map[string]int{}
	for _, row := range nodeRowPattern.FindAllStringSubmatch(g.ReadLog(), -1) {
		pid, err := strconv.Atoi(row[2])
		if err != nil {
			g.t.Fatal(err)
		}
		ids[row[1]] = pid
	}
	if len(ids) != 5 {
		g.t.Fatalf("found %d processes", len(ids))
	}
	return ids
}

// isProcessRunning reports whether a process is running. A zombie is not.
func isProcessRunning(pid int) bool {
	if errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
		return false
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err != nil || !strings.Contains(string(stat), ") Z ")
}

// checkCleanedUp fails the test if a server still runs after a while, or a directory has anything
// in it.
func (g *tourRun) checkCleanedUp(ids map[string]int, dirs ...string) {
	g.t.Helper()
	for name, pid := range ids {
		for start := time.Now(); isProcessRunning(pid); time.Sleep(10 * time.Millisecond) {
			if time.Since(start) > proctest.WaitTimeout {
				g.t.Errorf("server %s, process %d, still runs", name, pid)
				break
			}
		}
	}
	for _, dir := range dirs {
		if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
			g.t.Errorf("left in %s: %v, %v", dir, entries, err)
		}
	}
}

// TestTour runs the whole tour, which must pass all of its checks and clean up.
func TestTour(t *testing.T) {
	long.Test(t)
	g := startTour(t)
	g.wantExitCode(cmdenv.ExitOK)
	if n := strings.Count(g.ReadLog(), "\nverified: "); n != 9 {
		t.Errorf("%d verified steps, want 9", n)
	}
	if strings.Contains(g.ReadLog(), "\x1b") {
		t.Error("the output is colored although it is not a terminal")
	}
	g.awaitOutput(`All 9 steps passed`)
	g.checkCleanedUp(g.serverPIDs(), g.tempDir)
}

// If another client writes to the tour's item, the tour must fail and name the failed step.
func TestTourFailedCheck(t *testing.T) {
	longTourTest(t)
	g := startTour(t, "--pause", "1s")
	addr := g.awaitOutput(`\$ starling set greeting hello .*--addr (\S+)`)[1]
	ctx, cancel := context.WithTimeout(t.Context(), proctest.WaitTimeout)
	defer cancel()
	g.awaitOutput(`(?m)^3\. `)
	c, err := client.Open(ctx, []string{addr})
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.Put(ctx, "default", client.NewKey("greeting", ""), []byte("a stranger's"))
	if err := errors.Join(err, c.Close()); err != nil {
		t.Fatal(err)
	}
	g.wantExitCode(cmdenv.ExitCheckFailed)
	g.awaitOutput(`(?m)^starling: tour: step \d \(.*\) failed: the item h.*`)
	g.checkCleanedUp(g.serverPIDs(), g.tempDir)
}

// A server that exits unexpectedly ends the tour at once.
func TestTourFailsWhenServerExits(t *testing.T) {
	longTourTest(t)
	dir := t.TempDir()
	g := startTour(t, "--pause", "10m", "--keep", "--dir", dir)
	g.awaitOutput(`(?m)^verified: `)
	ids := g.serverPIDs()
	if err := syscall.Kill(ids["n4"], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	g.wantExitCode(cmdenv.ExitCheckFailed)
	g.awaitOutput(`(?m)^starling: tour: step \d \(.*\) failed: server n4 exited unexpectedly`)
	g.checkCleanedUp(ids, g.tempDir)
	for name := range ids {
		for _, path := range []string{name, name + ".log"} {
			if _, err := os.Stat(filepath.Join(dir, path)); err != nil {
				t.Errorf("--keep: %v", err)
			}
		}
	}
}

// An interrupted tour leaves no process or temporary directory. An existing directory remains,
// empty.
func TestTourInterrupted(t *testing.T) {
	longTourTest(t)
	dir := t.TempDir()
	g := startTour(t, "--pause", "10m", "--dir", dir)
	g.awaitOutput(`Any node accepts any request`)
	ids := g.serverPIDs()
	if err := g.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	g.wantExitCode(cmdenv.ExitFailed)
	g.awaitOutput(`(?m)^starling: tour interrupted in step \d`)
	g.checkCleanedUp(ids, g.tempDir, dir)
}

// The tour must stop and clean up when the reader of its output, such as a pager, exits.
func TestTourInAPipe(t *testing.T) {
	longTourTest(t)
	g := &tourRun{t: t, tempDir: t.TempDir()}
	cmd := exec.Command(tourBinary(t), "tour")
	cmd.Env = append(spawn.ServerEnviron(), "TMPDIR="+g.tempDir)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := spawn.Start(cmd); err != nil {
		t.Fatal(err)
	}
	_, readErr := io.ReadFull(out, make([]byte, 100))
	closeErr := out.Close()
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != cmdenv.ExitFailed ||
		!strings.Contains(errs.String(), "interrupted") {
		t.Errorf("%v, %v, %v: %s", readErr, closeErr, err, &errs)
	}
	g.checkCleanedUp(nil, g.tempDir)
}

// A killed tour cannot clean up, but its servers exit with it.
func TestTourKilled(t *testing.T) {
	longTourTest(t)
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		t.Skip("only Linux kills a process with its parent")
	}
	g := startTour(t, "--pause", "10m")
	g.awaitOutput(`Any node accepts any request`)
	ids := g.serverPIDs()
	g.Kill()
	g.checkCleanedUp(ids)
}

func TestTourRejectsBadArguments(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "precious")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		args       []string
		code       int
		wantStderr string
	}{
		{[]string{"tour", "--dir", dir}, cmdenv.ExitUsage, "not empty"},
		{[]string{"tour", "--dir", filepath.Join(file, "below")}, cmdenv.ExitFailed, "--dir"},
		{[]string{"tour", "--dir", file}, cmdenv.ExitFailed, "precious"},
		{[]string{"tour", "--pause", "-1s"}, cmdenv.ExitUsage, "negative"},
		{[]string{"tour", "extra"}, cmdenv.ExitUsage, "extra"},
	} {
		if r := (cli{}).run(t, test.args...); r.code != test.code || !strings.Contains(r.stderr, test.wantStderr) {
			t.Errorf("%v: exit %d: %s", test.args, r.code, r.stderr)
		}
	}
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
}
