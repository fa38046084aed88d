//go:build unix

package leasecmd

import (
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

// witnessSubcommand is the command-line argument that makes this binary run as a witness process
// (see signalWitness).
const witnessSubcommand = "lease-witness"

const (
	// witnessBarrierSignal is used to wait until the witness, a helper process that echoes each
	// signal it receives, has caught up (see [signalWitness]). The "starling lease run" command
	// sends this signal to the witness and waits for its echo. All earlier signals are echoed
	// first, because Linux delivers pending signals in ascending order and 64 is the highest.
	witnessBarrierSignal = syscall.Signal(64)
	// witnessTimeout bounds the wait for the witness process to respond. After a timeout, lease run
	// continues without a witness.
	witnessTimeout = 5 * time.Second
	// witnessReportTTL is how long lease run remembers that its witness process received a signal.
	// The kernel merges pending signals of the same number, so the witness may report two signals
	// where lease run receives only one. If the extra report never expired, it would be matched to
	// a later, unrelated signal.
	witnessReportTTL = time.Second
)

// signalWitness is a handle to the witness, an idle helper process in the process group of lease
// run. A signal that is sent to the whole group, as by Ctrl+C, already reaches the user's command,
// so lease run must not forward it. Go does not expose the sender of a signal, so lease run asks
// the witness: if the witness received the signal too, it was sent to the group. A nil
// *signalWitness is valid and reports no signals.
type signalWitness struct {
	cmd        *exec.Cmd // nil once closed
	reportPipe *os.File  // pipe from the witness: the number of each signal it receives, as one byte
	// reportTimes holds, for each signal, the times at which the witness reported it. An entry is
	// removed when it is matched to a signal that this process received.
	reportTimes map[syscall.Signal][]time.Time
}

// runWitness is the main function of the witness process. It writes the number of each signal that
// it receives to stdout until stdin is closed.
func runWitness() {
	signals := make(chan os.Signal, 2*len(forwardedSignals))
	signal.Notify(signals, append([]os.Signal{witnessBarrierSignal}, forwardedSignals...)...)
	wrapperGone := readLines(os.Stdin)
	// Report witnessBarrierSignal first, to tell lease run that the witness is ready.
	for sig := os.Signal(witnessBarrierSignal); ; {
		_, _ = os.Stdout.Write([]byte{byte(sig.(syscall.Signal))}) // fails only if lease run has exited
		select {
		case sig = <-signals:
		case <-wrapperGone:
			return
		}
	}
}

// startWitness starts the helper process that detects signals sent to the whole process group (see
// [signalWitness]). It returns nil if the platform needs no such helper or the helper fails to
// start. The user's command may then receive a signal twice, which is not serious enough to be an
// error.
func startWitness() *signalWitness {
	if !sharesProcessGroup {
		return nil
	}
	cmd, err := helperCommand(witnessSubcommand)
	if err != nil {
		return nil
	}
	reports, theirs, err := os.Pipe()
	if err != nil {
		return nil
	}
	cmd.Stdout = theirs
	if _, err = cmd.StdinPipe(); err == nil {
		err = cmd.Start()
	}
	_ = theirs.Close() // the witness has its own copy
	if err != nil {
		_ = reports.Close()
		return nil
	}
	w := &signalWitness{cmd: cmd, reportPipe: reports, reportTimes: map[syscall.Signal][]time.Time{}}
	if w.readUntilBarrier() != nil {
		w.close()
	}
	return w
}

// wasSentToGroup reports whether sig was sent to the whole process group. Call it right after this
// process receives sig. It checks whether the witness process received the signal too.
func (w *signalWitness) wasSentToGroup(sig syscall.Signal) bool {
	if w == nil || w.cmd == nil {
		return false
	}
	if errors.Join(w.cmd.Process.Signal(witnessBarrierSignal), w.readUntilBarrier()) != nil {
		w.close()
		return false
	}
	for len(w.reportTimes[sig]) > 0 {
		reported := w.reportTimes[sig][0]
		if w.reportTimes[sig] = w.reportTimes[sig][1:]; time.Since(reported) < witnessReportTTL {
			return true
		}
	}
	return false
}

// readUntilBarrier reads signal numbers from the witness process and records them in w.reportTimes.
// It returns when it reads witnessBarrierSignal, which marks the end of the pending reports.
func (w *signalWitness) readUntilBarrier() error {
	if err := w.reportPipe.SetReadDeadline(time.Now().Add(witnessTimeout)); err != nil {
		return err
	}
	for report := make([]byte, 1); ; {
		if _, err := w.reportPipe.Read(report); err != nil {
			return err
		}
		sig := syscall.Signal(report[0])
		if sig == witnessBarrierSignal {
			return nil
		}
		w.reportTimes[sig] = append(w.reportTimes[sig], time.Now())
	}
}

// close terminates the witness. It is idempotent.
func (w *signalWitness) close() {
	if w == nil || w.cmd == nil {
		return
	}
	_ = w.cmd.Process.Kill() // it may have ended already
	_ = w.cmd.Wait()
	_ = w.reportPipe.Close()
	w.cmd = nil
}
