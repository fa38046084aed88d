//go:build unix

package compat

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/proctest"
	"github.com/starling-db/starling/test/workload"
)

// The number of operations that each workload must complete at each stage of a test.
const (
	minOpsPerStage       = 400
	minLinearOpsPerStage = 100
)

// workloadSet holds the running workloads of one version.
type workloadSet struct{ nonLinearizable, linear *workloadProcess }

func startLoads(t *testing.T, c *proctest.Cluster, p binaries) workloadSet {
	t.Helper()
	return workloadSet{nonLinearizable: startLoad(t, c, p.load), linear: startLoad(t, c, p.linearLoad)}
}

// awaitProgress waits until every workload has made progress.
func (l workloadSet) awaitProgress(t *testing.T) {
	t.Helper()
	l.nonLinearizable.awaitMoreOps(t, minOpsPerStage)
	l.linear.awaitMoreOps(t, minLinearOpsPerStage)
}

// stopAndCheck stops the workloads and runs all checkers on their histories.
func (l workloadSet) stopAndCheck(t *testing.T) {
	t.Helper()
	l.linear.stopAndCheck(t, client.R(client.Quorum))
	l.nonLinearizable.stopAndCheck(t)
}

// stopAndCheck stops the workload, reads the final values with opts, and runs all checkers.
func (l *workloadProcess) stopAndCheck(t *testing.T, opts ...client.CallOption) {
	t.Helper()
	run := l.finish(t)
	cl := l.c.Client()
	if _, err := workload.WaitForHandoff(t.Context(), cl, proctest.WaitTimeout); err != nil {
		t.Fatal(err)
	}
	if err := workload.ReadFinalStates(t.Context(), cl, run, opts...); err != nil {
		t.Fatal(err)
	}
	for _, v := range check.All(run) {
		t.Error(v)
	}
	t.Log(history.Summarize(run))
}

// workloadProcess is a running workload process, built from test/compat/load or test/compat/linearload.
type workloadProcess struct {
	c           *proctest.Cluster
	cmd         *exec.Cmd
	stdin       io.Closer
	historyFile string
	// allowsRefusedRetries accepts a write that ends with coordinator.ErrRetryUnverifiable or ErrUnproven. Its
	// outcome is then unknown, and the checkers judge it as such.
	allowsRefusedRetries bool

	numSucceeded atomic.Int64  // operations that succeeded
	stdoutClosed chan struct{} // closed when stdout ends; failureLines may be read after that
	failureLines []string      // output lines that report failures
}

// startLoad starts a workload process against the cluster. It runs until finish is called.
func startLoad(t *testing.T, c *proctest.Cluster, binary string) *workloadProcess {
	t.Helper()
	var addrs []string
	for i := range c.Size() {
		addrs = append(addrs, c.Node(i).Client)
	}
	l := &workloadProcess{c: c, historyFile: filepath.Join(t.TempDir(), "history"), stdoutClosed: make(chan struct{})}
	l.cmd = exec.Command(binary, "-addrs", strings.Join(addrs, ","), "-history", l.historyFile)
	l.cmd.Stderr = t.Output()
	stdin, err := l.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := l.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := spawn.Start(l.cmd); err != nil {
		t.Fatal(err)
	}
	l.stdin = stdin
	go l.readStdout(stdout) // returns when the process exits
	t.Cleanup(func() {
		_ = l.cmd.Process.Kill() // fails only if the process has already exited
		<-l.stdoutClosed
		if t.Failed() {
			l.reportFailures(t.Logf)
		}
	})
	return l
}

func (l *workloadProcess) readStdout(stdout io.Reader) {
	defer close(l.stdoutClosed)
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if lines.Text() == "done" {
			l.numSucceeded.Add(1)
		} else {
			l.failureLines = append(l.failureLines, lines.Text())
		}
	}
}

// awaitMoreOps waits until the given number of additional operations have succeeded.
func (l *workloadProcess) awaitMoreOps(t *testing.T, more int64) {
	t.Helper()
	until := l.numSucceeded.Load() + more
	l.c.Within(proctest.WaitTimeout, "the workload makes progress", func() bool {
		select {
		case <-l.stdoutClosed:
			t.Fatal("the workload exited unexpectedly")
		default:
		}
		return l.numSucceeded.Load() >= until
	})
}

// reportFailures prints the workload's first failures through the given function. The process must have
// exited.
func (l *workloadProcess) reportFailures(logf func(format string, args ...any)) {
	const maxLines = 20
	for _, fault := range l.failureLines[:min(len(l.failureLines), maxLines)] {
		logf("the load: %s", fault)
	}
	if more := len(l.failureLines) - maxLines; more > 0 {
		logf("and %d more", more)
	}
}

// finish stops the workload and returns its history. It fails the test if an operation never
// succeeded, or had an error that a restart does not explain.
func (l *workloadProcess) finish(t *testing.T) *history.Run {
	t.Helper()
	if err := l.stdin.Close(); err != nil {
		t.Fatal(err)
	}
	<-l.stdoutClosed
	if err := l.cmd.Wait(); err != nil {
		t.Fatalf("the load: %v", err)
	}
	if l.allowsRefusedRetries {
		l.failureLines = slices.DeleteFunc(l.failureLines, func(line string) bool {
			return strings.HasPrefix(line, "gave up") &&
				(strings.Contains(line, coordinator.ErrRetryUnverifiable.Error()) || strings.Contains(line, coordinator.ErrUnproven.Error()))
		})
	}
	l.reportFailures(t.Errorf)
	file, err := os.Open(l.historyFile)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }() // the file is read-only
	run, err := history.ReadRun(file)
	if err != nil {
		t.Fatal(err)
	}
	return run
}
