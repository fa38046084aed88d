package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/starling-db/starling/client/clienttest"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/lease"
	"github.com/starling-db/starling/test/proctest"
)

// hangTimeout is a generous deadline that makes a hung test fail.
const hangTimeout = time.Minute

// shellSession is a shell script that runs in its own Unix session. In the script, $RUN expands to
// "starling lease run" with a lease that is named after the test and does not expire during it.
type shellSession struct {
	*exec.Cmd
	t      *testing.T
	input  *os.File
	output *bufio.Reader
}

func newShellSession(t *testing.T, cluster *clienttest.Cluster, script string) *shellSession {
	t.Helper()
	binary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGHUP} {
		if signal.Ignored(sig) { // ignored in background jobs; the script must not inherit that
			signal.Notify(make(chan os.Signal, 1), sig)
		}
	}
	s := &shellSession{Cmd: exec.Command("sh", "-c", script), t: t}
	s.Dir, s.SysProcAttr = t.TempDir(), &syscall.SysProcAttr{Setsid: true}
	s.Env = append(os.Environ(), "STARLING_ADDR="+strings.Join(cluster.Addrs(), ","),
		"RUN="+binary+" lease run "+t.Name()+" --ttl 5m")
	return s
}

// start starts the script with its stdin, stdout and stderr connected to the second file. The test
// reads and writes the first file, which is the other end.
func (s *shellSession) start(testEnd, scriptEnd *os.File) *shellSession {
	s.t.Helper()
	s.Stdin, s.Stdout, s.Stderr, s.input, s.output = scriptEnd, scriptEnd, scriptEnd, testEnd, bufio.NewReader(testEnd)
	if err := errors.Join(s.Start(), scriptEnd.Close(), testEnd.SetDeadline(time.Now().Add(hangTimeout))); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { // the script has ended, unless the test has failed
		_, _ = testEnd.Close(), s.Process.Kill()
		_ = s.Wait()
	})
	return s
}

func (s *shellSession) startOnSocket() *shellSession {
	s.t.Helper()
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err := errors.Join(err, unix.SetNonblock(ends[0], true)); err != nil {
		s.t.Fatal(err)
	}
	return s.start(os.NewFile(uintptr(ends[0]), "ours"), os.NewFile(uintptr(ends[1]), "theirs"))
}

func (s *shellSession) startOnTerminal() *shellSession {
	s.t.Helper()
	master, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		s.t.Skip("no pseudo-terminals:", err)
	}
	number, err := unix.IoctlGetUint32(master, unix.TIOCGPTN)
	if err := errors.Join(err, unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 0)); err != nil {
		s.t.Fatal(err)
	}
	slave, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		s.t.Fatal(err)
	}
	s.SysProcAttr.Setctty = true
	return s.start(os.NewFile(uintptr(master), "terminal"), slave)
}

// expect waits for a line that starts with "=", checks that it continues with want, and returns the
// rest. It skips other lines, such as the terminal's echo and the shell's job notices.
func (s *shellSession) expect(want string) string {
	s.t.Helper()
	for {
		line, err := s.output.ReadString('\n')
		if err != nil {
			s.t.Fatalf("waiting for %q: %v", want, err)
		}
		line = strings.TrimSpace(strings.NewReplacer("^C", "", "^Z", "").Replace(line))
		if !strings.HasPrefix(line, "=") {
			s.t.Log(line)
		} else if rest, ok := strings.CutPrefix(line[1:], want); ok {
			return rest
		} else {
			s.t.Fatalf("got %q, want %q", line[1:], want)
		}
	}
}

// runDialog takes pairs of an expected output line and the input to send after it. An empty input
// sends nothing.
func (s *shellSession) runDialog(dialog ...string) {
	s.t.Helper()
	for step := range slices.Chunk(dialog, 2) {
		s.expect(step[0])
		if len(step) == 1 || step[1] == "" {
			continue
		}
		if _, err := io.WriteString(s.input, step[1]); err != nil {
			s.t.Fatal(err)
		}
	}
}

// kill signals a process or group that the script has started.
func (s *shellSession) kill(target int, sig syscall.Signal) {
	s.t.Helper()
	if err := syscall.Kill(target, sig); err != nil {
		s.t.Fatal(err)
	}
}

