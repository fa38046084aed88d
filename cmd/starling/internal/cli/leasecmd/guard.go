//go:build unix

package leasecmd

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// guardSubcommand is the command-line argument that makes this binary run as a guard process (see
// guard). It is followed by an argument in the format guardConfigArgFormat, and then by the user's
// command.
const guardSubcommand = "lease-guard"

// guardConfigArgFormat is the format of the argument through which the wrapper (the lease run
// process) configures the guard process. Its four numbers are the descriptor from which the guard
// reads messages, the descriptor to which it writes reports, the wrapper's process ID, and the
// wrapper's process group ID.
const guardConfigArgFormat = "%d,%d,%d,%d"

// Messages that the guard process sends to the wrapper (the lease run process). Each is one line: a
// keyword, optionally followed by an argument.
const (
	reportCommandStarted    = "started"  // argument: the command's process ID
	reportStartFailed       = "failed"   // argument: the reason why the command could not start
	reportCommandSuspended  = "stopped"  // argument: the signal that stopped the command
	reportRenewalMissed     = "late"     // the lease was not renewed in time
	reportCommandExited     = "ended"    // argument: the command's wait status
	reportUnkilledProcess   = "survivor" // argument: the ID of a process that could not be killed
	reportDescendantsKilled = "swept"    // all descendants are dead, except the reported survivors
)

// Messages that the wrapper (the lease run process) sends to the guard process, one per line.
const (
	msgExtendDeadlines = "extend" // arguments: new deadlines; the first such message starts the command
	msgWrapperResumed  = "awake"  // acknowledges a reportCommandSuspended: the wrapper is running again
)

// killDeadlines holds the times at which the user's command is terminated unless the lease is
// renewed. The command receives SIGTERM at sigtermAt and SIGKILL at sigkillAt. Both are readings of
// monotonicNow.
type killDeadlines struct{ sigtermAt, sigkillAt time.Duration }

// killPolicy decides when to send SIGTERM and SIGKILL to a command whose lease is about to expire.
// It does not read the clock or send signals.
type killPolicy struct {
	killDeadlines
	sigtermSent bool
}

// extendDeadlines replaces the deadlines after a lease renewal. It has no effect once the command
// has been sent SIGTERM.
func (w *killPolicy) extendDeadlines(t killDeadlines) {
	if !w.sigtermSent {
		w.killDeadlines = t
	}
}

// dueSignal returns the signal to send now, or 0 for none, and the time until the next signal is
// due.
func (w *killPolicy) dueSignal(now time.Duration) (syscall.Signal, time.Duration) {
	switch {
	case now >= w.sigkillAt:
		return syscall.SIGKILL, 0
	case now >= w.sigtermAt && !w.sigtermSent:
		w.sigtermSent = true
		return syscall.SIGTERM, w.sigkillAt - now
	case w.sigtermSent:
		return 0, w.sigkillAt - now
	}
	return 0, w.sigtermAt - now
}

// maxClockCheckInterval is the maximum interval between the guard's clock checks. Timers alone are
// not enough, because they stop while the machine is suspended.
const maxClockCheckInterval = time.Second

// monotonicNow reads a monotonic clock that all processes of this machine share.
func monotonicNow() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(monotonicClock, &t) // fails only for an unknown clock
	return time.Duration(t.Nano())
}

// guard is the state of the guard process: a helper that lease run (the wrapper) starts as the
// parent of the user's command. The guard kills the command before the lease expires, even if the
// wrapper has been suspended or killed.
type guard struct {
	killPolicy
	toWrapper *os.File // pipe to the wrapper
	// fromWrapper receives the wrapper's messages. It is nil once the wrapper has exited.
	fromWrapper            <-chan string
	wrapperPID, commandPID int
	commandEnded           bool
	// unackedStopReports counts the reportCommandSuspended messages that the wrapper has not yet
	// answered with msgWrapperResumed. The guard sends reportCommandSuspended when the command is
	// suspended, as by Ctrl-Z, and the wrapper then suspends itself too. A positive count therefore
	// means that the wrapper may be suspended.
	unackedStopReports int
}

// runGuard is the main function of the guard process. It runs the user's command, and kills all of
// the command's descendants when the command exits or the lease is about to expire.
func runGuard(args []string) {
	var g guard
	var controlFD, reportFD, group int
	if _, err := fmt.Sscanf(args[0], guardConfigArgFormat, &controlFD, &reportFD, &g.wrapperPID, &group); err != nil {
		fmt.Fprintln(os.Stderr, "starling:", guardSubcommand, "is only for use by starling lease run")
		os.Exit(cmdenv.ExitUsage)
	}
	syscall.CloseOnExec(controlFD)
	syscall.CloseOnExec(reportFD)
	g.toWrapper, g.fromWrapper = os.NewFile(uintptr(reportFD), "reports"),
		readLines(os.NewFile(uintptr(controlFD), "orders"))
	// Catch and discard signals such as SIGTERM, because this process must stay alive to clean up
	// after the user's command.
	catchUnlessIgnored(make(chan os.Signal, 1))
	children := make(chan os.Signal, 1)
	signal.Notify(children, syscall.SIGCHLD)
	msg, open := <-g.fromWrapper
	g.handleWrapperMessage(msg, open)
	if sig, _ := g.dueSignal(monotonicNow()); sig != 0 {
		g.sendReport(reportRenewalMissed, "")
		return
	}
	if err := g.start(args[1:], group); err != nil {
		g.sendReport(reportStartFailed, err)
		return
	}
	g.sendReport(reportCommandStarted, g.commandPID)
	closeInheritedPipes()
	g.supervise(children)
	survivors := killDescendants(g.commandPID, nil)
	for _, pid := range survivors {
		g.sendReport(reportUnkilledProcess, pid)
	}
	g.sendReport(reportDescendantsKilled, "")
	for g.commandEnded = true; g.unackedStopReports > 0 && g.fromWrapper != nil; {
		g.resumeWrapper()
		g.waitForEvent(nil, pollInterval)
	}
}

