//go:build unix

package leasecmd

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// forwardedSignals are the signals that lease run forwards to the user's command.
var forwardedSignals = append([]os.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGALRM, syscall.SIGTERM,
	syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU,
}, realTimeSignals()...)

// sigintIgnoredAtStart records whether the process started with SIGINT ignored. It is initialized
// before main installs a SIGINT handler.
var sigintIgnoredAtStart = signal.Ignored(syscall.SIGINT)

// catchUnlessIgnored relays forwardedSignals to c, except for signals that were ignored when the
// process started, as under nohup. Those stay ignored so that the command inherits that setting: a
// child process inherits ignored signals, but not signal handlers.
func catchUnlessIgnored(c chan<- os.Signal) {
	ignored := ignoredSignals()
	for _, sig := range forwardedSignals {
		if ignored[sig] || sig == syscall.SIGINT && sigintIgnoredAtStart {
			signal.Ignore(sig)
		} else {
			signal.Notify(c, sig)
		}
	}
}

// catchSignals starts to catch the signals that must be forwarded to the user's command, and queues
// them on j.signals.
func (j *job) catchSignals() {
	j.signals = make(chan os.Signal, len(forwardedSignals))
	catchUnlessIgnored(j.signals)
}

// catchIgnoredSignals starts to catch the signals that were ignored when this process started. They
// must be forwarded too, because the user's command may install handlers for them. Call it only
// after starting the command's parent process (see [guard]), so that the parent and the command
// still inherit these signals as ignored.
func (j *job) catchIgnoredSignals() { signal.Notify(j.signals, forwardedSignals...) }

// stopCatchingSignals undoes catchSignals, so that signals can terminate this process again. It
// leaves SIGTTOU ignored, so that the process can print its last message even from the background.
func (j *job) stopCatchingSignals() {
	signal.Stop(j.signals)
	signal.Ignore(syscall.SIGTTOU)
}

// forwardSignal sends sig to the user's command. It does nothing if sig was originally sent to a
// process group that includes the command, because the command has then received the signal
// already.
func (j *job) forwardSignal(sig syscall.Signal) {
	target := j.commandPID
	if j.witness.wasSentToGroup(sig) || !sharesProcessGroup {
		switch processGroup(j.commandPID) {
		case processGroup(0):
			return
		case j.commandPID: // the command leads its own process group, as timeout(1) does
			target = -j.commandPID
		}
	}
	_ = syscall.Kill(target, sig) // it fails if the command has just ended
}

// signalDeliveryTimeout bounds the wait for a signal that this process sends to itself.
const signalDeliveryTimeout = time.Second

// dieBySignal ends this process with a signal. It returns only if the signal cannot end the
// process, as in the init process of a container.
func dieBySignal(sig syscall.Signal) {
	if os.Getpid() != 1 && makeSignalFatal(sig) && syscall.Kill(os.Getpid(), sig) == nil {
		time.Sleep(signalDeliveryTimeout)
	}
}