func TestLeaseRunOnATerminal(t *testing.T) {
	cluster, _ := startLeaseCluster(t)
	const prompt = `sh -c 'echo =ask; read a; read b </dev/tty; echo "=got $a $b"'`
	// This command echoes each line that it reads, which shows the test when the command controls
	// the terminal.
	const echo = `sh -c 'echo =ask; while read a && [ "$a" != end ]; do echo "=got $a"; done'`
	const status, ctrlC, ctrlZ = `; echo "=status $?"`, "\x03", "\x1a"
	answer := []string{"ask", "a\nb\n", "got a b", ""}
	suspendAndResume := []string{"ask", "a\n", "got a", ctrlZ, "status 148", "b\n", "got b", "end\n", "status 0"}
	for name, test := range map[string]struct {
		script string
		dialog []string
	}{
		"session leader": {`exec $RUN -- ` + prompt, answer},
		"script": {
			`$RUN -- ` + prompt + `; read c; echo =$c`, []string{"ask", "a\nb\nc\n", "got a b", "", "c"},
		},
		"job":           {`set -m; $RUN -- ` + prompt + status, append(answer, "status 0")},
		"under timeout": {`set -m; $RUN -- timeout 300 ` + prompt + status, append(answer, "status 0")},
		"pager": {
			`set -m; $RUN -- yes | { read y; ` + prompt + ` <&2; }` + status, append(answer, "status 0"),
		},
		"background read": {`set -m; $RUN -- ` + prompt + ` & wait; fg` + status, append(answer, "status 0")},
		"interrupt reaches the script": {
			`trap 'echo =trapped' INT; $RUN -- ` + echo + status, []string{"ask", ctrlC, "trapped", "", "status 130"},
		},
		"interrupt aborts a script": {
			`set -m; trap : INT; bash -c 'RUN=$1; shift; $RUN -- "$@"; echo =continued' - "$RUN" ` + echo + status,
			[]string{"ask", ctrlC, "status 130"},
		},
		"interrupt under timeout": {
			`set -m; trap : INT; $RUN -- timeout 300 ` + echo + status,
			[]string{"ask", "a\n", "got a", ctrlC, "status 130"},
		},
		"suspend":               {`set -m; $RUN -- ` + echo + status + `; fg` + status, suspendAndResume},
		"suspend under timeout": {`set -m; $RUN -- timeout 300 ` + echo + status + `; fg` + status, suspendAndResume},
		"command suspends itself": {
			`set -m; $RUN -- sh -c 'kill -TSTP $$; echo =resumed'` + status + `; fg` + status,
			[]string{"status 148", "", "resumed", "", "status 0"},
		},
		"suspend without job control": {
			`$RUN -- ` + echo + status, []string{"ask", ctrlZ + "a\n", "got a", "end\n", "status 0"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			newShellSession(t, cluster, test.script).startOnTerminal().runDialog(test.dialog...)
		})
	}
}

func TestLeaseRunPassesDescriptors(t *testing.T) {
	cluster, _ := startLeaseCluster(t)
	for name, test := range map[string]struct {
		script string
		dialog []string
	}{
		"extra": {
			`echo in >file; $RUN -- sh -c 'read a <&3; echo "=4 $a" >&4; echo =9 >&9' 3<file 4>&1 9>&1`,
			[]string{"4 in", "", "9"},
		},
		"no others": {
			`list='ls /proc/$$/fd'; a=$(sh -c "$list"); b=$($RUN -- sh -c "$list"); [ "$a" = "$b" ]; echo =$? $a / $b`,
			[]string{"0"},
		},
		"reader sees EOF": {
			`$RUN -- sh -c 'exec >&- 3>&-; read a; echo "=$a" >&2' 3>&1 | { cat; echo =EOF; }`,
			[]string{"EOF", "a\n", "a"},
		},
		"writer sees EPIPE": {
			`{ yes; echo =broken >&2; } | $RUN -- sh -c 'exec <&2; read a; echo "=$a"'`, []string{"broken", "a\n", "a"},
		},
		"script without interpreter": {`echo 'echo "=ran $1"' >job; chmod +x job; $RUN -- ./job x`, []string{"ran x"}},
	} {
		t.Run(name, func(t *testing.T) {
			newShellSession(t, cluster, test.script).startOnSocket().runDialog(test.dialog...)
		})
	}
}