// sendReport sends one message to the lease run process. kind is a keyword such as
// reportCommandStarted, and detail is its argument.
func (g *guard) sendReport(kind string, detail any) {
	_, _ = fmt.Fprintln(g.toWrapper, kind, detail) // fails only if the lease run process has exited
}

// start starts the user's command. On Linux, the command joins wrapperGroup, the process group of
// the lease run process.
func (g *guard) start(command []string, wrapperGroup int) error {
	path, err := exec.LookPath(command[0])
	if err != nil {
		return err
	}
	if err := adoptOrphans(); err != nil {
		return err
	}
	// On Linux, the command has a parent-death signal (see commandAttr), which fires when the
	// thread that started it exits. Lock the thread so that it lives as long as this goroutine.
	runtime.LockOSThread()
	attr := &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: commandAttr(wrapperGroup)}
	g.commandPID, err = syscall.ForkExec(path, command, attr)
	if errors.Is(err, syscall.ENOEXEC) { // like execvp, run a script without "#!" with the shell
		g.commandPID, err = syscall.ForkExec("/bin/sh", slices.Concat([]string{"sh", path}, command[1:]), attr)
	}
	if err != nil {
		return &os.PathError{Op: "run", Path: path, Err: err}
	}
	return nil
}

// supervise monitors the user's command, and sends it SIGTERM if the lease is not renewed in time.
// It returns when the command has ended or SIGKILL is due.
func (g *guard) supervise(children <-chan os.Signal) {
	for g.reap(); !g.commandEnded; g.reap() {
		sig, next := g.dueSignal(monotonicNow())
		if sig != 0 {
			g.sendReport(reportRenewalMissed, "")
		}
		switch sig {
		case syscall.SIGKILL:
			return
		case syscall.SIGTERM:
			// Send SIGCONT too, because a suspended process cannot handle SIGTERM until it is
			// resumed.
			signalDescendants(g.commandPID, syscall.SIGTERM, syscall.SIGCONT)
			continue
		}
		if g.unackedStopReports > 0 && g.fromWrapper != nil {
			g.resumeWrapper()
			next = min(next, pollInterval)
		}
		g.waitForEvent(children, min(next, maxClockCheckInterval))
	}
}

// waitForEvent blocks until one of three events occurs: a message from the lease run process
// arrives and has been handled, a SIGCHLD arrives on children, or the timeout expires.
func (g *guard) waitForEvent(children <-chan os.Signal, timeout time.Duration) {
	select {
	case msg, open := <-g.fromWrapper:
		g.handleWrapperMessage(msg, open)
	case <-children:
	case <-time.After(timeout):
	}
}

// handleWrapperMessage handles one message from the wrapper (the lease run process). open is false
// if the pipe from the wrapper was closed.
func (g *guard) handleWrapperMessage(msg string, open bool) {
	var t killDeadlines
	if !open { // the wrapper has exited, so the lease is no longer renewed
		g.fromWrapper = nil
		g.extendDeadlines(killDeadlines{sigtermAt: monotonicNow(), sigkillAt: g.sigkillAt})
	} else if msg == msgWrapperResumed {
		g.unackedStopReports--
	} else if _, err := fmt.Sscanf(msg, msgExtendDeadlines+" %d %d", &t.sigtermAt, &t.sigkillAt); err == nil {
		g.extendDeadlines(t)
	}
}

// reap collects the pending wait statuses of all child processes, including adopted orphans. If the
// user's command has exited or been suspended, reap reports that to the lease run process.
func (g *guard) reap() {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG|syscall.WUNTRACED, nil)
		switch {
		case err != nil || pid <= 0:
			return
		case pid != g.commandPID:
		case status.Exited() || status.Signaled():
			g.commandEnded = true
			g.sendReport(reportCommandExited, uint32(status))
		default:
			g.unackedStopReports++
			// Bits 8 to 15 of the status hold the signal that suspended the command.
			// status.StopSignal is not used, because it does not report SIGSTOP on the BSDs.
			g.sendReport(reportCommandSuspended, uint32(status)>>8&0xff)
		}
	}
}

// resumeWrapper sends SIGCONT to the lease run process, which suspends itself whenever the command
// stops. It does nothing while the command is still stopped. The caller repeats the call until it
// receives msgWrapperResumed, because the signal may arrive before lease run has suspended itself.
func (g *guard) resumeWrapper() {
	if g.commandEnded || !isStopped(g.commandPID) {
		_ = syscall.Kill(g.wrapperPID, syscall.SIGCONT) // fails only if the lease run process has exited
	}
}

// readLines returns a channel that receives each line read from pipe. At EOF, it closes the pipe
// and the channel.
func readLines(pipe *os.File) <-chan string {
	lines := make(chan string)
	go func() {
		defer close(lines)
		defer func() { _ = pipe.Close() }() // nothing was written, so the error is irrelevant
		for scanner := bufio.NewScanner(pipe); scanner.Scan(); {
			lines <- scanner.Text()
		}
	}()
	return lines
}
