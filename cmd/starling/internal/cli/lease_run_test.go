//go:build unix

package cli

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/clienttest"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/lease"
	"github.com/starling-db/starling/test/proctest"
)

// leaseProcess is a running "starling lease run" process, called the wrapper. The wrapper starts a
// guard process, which runs the command and kills it before the lease expires.
type leaseProcess struct {
	*exec.Cmd
	fifoPath   string // a FIFO that only the command and its children write to
	fifo       *os.File
	stderrText strings.Builder
}

// isRunning reports whether the command or any of its children is still running.
func (l *leaseProcess) isRunning(t *testing.T) bool {
	t.Helper()
	raw, err := l.fifo.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var failed error
	if err := raw.Read(func(fd uintptr) bool {
		_, failed = syscall.Read(int(fd), make([]byte, 1))
		return true
	}); err != nil {
		t.Fatal(err)
	}
	return errors.Is(failed, syscall.EAGAIN)
}

// waitForCommand waits until the command and its children have exited.
func (l *leaseProcess) waitForCommand(t *testing.T) {
	t.Helper()
	if _, err := io.Copy(io.Discard, l.fifo); err != nil {
		t.Error(err)
	}
}

// startLeaseRun starts "lease run" with a shell script as its command.
func startLeaseRun(t *testing.T, cluster *clienttest.Cluster, script string, flags ...string) *leaseProcess {
	t.Helper()
	binary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	l := &leaseProcess{fifoPath: filepath.Join(t.TempDir(), "out")}
	l.Cmd = exec.Command(binary,
		slices.Concat([]string{"lease", "run"}, flags, []string{"--", "sh", "-c", `exec >"$OUT"; ` + script})...)
	l.Env, l.Stderr = append(os.Environ(),
		"STARLING_ADDR="+strings.Join(cluster.Addrs(), ","), "OUT="+l.fifoPath), &l.stderrText
	if err := errors.Join(syscall.Mkfifo(l.fifoPath, 0o600), l.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Process.Kill() }) // it has ended, unless the test has failed
	return l
}

// readFirstLine returns the first and only line that the command writes to the FIFO.
func (l *leaseProcess) readFirstLine(t *testing.T) string {
	t.Helper()
	giveUp := time.AfterFunc(time.Minute, func() {
		if w, err := os.OpenFile(l.fifoPath, os.O_WRONLY|syscall.O_NONBLOCK, 0); err == nil {
			_ = w.Close() // the reader gets EOF
		}
	})
	defer giveUp.Stop()
	var err error
	if l.fifo, err = os.Open(l.fifoPath); err != nil { // blocks until the command opens the FIFO
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.fifo.Close() }) // opened read-only
	line, err := bufio.NewReader(l.fifo).ReadString('\n')
	if err != nil {
		t.Fatalf("the command did not start: %v, %v: %s", err, l.Wait(), &l.stderrText)
	}
	return strings.TrimSpace(line)
}

// ignoreSIGTERMScript is a script that ignores SIGTERM, as does its child. It prints the PID of its
// parent, the guard process.
const ignoreSIGTERMScript = `trap "" TERM; sleep 1000 & echo $PPID; while :; do sleep 1; done`

func startLeaseCluster(t *testing.T) (*clienttest.Cluster, *client.Client) {
	t.Helper()
	markLongAndParallel(t)
	cluster := clienttest.Start(t, clienttest.Options{Nodes: 1})
	return cluster, cluster.Client()
}

