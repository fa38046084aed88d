package antientropy

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/ring"
)

// scriptedHints answers the nth count, starting at 1, with script(n) hints for target.
type scriptedHints struct {
	target ring.NodeID
	script func(n uint64) (hints uint64, complete bool)
	counts uint64
}

func (s *scriptedHints) CountHints(context.Context) (map[ring.NodeID]uint64, bool) {
	s.counts++
	hints, complete := s.script(s.counts)
	return map[ring.NodeID]uint64{s.target: hints}, complete
}

func (s *scriptedHints) IsReceiving() bool { return false }

func TestHandoffWaitForFewLargeItems(t *testing.T) {
	for name, test := range map[string]struct {
		check     handoffCheck
		wantWaits int
	}{
		"no hints":  {handoffCheck{complete: true, distant: true, receiving: true}, 0},
		"uncounted": {handoffCheck{distant: true}, maxStalledChecks},
		"near":      {handoffCheck{hints: 1}, 0},
		"distant":   {handoffCheck{hints: 1, distant: true}, maxStalledChecks},
		"receiving": {handoffCheck{hints: 1, receiving: true}, maxHandoffChecks},
	} {
		waits := 0
		for w := new(handoffWait); w.observe(test.check); {
			waits++
		}
		if waits != test.wantWaits {
			t.Errorf("%s: waited %d times, want %d", name, waits, test.wantWaits)
		}
	}
}

func TestScheduledSessionWaitsForHandoff(t *testing.T) {
	self := ring.NodeID{1}
	draining := func(n uint64) (uint64, bool) { return 2000 * (20 - n), true }
	endless := func(n uint64) (uint64, bool) { return 1e6 - n, true }
	for name, test := range map[string]struct {
		target     ring.NodeID
		script     func(uint64) (uint64, bool)
		flaps      bool
		wantCounts int // until the session starts
	}{
		"to the peer":     {responderID, draining, false, 20},
		"to this node":    {self, draining, false, 20},
		"to a third node": {ring.NodeID{3}, draining, false, 1},
		"few hints":       {self, func(uint64) (uint64, bool) { return maxIgnoredHints, true }, false, 1},
		"stalled":         {self, func(uint64) (uint64, bool) { return 5000, true }, false, maxStalledChecks + 1},
		"silent holder":   {self, func(n uint64) (uint64, bool) { return 2000 / n, n == 1 }, false, maxStalledChecks + 1},
		"endless":         {responderID, endless, false, maxHandoffChecks + 1},
		"flapping peer":   {responderID, endless, true, maxHandoffChecks + 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hints := &scriptedHints{target: test.target, script: test.script}
				p := newReplicaPair(t)
				p.opts.Self = self
				p.opts.Hints = hints
				r := New(p.opts)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
				var running sync.WaitGroup
				running.Go(func() { r.Run(ctx) })
				for r.Stats().Sessions == 0 && ctx.Err() == nil {
					if test.flaps {
						r.ScheduleNow(responderID)
					}
					time.Sleep(time.Minute)
					synctest.Wait()
				}
				time.Sleep(2 * p.opts.Interval) // later sessions count no hints
				cancel()
				running.Wait()
				if _, err := r.Sync(t.Context(), responderID, Scope{}); err != nil { // nor do requested ones
					t.Error(err)
				}
				if int(hints.counts) != test.wantCounts || r.Stats().Sessions < 3 {
					t.Errorf("counted the hints %d times, want %d; %+v", hints.counts, test.wantCounts, r.Stats())
				}
			})
		})
	}
}
