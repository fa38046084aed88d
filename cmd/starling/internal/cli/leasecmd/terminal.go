//go:build unix

package leasecmd

import (
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// This file implements shell job control for the wrapper (the lease run process). While the user's
// command is in the wrapper's process group, the terminal treats both processes alike. That leaves
// two duties for the wrapper. When the command stops, the wrapper must stop too. When the command
// moves to a new process group, the wrapper must make that group the terminal's foreground group.

// processGroup returns the process group ID of pid, or -1 if the process does not exist. A pid of 0
// means the calling process.
func processGroup(pid int) int {
	group, err := unix.Getpgid(pid)
	if err != nil {
		return -1
	}
	return group
}

// foregroundGroup returns the terminal's foreground process group, or 0 if there is none.
func (j *job) foregroundGroup() int {
	if j.terminal == nil {
		return 0
	}
	group, err := unix.IoctlGetInt(int(j.terminal.Fd()), unix.TIOCGPGRP)
	if err != nil {
		return 0
	}
	// The kernel writes a 32-bit value into a Go int. On a 64-bit big-endian machine, the value
	// lands in the upper half, so combine both halves.
	return int(int32(int64(group) | int64(group)>>32))
}

func (j *job) setForeground(group int) bool {
	return unix.IoctlSetPointerInt(int(j.terminal.Fd()), unix.TIOCSPGRP, group) == nil
}

// moveCommandToForeground makes the process group of the user's command the terminal's foreground
// group. It does so only if the command leads its own group and this process is in the foreground.
//
// On Linux, this process must also lead its group. The aim is to behave as if the shell had started
// the command in place of this process. A group leader that calls setpgid(0, 0) stays in the
// foreground, whereas any other process moves to a new background group.
func (j *job) moveCommandToForeground() {
	own := processGroup(0)
	if j.commandPID == 0 || j.commandEnded || sharesProcessGroup && own != os.Getpid() {
		return
	}
	if j.foregroundGroup() == own && processGroup(j.commandPID) == j.commandPID && j.setForeground(j.commandPID) {
		_ = syscall.Kill(-j.commandPID, syscall.SIGCONT) // resume any process stopped for background terminal I/O
	}
}

// reclaimTerminal takes the terminal back after the user's command has ended. If the terminal's
// foreground process group belongs to the command or no longer exists, this process's group
// replaces it.
func (j *job) reclaimTerminal() {
	group := j.foregroundGroup()
	if group > 1 && (group == j.commandPID || errors.Is(syscall.Kill(-group, 0), syscall.ESRCH)) {
		signal.Ignore(syscall.SIGTTOU) // required to set the foreground group from the background
		j.setForeground(processGroup(0))
	}
}

// suspendWithCommand suspends this process after sig has stopped the command, so that the shell
// sees a stopped job. When this process is resumed, suspendWithCommand resumes the command.
func (j *job) suspendWithCommand(sig syscall.Signal) {
	if sig == syscall.SIGTTIN || sig == syscall.SIGTTOU {
		j.moveCommandToForeground()
	}
	if !isStopped(j.commandPID) {
		return
	}
	own, group := processGroup(0), processGroup(j.commandPID)
	session, _ := unix.Getsid(0) // cannot fail for the calling process
	switch {
	case sig == syscall.SIGTSTP && own == session:
		// This process group contains the session leader, so there is no shell that could resume it
		// after Ctrl+Z. The kernel normally ignores Ctrl+Z for such an "orphaned" process group.
		// This group does not count as orphaned, because the command's parent (see [guard]) is in
		// another group of the same session. Resume the command, as if Ctrl+Z had been ignored.
		_ = syscall.Kill(-group, syscall.SIGCONT)
		return
	case os.Getpid() == 1: // the init process of a container cannot stop
		return
	case group != own && group == j.foregroundGroup():
		// The terminal signaled only the command's process group. Suspend this process's whole
		// group too, including any other commands of its shell pipeline.
		suspend(0, sig)
	default:
		suspend(os.Getpid(), sig)
	}
	j.moveCommandToForeground()
	if group == j.commandPID {
		_ = syscall.Kill(-group, syscall.SIGCONT)
	} else if isStopped(j.commandPID) {
		_ = syscall.Kill(j.commandPID, syscall.SIGCONT)
	}
}

// suspend stops this process with the signal sig, and returns when the process has been resumed.
// target is the pid argument of kill(2): this process's ID, or 0 for its whole process group.
func suspend(target int, sig syscall.Signal) {
	resumed := make(chan os.Signal, 1)
	signal.Notify(resumed, syscall.SIGCONT)
	defer signal.Stop(resumed)
	if restore, ok := setDefaultSignalAction(sig); ok {
		defer restore()
	} else {
		sig = syscall.SIGSTOP
	}
	_ = syscall.Kill(target, sig) // a process may always signal itself
	select {
	case <-resumed:
	// If the process group is orphaned (no shell controls it), the kernel discards job control stop
	// signals, and no SIGCONT follows.
	case <-time.After(signalDeliveryTimeout):
	}
}