func TestLeaseRun(t *testing.T) {
	cluster, c := startLeaseCluster(t)
	// The command exits on its own and leaves a child running.
	l := startLeaseRun(t, cluster, `echo $STARLING_LEASE_TOKEN; sleep 1000 & read line; exit 3`, "job")
	token := l.readFirstLine(t)
	if err := l.Wait(); l.ProcessState.ExitCode() != 3 {
		t.Errorf("lease run exited with %v, want the command's exit code 3: %s", err, &l.stderrText)
	}
	l.waitForCommand(t)
	if i, err := lease.Get(t.Context(), c, "job"); err != nil || i != nil {
		t.Errorf("after the command the lease is held by %+v, %v", i, err)
	}
	// Signals are forwarded to the command.
	l = startLeaseRun(t, cluster, `trap "exit 4" USR1; echo $STARLING_LEASE_TOKEN; while :; do sleep 0.1; done`, "job")
	if next := l.readFirstLine(t); len(next) != 16 || next <= token {
		t.Errorf("token %q came after %q", next, token)
	}
	other := startLeaseRun(t, cluster, "true", "job")
	if err := other.Wait(); other.ProcessState.ExitCode() != cmdenv.ExitPrecondition ||
		!strings.Contains(other.stderrText.String(), "is held by") {
		t.Errorf("while another client holds the lease: %v: %s", err, &other.stderrText)
	}
	if err := l.Process.Signal(syscall.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	if err := l.Wait(); l.ProcessState.ExitCode() != 4 {
		t.Errorf("after a signal: %v: %s", err, &l.stderrText)
	}
}

// Even if "lease run" or its guard process is stopped or killed, the command and its children must
// exit before another client can acquire the lease.
func TestLeaseRunEndsItsCommand(t *testing.T) {
	cluster, c := startLeaseCluster(t)
	for _, fault := range []struct {
		name  string
		cause func(l *leaseProcess, guard int) error
		code  int // the wrapper's exit code, or -1 if it is killed
	}{
		{
			"stopped", func(l *leaseProcess, _ int) error { return l.Process.Signal(syscall.SIGSTOP) },
			cmdenv.ExitPrecondition,
		},
		{"killed", func(l *leaseProcess, _ int) error { return l.Process.Kill() }, -1},
		{
			"guard killed", func(_ *leaseProcess, guard int) error { return syscall.Kill(guard, syscall.SIGKILL) },
			cmdenv.ExitFailed,
		},
		{"lease released by others", func(*leaseProcess, int) error {
			i, err := lease.Get(t.Context(), c, "job")
			if err != nil {
				return err
			}
			return lease.Release(t.Context(), c, "job", i.Token)
		}, cmdenv.ExitPrecondition},
	} {
		t.Run(fault.name, func(t *testing.T) {
			l := startLeaseRun(t, cluster, ignoreSIGTERMScript, "job", "--ttl", "2s")
			guard, err := strconv.Atoi(l.readFirstLine(t))
			if err != nil {
				t.Fatal(err)
			}
			if err := fault.cause(l, guard); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if fault.name != "lease released by others" { // such a release allows two holders
				held, err := lease.Acquire(ctx, c, "job")
				if err != nil {
					t.Fatal(err)
				}
				if l.isRunning(t) {
					t.Error("the lease has a new holder, but the command is still running")
				}
				if err := held.Release(); err != nil {
					t.Error(err)
				}
			}
			l.waitForCommand(t)
			_ = l.Process.Signal(syscall.SIGCONT) // resume the wrapper if it was stopped
			if err := l.Wait(); l.ProcessState.ExitCode() != fault.code {
				t.Errorf("exit code %d, %v: %s", l.ProcessState.ExitCode(), err, &l.stderrText)
			}
		})
	}
}

// When the cluster becomes unreachable, the command receives SIGTERM and then SIGKILL.
func TestLeaseRunWithoutCluster(t *testing.T) {
	cluster, _ := startLeaseCluster(t)
	handlesSIGTERM := startLeaseRun(t, cluster, `trap "echo asked >&2; exit 0" TERM; echo; while :; do sleep 0.1; done`,
		"a", "--ttl", "10s")
	ignoresSIGTERM := startLeaseRun(t, cluster, ignoreSIGTERMScript, "b", "--ttl", "10s")
	// The guard is the helper process that kills the command before the lease expires. In this
	// third case, the test suspends the guard with SIGSTOP.
	guardStopped := startLeaseRun(t, cluster, ignoreSIGTERMScript, "c", "--ttl", "10s")
	handlesSIGTERM.readFirstLine(t)
	ignoresSIGTERM.readFirstLine(t)
	guard, err := strconv.Atoi(guardStopped.readFirstLine(t))
	if err := errors.Join(err, syscall.Kill(guard, syscall.SIGSTOP)); err != nil {
		t.Fatal(err)
	}
	cluster.Kill(0)
	for _, l := range []*leaseProcess{handlesSIGTERM, ignoresSIGTERM, guardStopped} {
		l.waitForCommand(t)
		if err := l.Wait(); l.ProcessState.ExitCode() != cmdenv.ExitPrecondition {
			t.Errorf("%v: %s", err, &l.stderrText)
		}
	}
	if !strings.Contains(handlesSIGTERM.stderrText.String(), "asked") {
		t.Errorf("the command did not receive SIGTERM: %s", &handlesSIGTERM.stderrText)
	}
}
