//go:build unix

package leasecmd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// pollInterval is how often lease run and its guard process poll for changes that raise no signal,
// such as the command moving to another process group.
const pollInterval = 100 * time.Millisecond

// job is the state that the wrapper (the lease run process) keeps about the user's command. The
// command runs as a child of a helper process; see guard.
type job struct {
	ttl time.Duration // TTL of the lease

	mu          sync.Mutex
	leaseExpiry time.Time // when the lease expires
	guardPipe   *os.File  // pipe to the guard; nil if no guard is running

	// signals queues the signals that are to be forwarded to the command.
	signals chan os.Signal
	// witness detects the signals that the command has already received through its process group.
	witness  *signalWitness
	terminal *os.File // the controlling terminal; nil if there is none

	// The remaining fields hold the command's state, as reported by the guard process.
	commandPID        int    // process id; 0 until the command has started
	startFailure      string // why the command could not start
	renewalMissed     bool   // the lease was not renewed in time
	commandEnded      bool   // the command has exited, and waitStatus is valid
	waitStatus        syscall.WaitStatus
	descendantsKilled bool  // the guard has finished killing the command's descendants
	unkilledPIDs      []int // IDs of the processes that could not be killed
}

// setLeaseExpiry passes the lease's new expiration time to the guard process, which kills the
// user's command before that time. It is safe for concurrent use.
func (j *job) setLeaseExpiry(expires time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.leaseExpiry = expires
	j.sendDeadlines()
}

// setGuardPipe sets the pipe to the command's supervisor process (see [guard]), and sends it the
// current deadlines for terminating the command. A nil pipe means that no guard is running.
func (j *job) setGuardPipe(controlPipe *os.File) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.guardPipe = controlPipe
	j.sendDeadlines()
}

// sendDeadlines sends the guard process the times at which to terminate the command. SIGTERM is due
// TTL/3 before the lease expires, and SIGKILL is due TTL/10 before. The caller must hold j.mu.
func (j *job) sendDeadlines() {
	if j.guardPipe == nil {
		return
	}
	// Read the clock before calling time.Until. A delay between the two calls can then only make
	// the deadlines earlier, which is safe.
	now := monotonicNow()
	end := now + time.Until(j.leaseExpiry)
	// The write fails only if the guard process has exited, which supervise detects.
	_, _ = fmt.Fprintf(j.guardPipe, "%s %d %d\n", msgExtendDeadlines, end-j.ttl/3, end-j.ttl/10)
}

// run runs the user's command until it exits or the lease is lost. The channel lost is closed in
// the latter case. Before run returns, it kills the command's remaining descendants.
func (j *job) run(lost <-chan struct{}, command, environ []string) error {
	// If a shell started this process with exec, the shell's children are now this process's
	// children. They do not belong to the command and must not be killed.
	inherited, err := listDescendants(nil)
	if err := errors.Join(err, adoptOrphans()); err != nil {
		return fmt.Errorf("failed to track the command's processes: %w", err)
	}
	guard, controlPipe, reports, err := startGuard(command, environ)
	if err != nil {
		return fmt.Errorf("failed to start the guard process that supervises the command: %w", err)
	}
	j.catchIgnoredSignals()
	closeInheritedPipes()
	if tty, err := os.OpenFile("/dev/tty", os.O_RDWR|syscall.O_NONBLOCK, 0); err == nil {
		j.terminal = tty
		defer func() { _ = tty.Close() }() // nothing was written
	}
	j.witness = startWitness()
	j.setGuardPipe(controlPipe)
	lines := readLines(reports)
	j.supervise(lost, lines)
	j.witness.close()
	// The guard process normally kills the command's descendants. If the lease was lost or the
	// guard itself was killed, it has not done so, and this process must.
	if !j.descendantsKilled {
		j.unkilledPIDs = killDescendants(j.commandPID, inherited)
	}
	_ = guard.Process.Kill() // the guard has exited or has nothing left to do
	_ = guard.Wait()         // fails if killDescendants has reaped the guard
	for range lines {
	}
	j.setGuardPipe(nil)
	j.reclaimTerminal()
	return controlPipe.Close()
}

// supervise forwards signals to the user's command, and handles the status reports from the
// command's parent process (see [guard]). It returns when the guard has exited or the lease is
// lost.
func (j *job) supervise(lost <-chan struct{}, reports <-chan string) {
	var signals <-chan os.Signal // nil unless the command is running
	var poll <-chan time.Time
	if j.terminal != nil {
		ticker := time.NewTicker(pollInterval)
		defer ticker.Stop()
		poll = ticker.C
	}
	for {
		select {
		case line, open := <-reports:
			if !open {
				return
			}
			j.handleGuardReport(line)
			if signals = nil; j.commandPID != 0 && !j.commandEnded {
				signals = j.signals
			}
		case sig := <-signals:
			j.forwardSignal(sig.(syscall.Signal))
		case <-poll:
			j.moveCommandToForeground()
		case <-lost:
			return
		}
	}
}

func (j *job) handleGuardReport(line string) {
	kind, detail, _ := strings.Cut(line, " ")
	number, _ := strconv.Atoi(detail) // 0 if the report has no numeric argument
	switch kind {
	case reportCommandStarted:
		j.commandPID = number
		j.moveCommandToForeground()
	case reportStartFailed:
		j.startFailure = detail
	case reportCommandSuspended:
		j.suspendWithCommand(syscall.Signal(number))
		_, _ = fmt.Fprintln(j.guardPipe, msgWrapperResumed) // fails only if the guard has exited
	case reportRenewalMissed:
		j.renewalMissed = true
	case reportCommandExited:
		j.commandEnded, j.waitStatus = true, syscall.WaitStatus(number)
	case reportUnkilledProcess:
		j.unkilledPIDs = append(j.unkilledPIDs, number)
	case reportDescendantsKilled:
		j.descendantsKilled = true
	}
}

// helperCommand returns a command that runs this binary as a helper process (see guard and
// signalWitness). The helper is named args[0] instead of starling. A user who signals all processes
// named starling therefore reaches lease run, but not its helpers.
func helperCommand(args ...string) (*exec.Cmd, error) {
	self, err := ownExecutable()
	return &exec.Cmd{Path: self, Args: append([]string{args[0]}, args...)}, err
}

// startGuard starts the guard process, and returns it with the pipes for sending it messages
// (controlPipe) and reading its messages (reports). The guard waits for the first
// msgExtendDeadlines before it starts the command.
func startGuard(command, environ []string) (guard *exec.Cmd, controlPipe, reports *os.File, err error) {
	childControlFD, controlPipe, err := inheritablePipe(0)
	if err != nil {
		return nil, nil, nil, err
	}
	defer func() { _ = syscall.Close(childControlFD) }() // the guard has its own copy
	theirReports, reports, err := inheritablePipe(1)
	if err != nil {
		return nil, nil, nil, errors.Join(err, controlPipe.Close())
	}
	defer func() { _ = syscall.Close(theirReports) }()
	setup := fmt.Sprintf(guardConfigArgFormat, childControlFD, theirReports, os.Getpid(), processGroup(0))
	if guard, err = helperCommand(append([]string{guardSubcommand, setup}, command...)...); err == nil {
		guard.Stdin, guard.Stdout, guard.Stderr, guard.Env = os.Stdin, os.Stdout, os.Stderr, environ
		// Give the guard its own process group, so that it keeps running if a signal stops or kills
		// the whole process group of lease run.
		guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		err = guard.Start()
	}
	if err != nil {
		return nil, nil, nil, errors.Join(err, controlPipe.Close(), reports.Close())
	}
	return guard, controlPipe, reports, nil
}
