package leasecmd

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// monotonicClock is the clock for lease deadlines. It keeps counting while the machine is
// suspended.
const monotonicClock = unix.CLOCK_BOOTTIME

// sharesProcessGroup reports whether the user's command runs in the same process group as "starling
// lease run". On Linux it does. A separate group is not needed to find the command's descendants,
// because orphaned ones are reparented to the supervising process (see adoptOrphans).
const sharesProcessGroup = true

// commandAttr returns the process attributes of the user's command. The command joins wrapperGroup,
// the process group of lease run. The command's parent is the guard process. If the guard dies,
// Pdeathsig makes the kernel kill the command, even if lease run has died too.
func commandAttr(wrapperGroup int) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pgid: wrapperGroup, Pdeathsig: syscall.SIGKILL}
}

// adoptOrphans makes this process a subreaper: it becomes the parent of orphaned descendants.
// A cgroup could also track them, but containers and cron jobs often lack the privileges to create
// one.
func adoptOrphans() error {
	return os.NewSyscallError("prctl", unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0))
}

// ownExecutable returns a path to this process's executable that works even if an upgrade has
// replaced the binary.
func ownExecutable() (string, error) { return "/proc/self/exe", nil }

// listChildren returns the children of every process, by process id.
func listChildren() (map[int][]int, error) {
	if self, err := os.Readlink("/proc/self"); err != nil || self != strconv.Itoa(os.Getpid()) {
		return nil, errors.New("/proc is not mounted for this PID namespace")
	}
	entries, err := os.ReadDir("/proc")
	children := make(map[int][]int)
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil {
			if _, parent, ok := readProcessStat(pid); ok {
				children[parent] = append(children[parent], pid)
			}
		}
	}
	return children, err
}

// readProcessStat returns a process's state letter and parent. ok is false if the process is gone.
func readProcessStat(pid int) (state rune, parent int, ok bool) {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return 0, 0, false
	}
	// The fields follow the process's name, which is in parentheses and may contain any byte.
	_, err = fmt.Sscanf(string(stat[bytes.LastIndexByte(stat, ')')+1:]), " %c %d", &state, &parent)
	return state, parent, err == nil
}

func isStopped(pid int) bool {
	state, _, _ := readProcessStat(pid)
	return state == 'T'
}

// realTimeSignals returns the real-time signals that can be forwarded to the user's command. It
// omits 32 to 34, which libc reserves, and witnessBarrierSignal, which lease run uses internally.
func realTimeSignals() (signals []os.Signal) {
	for sig := syscall.Signal(35); sig < witnessBarrierSignal; sig++ {
		signals = append(signals, sig)
	}
	return signals
}

// ignoredSignals returns the signals that this process ignores. It reads them from /proc, because
// signal.Ignored does not report job control signals that were already ignored at startup.
func ignoredSignals() map[os.Signal]bool {
	// The error can be ignored: without /proc, listChildren fails with a clear message.
	status, _ := os.ReadFile("/proc/self/status")
	_, rest, _ := strings.Cut(string(status), "\nSigIgn:")
	var mask uint64
	_, _ = fmt.Sscanf(rest, "%x", &mask)
	ignored := make(map[os.Signal]bool)
	for bit := range 64 {
		ignored[syscall.Signal(bit+1)] = mask>>bit&1 == 1
	}
	return ignored
}

// setDefaultSignalAction sets the disposition of sig to SIG_DFL until restore is called. It makes
// the system call directly, because signal.Reset leaves the Go runtime's handler in place.
func setDefaultSignalAction(sig syscall.Signal) (restore func(), ok bool) {
	type action [8]uint64 // larger than struct sigaction; all zeros mean SIG_DFL
	const maskBytes = 8
	swap := func(next, previous *action) bool {
		_, _, errno := unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(sig),
			uintptr(unsafe.Pointer(next)), uintptr(unsafe.Pointer(previous)), maskBytes, 0, 0)
		return errno == 0
	}
	var previous action
	return func() { swap(&previous, nil) }, swap(&action{}, &previous)
}

// makeSignalFatal arranges for sig to terminate this process, and reports whether it succeeded. It
// disables core dumps, because a dump of this process could overwrite the command's core file.
func makeSignalFatal(sig syscall.Signal) bool {
	_, ok := setDefaultSignalAction(sig)
	return sig == syscall.SIGKILL || ok && unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) == nil
}
