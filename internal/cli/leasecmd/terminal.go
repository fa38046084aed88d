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
// command is in the wrapper's process group, the terminal treats both alike. The wrapper only has
// to stop when the command stops, and to make the command the terminal's foreground process group
// if it has moved to a group of its own.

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
	return int(int32(int64(group) | int64(group)>>32)) // the kernel writes 32 bits; on big-endian, the upper half
}

func (j *job) setForeground(group int) bool {
	return unix.IoctlSetPointerInt(int(j.terminal.Fd()), unix.TIOCSPGRP, group) == nil
}

// moveCommandToForeground makes the command's own process group the terminal's foreground group, if
// the command would be in the foreground had it been run directly. That is the case if this process
// is the leader of the foreground group. Without lease run, the command would be that leader, so a
// setpgid call to create its own group would have left it in the foreground.
func (j *job) moveCommandToForeground() {
	own := processGroup(0)
	if j.commandPID == 0 || j.commandEnded || sharesProcessGroup && own != os.Getpid() {
		return
	}
	if j.foregroundGroup() == own && processGroup(j.commandPID) == j.commandPID && j.setForeground(j.commandPID) {
		_ = syscall.Kill(-j.commandPID, syscall.SIGCONT) // resume any process stopped for background terminal I/O
	}
}

// reclaimTerminal makes this process's group the terminal's foreground group again after the
// command has ended, if the foreground group is the command's or no longer exists.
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
		// No shell controls this process group, so nothing would resume it after Ctrl+Z. The kernel
		// normally ignores Ctrl+Z in such an orphaned group. This group does not count as orphaned,
		// because the command's parent (the guard) is in another group, so resume the command here.
		_ = syscall.Kill(-group, syscall.SIGCONT)
		return
	case os.Getpid() == 1: // the init process of a container cannot stop
		return
	case group != own && group == j.foregroundGroup():
		suspend(0, sig) // stop our whole group (such as a pipeline), which did not get the signal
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
	if restore, ok := useDefaultAction(sig); ok {
		defer restore()
	} else {
		sig = syscall.SIGSTOP
	}
	_ = syscall.Kill(target, sig) // a process may always signal itself
	select {
	case <-resumed:
	case <-time.After(signalDeliveryTimeout): // the kernel discards the signal in an orphaned group
	}
}
