package antientropy

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/limit/budget"
)

// The runner starts a session shortly after startup, then once per interval, sooner after a
// failure, and when a peer comes back up.
func TestRunnerSchedulesSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newReplicaPair(t)
		r := New(p.opts)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { r.Run(ctx) })
		statsAfter := func(d time.Duration) Stats {
			time.Sleep(d)
			synctest.Wait()
			return r.Stats()
		}
		if got := statsAfter(32 * time.Second); got.Sessions != 1 || got.FailedSessions != 0 {
			t.Errorf("after the start: %+v", got)
		}
		if got := statsAfter(60 * time.Minute); got.Sessions < 6 || got.Sessions > 8 {
			t.Errorf("after an hour: %d sessions", got.Sessions)
		}
		broken := errors.New("broken")
		p.setErrorInjector(func() error { return broken })
		before := statsAfter(12 * time.Minute)
		if before.FailedSessions == 0 || !errors.Is(responderSchedule(r).lastErr, broken) {
			t.Errorf("%+v, %v", before, responderSchedule(r).lastErr)
		}
		if got := statsAfter(2 * time.Minute); got.FailedSessions < before.FailedSessions+2 {
			t.Errorf("%d and then %d failed: not tried again", before.FailedSessions, got.FailedSessions)
		}
		p.setErrorInjector(func() error { return nil })
		p.responderDown.Store(true)
		before = r.Stats()
		if got := statsAfter(time.Hour); got.Sessions != before.Sessions {
			t.Error("started a session with a node that is down")
		}
		p.responderDown.Store(false)
		r.ScheduleNow(responderID)
		if got := statsAfter(2 * time.Second); got.Sessions != before.Sessions+1 ||
			responderSchedule(r).lastErr != nil {
			t.Errorf("after it came back: %+v, before %+v", got, before)
		}
		if oldest, ok := r.OldestSyncTime(); !ok || time.Since(oldest) > 3*time.Second {
			t.Errorf("OldestSyncTime = %v", oldest)
		}
		cancel()
		running.Wait()
	})
}

func TestZeroIntervalDisablesScheduling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newReplicaPair(t, func(o *Options) { o.Interval = 0 })
		r := New(p.opts)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if r.Run(ctx); r.Stats().Sessions != 0 {
			t.Errorf("%+v", r.Stats())
		}
		if _, err := r.Sync(t.Context(), responderID, Scope{}); err != nil {
			t.Errorf("manual session: %v", err)
		}
	})
}

func TestNoSharedPartitions(t *testing.T) {
	p := newReplicaPair(t)
	p.plan = SyncPlan{}
	r := New(p.opts)
	if _, err := r.Sync(t.Context(), responderID, Scope{}); !errors.Is(err, ErrNothingShared) {
		t.Error(err)
	}
}

// Scheduled sessions start only within the repair window. When it closes, the running session stops
// without counting as a failure, and is due again when the window reopens.
func TestRunnerHonorsRepairWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Bool
		var windowChecks atomic.Int64
		p := newReplicaPair(t, func(o *Options) {
			o.Budget = budget.New(budget.Settings{Now: time.Now, InRepairWindow: func(time.Time) bool {
				if open.Load() && windowChecks.Add(1) == 4 {
					open.Store(false) // close the window mid-session
				}
				return open.Load()
			}})
		})
		for i := range 20 {
			p.put(itemKey(bucketA, fmt.Sprint("item-", i), ""), p.newState("one"), i%2)
		}
		r := New(p.opts)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { r.Run(ctx) })
		statsAfter := func(d time.Duration) Stats {
			time.Sleep(d)
			synctest.Wait()
			return r.Stats()
		}
		if got := statsAfter(time.Hour); got.Sessions != 0 {
			t.Errorf("outside of the window: %+v", got)
		}
		if _, err := r.Sync(t.Context(), responderID, Scope{Partitions: []int{0}}); err != nil || r.Stats().Sessions != 1 {
			t.Errorf("manual session: %v", err)
		}
		open.Store(true)
		got := statsAfter(time.Minute)
		if open.Load() || got.Sessions != 2 || got.FailedSessions != 0 || got.FetchedItems+got.PushedItems == 0 ||
			got.FetchedItems+got.PushedItems == 20 {
			t.Errorf("interrupted session: %+v after %d window checks", got, windowChecks.Load())
		}
		if oldest, _ := r.OldestSyncTime(); time.Since(oldest) < time.Minute || responderSchedule(r).lastErr != nil {
			t.Errorf("%+v", responderSchedule(r))
		}
		if again := statsAfter(time.Hour); again.Sessions != got.Sessions {
			t.Errorf("sessions ran after the window closed: %+v", again)
		}
		open.Store(true)
		if got := statsAfter(2 * time.Second); got.Sessions != 3 ||
			time.Since(responderSchedule(r).lastSuccess) > 2*time.Second {
			t.Errorf("when it opened again: %+v", got)
		}
		p.requireEqual()
		cancel()
		running.Wait()
	})
}

// responderSchedule returns a copy of r's sync schedule for the responder.
func responderSchedule(r *Runner) peerSchedule {
	r.mu.Lock()
	defer r.mu.Unlock()
	return *r.peers[responderID]
}
