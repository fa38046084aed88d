//go:build unix

package chaos

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/chaos/seam"
	"github.com/starling-db/starling/test/probe"
)

// nodeProcess is a node process and the pipe that sends it fault settings.
type nodeProcess struct {
	*spawn.Server
	acks chan struct{} // buffered; excess acknowledgments are dropped

	mu     sync.Mutex
	stdin  io.Writer // stdin of the current process
	paused bool
	disk   seam.DiskFaults
	// diskChangedAt is when the disk faults last changed.
	diskChangedAt   time.Time
	unexpectedExits []string
	// killAfter is the current Settings.KillAfter. killWasArmed reports whether it was ever set for
	// this process, which may still act on an old setting until it reads the next.
	killAfter    transaction.ProtocolStep
	killWasArmed bool
	numStepKills atomic.Int64
}

// diskFaultGrace is how long after a disk fault a node may still exit because of it.
const diskFaultGrace = 30 * time.Second

func newNodeProcess(s *spawn.Server) *nodeProcess {
	v := &nodeProcess{Server: s, acks: make(chan struct{}, 16)}
	s.BeforeStart = func(cmd *exec.Cmd) (err error) { // called by start with mu held
		cmd.Stdout = v
		v.stdin, err = cmd.StdinPipe()
		return err
	}
	s.OnUnexpectedExit = func(state *os.ProcessState) {
		v.mu.Lock()
		defer v.mu.Unlock()
		if status, ok := state.Sys().(syscall.WaitStatus); ok && v.killWasArmed && status.Signal() == syscall.SIGKILL {
			v.killAfter = ""
			v.numStepKills.Add(1)
			return
		}
		if v.disk == (seam.DiskFaults{}) && time.Since(v.diskChangedAt) > diskFaultGrace {
			v.unexpectedExits = append(v.unexpectedExits,
				fmt.Sprintf("%s exited unexpectedly (%v); log tail:\n%s", v.Name, state, v.Tail(15)))
		}
	}
	return v
}

// start starts the process and sends it the fault settings. It does nothing if the process is
// running.
func (v *nodeProcess) start(s seam.Settings) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.Running() {
		return nil
	}
	v.paused, v.killWasArmed = false, false
	if err := v.Start(); err != nil {
		return err
	}
	return v.sendSettingsLocked(s)
}

// Write receives the stdout of the process, which prints one line for each applied setting.
func (v *nodeProcess) Write(printed []byte) (int, error) {
	for range strings.Count(string(printed), "\n") {
		select {
		case v.acks <- struct{}{}:
		default:
		}
	}
	return len(printed), nil
}

// sendSettingsLocked writes settings to the process. The caller holds mu.
func (v *nodeProcess) sendSettingsLocked(s seam.Settings) error {
	s.Disk, s.KillAfter = v.disk, v.killAfter
	v.killWasArmed = v.killWasArmed || v.killAfter != ""
	if err := seam.Send(v.stdin, s); err != nil && !errors.Is(err, syscall.EPIPE) && !errors.Is(err, os.ErrClosed) {
		return fmt.Errorf("send fault settings to %s: %w", v.Name, err)
	}
	return nil
}

// ackTimeout limits the wait for a process to apply settings. A paused process applies them when it
// resumes.
const ackTimeout = time.Second

// applySettings sends fault settings to the process and waits up to ackTimeout for it to apply them.
// It calls current with mu held, so that concurrent calls cannot send outdated settings last.
func (v *nodeProcess) applySettings(current func() seam.Settings) error {
	v.mu.Lock()
	if !v.Running() {
		v.mu.Unlock()
		return nil
	}
	for len(v.acks) > 0 {
		<-v.acks
	}
	paused, err := v.paused, v.sendSettingsLocked(current())
	v.mu.Unlock()
	if err != nil || paused {
		return err
	}
	select {
	case <-v.acks:
	case <-v.Exited():
	case <-time.After(ackTimeout):
	}
	return nil
}

func (v *nodeProcess) setDisk(d seam.DiskFaults) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.disk, v.diskChangedAt = d, time.Now()
}

// setPaused suspends or resumes the process.
func (v *nodeProcess) setPaused(pause bool) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.Running() {
		return errNotRunning
	}
	s := syscall.SIGCONT
	if v.paused = pause; pause {
		s = syscall.SIGSTOP
	}
	if err := v.Signal(s); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// failures returns the node's unexpected exits so far, and any crash in its log.
func (v *nodeProcess) failures() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	found := append([]string(nil), v.unexpectedExits...)
	if crash := probe.CrashReport(v.Server); crash != "" {
		found = append(found, fmt.Sprintf("%s logged: %s", v.Name, crash))
	}
	return found
}
