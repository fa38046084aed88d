package spawn

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Process is a child process that can be started again after it exits. All of its runs append to
// one log file. Its methods are safe for concurrent use, except for Start. A caller of Start must
// make sure that the process exits, using Kill if necessary.
type Process struct {
	// Name identifies the process in error messages.
	Name string
	// Binary is the path of the executable. Args and Env are its arguments and environment.
	Binary    string
	Args, Env []string
	// LogFile is the path of the file to which stdout and stderr are appended.
	LogFile string
	// OwnProcessGroup shields the process from the terminal's Ctrl-C.
	OwnProcessGroup bool
	// BeforeStart, if set, is called by every Start and may modify the command before it runs.
	BeforeStart func(*exec.Cmd) error
	// OnUnexpectedExit, if set, is called when the process exits without having been signaled to
	// stop. It runs before the Exited channel is closed.
	OnUnexpectedExit func(how *os.ProcessState)

	mu            sync.Mutex
	cmd           *exec.Cmd     // nil before the first Start
	done          chan struct{} // closed when cmd has exited
	stopRequested bool          // cmd was sent a termination signal
}

// Start starts the process. It fails if the process is already running.
func (p *Process) Start() error {
	if p.Running() {
		return fmt.Errorf("%s is already running", p.Name)
	}
	log, err := os.OpenFile(p.LogFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }() // the child has its own descriptor
	cmd := exec.Command(p.Binary, p.Args...)
	cmd.Stdout, cmd.Stderr, cmd.Env = log, log, p.Env
	if p.BeforeStart != nil {
		if err := p.BeforeStart(cmd); err != nil {
			return err
		}
	}
	startCmd := Start
	if p.OwnProcessGroup {
		startCmd = StartInProcessGroup
	}
	if err := startCmd(cmd); err != nil {
		return fmt.Errorf("failed to start %s: %w", p.Name, err)
	}
	done := make(chan struct{})
	p.mu.Lock()
	p.cmd, p.done, p.stopRequested = cmd, done, false
	p.mu.Unlock()
	go func() { // this goroutine ends when the child exits; Kill and Wait block on done
		defer close(done)
		_ = cmd.Wait() // the result is in cmd.ProcessState
		p.mu.Lock()
		stopRequested := p.stopRequested
		p.mu.Unlock()
		if !stopRequested && p.OnUnexpectedExit != nil {
			p.OnUnexpectedExit(cmd.ProcessState)
		}
	}()
	return nil
}

// ServerEnviron returns this process's environment without the STARLING_ variables.
func ServerEnviron() []string {
	var env []string
	for _, kv := range os.Environ() {
		if !strings.HasPrefix(kv, "STARLING_") {
			env = append(env, kv)
		}
	}
	return env
}

// currentRun returns the most recently started command and a channel that is closed when it exits.
// Both are nil before the first Start.
func (p *Process) currentRun() (*exec.Cmd, chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cmd, p.done
}

// Running reports whether the process has been started and has not exited.
func (p *Process) Running() bool {
	_, done := p.currentRun()
	if done == nil {
		return false
	}
	select {
	case <-done:
		return false
	default:
		return true
	}
}

// PID returns the process ID of the current or last run, or 0 before the first Start.
func (p *Process) PID() int {
	cmd, _ := p.currentRun()
	if cmd == nil {
		return 0
	}
	return cmd.Process.Pid
}

// Exited returns a channel that is closed when the current run exits, or nil before the first
// Start.
func (p *Process) Exited() <-chan struct{} {
	_, done := p.currentRun()
	return done
}

// Signal sends s to the process. It fails if the process has exited.
func (p *Process) Signal(s os.Signal) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return errors.New("not started")
	}
	p.stopRequested = p.stopRequested || s == os.Kill || s == os.Interrupt || s == syscall.SIGTERM
	return p.cmd.Process.Signal(s)
}

// Wait waits up to timeout for the process to exit. It returns the exit code, which is -1 if a
// signal terminated the process.
func (p *Process) Wait(timeout time.Duration) (int, error) {
	cmd, done := p.currentRun()
	if cmd == nil {
		return 0, fmt.Errorf("%s was not started", p.Name)
	}
	select {
	case <-done:
		return cmd.ProcessState.ExitCode(), nil
	case <-time.After(timeout):
		return 0, fmt.Errorf("%s is still running after %v", p.Name, timeout)
	}
}

// Kill kills the process and waits for it to exit. It does nothing if the process is not running.
func (p *Process) Kill() {
	if p.Running() {
		_ = p.Signal(os.Kill) // fails only if the process has just exited
		<-p.Exited()
	}
}

// Stop sends SIGTERM, waits for the process to exit, and kills it after timeout. It returns an
// error if it had to kill the process or if the exit code is not 0, even if the process had exited
// before the call. Stopping a process that was never started succeeds.
func (p *Process) Stop(timeout time.Duration) error {
	if p.PID() == 0 {
		return nil
	}
	defer p.Kill()
	if err := p.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	code, err := p.Wait(timeout)
	if err == nil && code != 0 {
		err = fmt.Errorf("%s exited with code %d; last lines of its log:\n%s", p.Name, code, p.Tail(tailLines))
	}
	return err
}

// ReadLog returns the process's output, including the output from before any restarts.
func (p *Process) ReadLog() string {
	b, err := os.ReadFile(p.LogFile)
	if err != nil {
		return err.Error()
	}
	return string(b)
}

// tailLines is the number of log lines included in an error.
const tailLines = 15

// Tail returns the last lines of the log.
func (p *Process) Tail(lines int) string {
	all := bytes.Split(bytes.TrimSpace([]byte(p.ReadLog())), []byte("\n"))
	return string(bytes.Join(all[max(0, len(all)-lines):], []byte("\n")))
}
