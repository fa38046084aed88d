//go:build unix && !linux

package leasecmd

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// monotonicClock is the clock for lease deadlines. It is not affected by changes to the system
// time.
const monotonicClock = unix.CLOCK_MONOTONIC

// sharesProcessGroup is false on this platform: the command runs in its own process group. There is
// no subreaper to adopt the command's orphaned descendants, so the group is the only way to signal
// them.
const sharesProcessGroup = false

// commandAttr returns process attributes that put the user's command in its own process group.
func commandAttr(int) *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// adoptOrphans does nothing on this platform. On Linux, it makes this process the parent of its
// orphaned descendants.
func adoptOrphans() error { return nil }

func ownExecutable() (string, error) { return os.Executable() }

// listChildren returns the children of every process, by process id.
func listChildren() (map[int][]int, error) {
	ps := exec.Command("/bin/ps", "-A", "-o", "pid=", "-o", "ppid=")
	table, err := ps.Output()
	if err != nil {
		return nil, err
	}
	children := make(map[int][]int)
	for line := range strings.Lines(string(table)) {
		var pid, parent int
		if _, err := fmt.Sscan(line, &pid, &parent); err == nil && pid != ps.Process.Pid {
			children[parent] = append(children[parent], pid)
		}
	}
	return children, nil
}

func isStopped(pid int) bool {
	state, _ := exec.Command("/bin/ps", "-o", "stat=", "-p", strconv.Itoa(pid)).Output() // empty if it is gone
	return strings.HasPrefix(strings.TrimSpace(string(state)), "T")
}

func realTimeSignals() []os.Signal { return nil }

func ignoredSignals() map[os.Signal]bool {
	return map[os.Signal]bool{syscall.SIGHUP: signal.Ignored(syscall.SIGHUP)}
}

// setDefaultSignalAction always reports failure, because setting a signal's disposition to SIG_DFL
// is implemented only on Linux.
func setDefaultSignalAction(syscall.Signal) (restore func(), ok bool) { return nil, false }

// makeSignalFatal stops catching sig, and reports whether the Go runtime will let sig end the process
// without a stack dump.
func makeSignalFatal(sig syscall.Signal) bool {
	signal.Reset(sig)
	return sig == syscall.SIGHUP || sig == syscall.SIGINT || sig == syscall.SIGTERM || sig == syscall.SIGKILL
}
