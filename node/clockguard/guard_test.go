package clockguard

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/storage"
)

// A reading from a wrong clock must never become the HLC upper bound, no matter when the clock
// jumps. Otherwise the node would have to wait until that time.
func TestWrongClockDoesNotRaiseUpperBound(t *testing.T) {
	store, err := storage.Open(storage.Options{Dir: "data", FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	const offset = 500 * time.Millisecond
	begun := time.UnixMilli(1e12)
	var readings, correctReadings atomic.Int64 // clock readings so far; readings before the 1 h jump
	clock := causal.NewClock(func() time.Time {
		if readings.Add(1) > correctReadings.Load() {
			return begun.Add(time.Hour)
		}
		return begun
	}, offset, 0)
	k := New(clock, store, nil, func() time.Duration { return 0 }, time.Second)
	k.SetConfirmer(disagreeingPeers{})
	maxBound := causal.NewHLC(begun.Add(2*offset).UnixMilli(), 0)
	correctReadings.Store(1)
	if err := k.RaiseUpperBound(t.Context(), 0); err != nil || clock.Bound() > maxBound {
		t.Errorf("clock jumped after the first reading: bound %v, %v", clock.Bound(), err)
	}
	if err := k.RaiseUpperBound(t.Context(), 0); !errors.Is(err, rpcerr.ErrClockJumped) {
		t.Errorf("an hour ahead: %v", err)
	}
	correctReadings.Store(1 << 40)
	wanted := causal.NewHLC(begun.Add(time.Hour).UnixMilli(), 0)
	if err := k.RaiseUpperBound(t.Context(), wanted); err != nil ||
		clock.Bound() > maxBound || store.HLCBound() > maxBound {
		t.Errorf("future timestamp requested after the clock was corrected: bound %v, %v", clock.Bound(), err)
	}
}

type disagreeingPeers struct{}

func (disagreeingPeers) ConfirmClock(context.Context) bool { return false }

type confirmerFunc func() bool

func (f confirmerFunc) ConfirmClock(context.Context) bool { return f() }

func TestUnconfirmedJumpDoesNotAdvanceClock(t *testing.T) {
	begun := time.UnixMilli(1e12)
	jumped := begun.Add(time.Hour)
	now := begun
	clock := causal.NewClock(func() time.Time { return now }, time.Second, 0)
	g := New(clock, nil, nil, func() time.Duration { return 0 }, time.Second)
	g.MarkWallClockVerified()

	now = jumped
	if err := clock.Observe(clock.Peek()); !errors.Is(err, causal.ErrClockOffset) {
		t.Errorf("observing the time after the jump: %v", err)
	}
	if got := g.PeekVerified().Time(); !got.Equal(begun) {
		t.Errorf("the verified time is %v, want %v", got, begun)
	}

	g.SetConfirmer(confirmerFunc(func() bool { now = begun; return true }))
	if err := g.CheckWallClock(t.Context()); !errors.Is(err, rpcerr.ErrClockJumped) {
		t.Errorf("the clock was corrected during the confirmation: %v", err)
	}

	now = jumped
	if err := g.Observe(uint64(clock.Peek())); err != nil {
		t.Errorf("observing a peer that has confirmed the same jump: %v", err)
	}
	if err := clock.Observe(clock.Peek().Next()); err != nil {
		t.Errorf("observing a ballot of that peer: %v", err)
	}
}

// runGuard runs a Guard until the test ends. It returns a count of the wall clock's readings.
func runGuard(t *testing.T, maxOffset time.Duration) (*Guard, *atomic.Int64) {
	store, err := storage.Open(storage.Options{Dir: "data", FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	start, readings := time.Now(), new(atomic.Int64)
	clock := causal.NewClock(func() time.Time { readings.Add(1); return time.Now() }, maxOffset, 0)
	g := New(clock, store, nil, func() time.Duration { return time.Since(start) }, time.Second)
	var running sync.WaitGroup
	running.Go(func() { g.Run(t.Context()) })
	t.Cleanup(func() {
		running.Wait()
		_ = store.Close()
	})
	return g, readings
}

func TestIdleGuardWakesRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, readings := runGuard(t, 500*time.Millisecond)
		synctest.Sleep(10 * time.Second)
		const readingsPerCheck = 2
		if checks := readings.Load() / readingsPerCheck; checks == 0 || checks > 51 {
			t.Errorf("the guard made %d checks in 10 s, want 1 to 51", checks)
		}
	})
}

// Only the first write after an idle period may wait for the disk, whenever it arrives.
func TestGuardKeepsAheadOfWritesAfterIdlePeriod(t *testing.T) {
	for _, maxOffset := range []time.Duration{250 * time.Millisecond, 500 * time.Millisecond, 2 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			g, _ := runGuard(t, maxOffset)
			for phase := time.Duration(0); phase < idleAfter; phase += 23 * time.Millisecond {
				synctest.Sleep(5*time.Second + phase)
				if _, err := g.NowAfter(0); err != nil {
					t.Fatal(err)
				}
				for range 2 * maxOffset / (10 * time.Millisecond) {
					synctest.Sleep(10 * time.Millisecond)
					if _, err := g.clock.Now(); err != nil {
						t.Fatalf("maximum offset %v, phase %v: %v", maxOffset, phase, err)
					}
				}
			}
		})
	}
}