func TestLeaseRunSignals(t *testing.T) {
	cluster, c := startLeaseCluster(t)
	t.Run("each arrives once", func(t *testing.T) {
		s := newShellSession(t, cluster, `exec $RUN -- sh -c 'for s in INT ALRM WINCH; do trap "echo =$s" $s; done
			trap "echo =TERM; exit" TERM; echo =ready; while :; do sleep 0.05; done'`).startOnSocket()
		s.expect("ready")
		wrapper := s.Process.Pid
		for _, name := range []string{"INT", "ALRM", "WINCH"} {
			s.kill(wrapper, unix.SignalNum("SIG"+name))
			s.expect(name)
		}
		// Suspend the wrapper while its process group gets SIGINT. If the wrapper wrongly forwards
		// that signal, the duplicate then arrives late and cannot coalesce with the original.
		s.kill(wrapper, syscall.SIGSTOP)
		s.kill(-wrapper, syscall.SIGINT)
		s.expect("INT")
		s.kill(wrapper, syscall.SIGCONT)
		s.kill(wrapper, syscall.SIGTERM)
		s.expect("TERM")
	})
	t.Run("ignored stay ignored", func(t *testing.T) {
		const script = `trap "" HUP INT TSTP; $RUN -- sh -c 'kill -HUP $$; kill -INT $$; kill -TSTP $$'; echo =$?`
		newShellSession(t, cluster, script).startOnSocket().expect("0")
	})
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGKILL, syscall.SIGSEGV} {
		t.Run(fmt.Sprintf("death by %d", sig), func(t *testing.T) {
			s := newShellSession(t, cluster,
				fmt.Sprintf(`ulimit -c 0; exec $RUN -- sh -c 'kill -%d $$'`, sig)).startOnSocket()
			if err := s.Wait(); s.ProcessState.ExitCode() != 128+int(sig) {
				t.Errorf("the wrapper ended with %v", err)
			}
			if holder, err := lease.Get(t.Context(), c, t.Name()); holder != nil || err != nil {
				t.Errorf("the lease is held by %+v, %v", holder, err)
			}
		})
	}
}

func TestLeaseRunEndsAllDescendants(t *testing.T) {
	cluster, c := startLeaseCluster(t)
	// Both descendants ignore SIGTERM: one in another process group, and an orphan in another
	// session. Only they and the command write to the FIFO, so it reaches EOF once all three have
	// exited.
	const command = `sh -c 'exec >fifo; sleeper="trap \"\" TERM; echo =sleeping >&2; exec sleep 300"
		timeout 300 sh -c "$sleeper" & (setsid sh -c "$sleeper" &); read go; echo "=guard $PPID" >&2; read end'`
	for name, end := range map[string]func(s *shellSession, guard int){
		// If this write fails, lease.Take below fails too.
		"command exits":   func(s *shellSession, _ int) { _, _ = io.WriteString(s.input, "\n") },
		"wrapper killed":  func(s *shellSession, _ int) { s.kill(s.Process.Pid, syscall.SIGKILL) },
		"group killed":    func(s *shellSession, _ int) { s.kill(-s.Process.Pid, syscall.SIGKILL) },
		"group suspended": func(s *shellSession, _ int) { s.kill(-s.Process.Pid, syscall.SIGSTOP) },
		"guard killed":    func(s *shellSession, guard int) { s.kill(guard, syscall.SIGKILL) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShellSession(t, cluster, `exec $RUN --ttl 6s -- `+command)
			path := filepath.Join(s.Dir, "fifo")
			if err := syscall.Mkfifo(path, 0o600); err != nil {
				t.Fatal(err)
			}
			fifo, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer unix.Close(fifo)
			s.startOnSocket().runDialog("sleeping", "", "sleeping", "\n")
			guard, err := strconv.Atoi(s.expect("guard "))
			if err != nil {
				t.Fatal(err)
			}
			end(s, guard)
			ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
			defer cancel()
			if _, err := lease.Take(ctx, c, t.Name()); err != nil {
				t.Fatal(err)
			}
			if _, err := unix.Read(fifo, make([]byte, 1)); err != nil {
				t.Errorf("the lease has a new holder, and a descendant still runs: %v", err)
			}
		})
	}
}

// If a shell execs "lease run", the new process inherits the shell's children. They are not part of
// the leased command, so "lease run" must not kill them.
func TestLeaseRunSparesOtherChildren(t *testing.T) {
	cluster, _ := startLeaseCluster(t)
	s := newShellSession(t, cluster,
		`{ read a <&2; echo "=$a"; } & exec $RUN -- sh -c 'kill -KILL $PPID; exec sleep 300'`).startOnSocket()
	if err := s.Wait(); s.ProcessState.ExitCode() != cmdenv.ExitFailed {
		t.Errorf("the wrapper ended with %v", err)
	}
	if _, err := io.WriteString(s.input, "alive\n"); err != nil {
		t.Fatal(err)
	}
	s.expect("alive")
}
