//go:build unix

package leasecmd

import (
	"syscall"
	"testing"
	"time"
)

func TestKillPolicy(t *testing.T) {
	w := killPolicy{killDeadlines: killDeadlines{sigtermAt: 10, sigkillAt: 14}}
	for _, step := range []struct {
		now  time.Duration
		sig  syscall.Signal
		next time.Duration
	}{{0, 0, 10}, {9, 0, 1}, {10, syscall.SIGTERM, 4}, {11, 0, 3}, {14, syscall.SIGKILL, 0}} {
		if sig, next := w.dueSignal(step.now); sig != step.sig || next != step.next {
			t.Errorf("at %d: signal %v, then %d", step.now, sig, next)
		}
		w.extendDeadlines(killDeadlines{sigtermAt: 10, sigkillAt: 14})
	}
	if w.extendDeadlines(killDeadlines{sigtermAt: 100, sigkillAt: 140}); w.sigkillAt != 14 {
		t.Error("the SIGKILL deadline was extended after SIGTERM")
	}
	w = killPolicy{killDeadlines: killDeadlines{sigtermAt: 10, sigkillAt: 14}}
	if w.extendDeadlines(killDeadlines{sigtermAt: 20, sigkillAt: 24}); w.sigkillAt != 24 {
		t.Error("a renewal did not extend the SIGKILL deadline")
	}
	if sig, _ := w.dueSignal(30); sig != syscall.SIGKILL {
		t.Errorf("signal after both deadlines = %v, want SIGKILL", sig)
	}
}
