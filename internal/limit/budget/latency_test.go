package budget

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// The upper bound of a latency's bucket exceeds that latency, but by no more than 25%.
func TestLatencyBuckets(t *testing.T) {
	last := 0
	for us := int64(0); us < 3600*1_000_000; us += 1 + us/7 {
		took := time.Duration(us) * time.Microsecond
		slot := latencyBucket(took)
		if end := bucketUpperBound(slot); end <= took || end > took+took/4+time.Microsecond {
			t.Fatalf("%v is counted in slot %d, which ends with %v", took, slot, end)
		}
		if slot < last {
			t.Fatalf("%v is in a lower bucket than a shorter latency", took)
		}
		last = slot
	}
	for _, took := range []time.Duration{-time.Second, 1000 * time.Hour} {
		if slot := latencyBucket(took); slot < 0 || slot >= numLatencyBuckets {
			t.Errorf("%v is counted in slot %d", took, slot)
		}
	}
}

func TestClientLatencyThrottlesRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Settings{RepairRate: 16 << 20, MaxSlowdown: 2, Now: time.Now})
		// Simulates one second of client requests. slow is the number of requests that take a full
		// second; the others have the given latency.
		second := func(requests int, took time.Duration, slow int, worked bool) {
			for i := range requests {
				if i < slow {
					b.ObserveLatency(time.Second)
				} else {
					b.ObserveLatency(took)
				}
			}
			if worked {
				b.repairRan.Store(true)
			}
			b.tick()
		}
		const usually = 10 * time.Millisecond
		waited := func(cost int) time.Duration {
			began := time.Now()
			if err := b.WaitForThrottle(t.Context(), cost); err != nil {
				t.Error(err)
			}
			if !b.repairRan.Swap(false) { // reset, so that the next second counts as idle
				t.Error("WaitForThrottle did not set repairRan")
			}
			return time.Since(began)
		}
		about := func(what string, got, want time.Duration) {
			t.Helper()
			if got < want*9/10 || got > want*11/10 {
				t.Errorf("%s: %v, want about %v", what, got, want)
			}
		}
		about("no clients", waited(1<<30), 0)
		second(200, usually, 1, false)
		if usual := b.throttle.baseline; usual < usually || usual > 13*time.Millisecond {
			t.Errorf("baseline = %v", usual)
		}
		about("1/16 of the maximum rate", waited(4<<20), 4*time.Second)
		usual := b.throttle.baseline
		second(200, usually, 5, true) // more than 1% are slow, which raises p99
		about("slow", waited(4<<20), 8*time.Second)
		if !b.clientsSlow.Load() || b.RepairRate() != 1<<19 {
			t.Errorf("%v, %v", b.clientsSlow.Load(), b.RepairRate())
		}
		second(200, usually, 5, true)
		second(200, usually, 5, true)
		if b.throttle.baseline != usual {
			t.Error("latency during repair changed the baseline")
		}
		about("slow for three seconds", waited(4<<20), 32*time.Second)
		second(200, usually, 1, true)
		about("no longer slow", waited(4<<20), 32*time.Second*4/5)

		if _, slow := b.OnPeerRead(); slow {
			t.Error("clients are still reported as slow")
		}
		second(200, 2*usually, 0, false)
		if b.throttle.baseline != usual {
			t.Error("latency during a peer's anti-entropy session changed the baseline")
		}
		second(200, usually, 0, false)
		b.ReportPeerClientsSlow()
		second(200, usually, 0, true)
		about("another node's clients", waited(4<<20), 8*time.Second)

		for range 4 {
			second(10, usually, 1, true)
		}
		if b.clientsSlow.Load() {
			t.Error("clients were reported as slow after too few requests")
		}
		if second(10, usually, 1, true); !b.clientsSlow.Load() {
			t.Error("slow clients were not reported at a low request rate")
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := b.WaitForThrottle(ctx, 1<<20); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		for range maxSampleTicks {
			second(1, usually, 0, true)
		}
		about("clients have gone idle", waited(1<<30), 0)
	})
}

// While an anti-entropy session waits in Yield, another session can take its slot, and the wait
// counts as throttled time. A session whose Yield fails must not release the other session's slot.
func TestYieldReleasesSessionSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Settings{RepairRate: 1, Now: time.Now})
		b.adaptiveLimiter.SetLimit(1)
		if err := b.WaitForThrottle(t.Context(), adaptiveBurstBytes); err != nil {
			t.Fatal(err)
		}
		take := func() *SessionSlot {
			turn, err := b.AcquireSlot(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return turn
		}
		patient := take()
		let := make(chan error, 1)
		go func() { let <- patient.Yield(t.Context(), 60) }()
		time.Sleep(time.Second)
		other := take()
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if len(let) > 0 {
			t.Error("Yield returned while another session held the slot")
		}
		other.Release()
		if err := <-let; err != nil || b.ThrottledTime() != time.Minute || len(b.antiEntropySem) != 1 {
			t.Errorf("%v, after %v", err, b.ThrottledTime())
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := patient.Yield(ctx, 1<<10); err == nil || len(b.antiEntropySem) != 0 {
			t.Errorf("Yield returned %v with %d slots held, want an error and 0", err, len(b.antiEntropySem))
		}
		other = take()
		patient.Release()
		if len(b.antiEntropySem) != 1 {
			t.Error("Release freed another session's slot")
		}
		other.Release()
	})
}
