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
		simulateSecond := func(requests int, took time.Duration, slow int, repairRan bool) {
			for i := range requests {
				if i < slow {
					b.ObserveLatency(time.Second)
				} else {
					b.ObserveLatency(took)
				}
			}
			if repairRan {
				b.repairRanSinceTick.Store(true)
			}
			b.tick()
		}
		const normalLatency = 10 * time.Millisecond
		measureWait := func(cost int) time.Duration {
			began := time.Now()
			if err := b.WaitForThrottle(t.Context(), cost); err != nil {
				t.Error(err)
			}
			if !b.repairRanSinceTick.Swap(false) { // reset, so that the next second counts as idle
				t.Error("WaitForThrottle did not set repairRan")
			}
			return time.Since(began)
		}
		wantApprox := func(what string, got, want time.Duration) {
			t.Helper()
			if got < want*9/10 || got > want*11/10 {
				t.Errorf("%s: %v, want about %v", what, got, want)
			}
		}
		wantApprox("no clients", measureWait(1<<30), 0)
		simulateSecond(minIdleRequests, normalLatency, 1, false)
		if baseline := b.throttle.baselineP99; baseline < normalLatency || baseline > 13*time.Millisecond {
			t.Errorf("baseline = %v", baseline)
		}
		wantApprox("1/16 of the maximum rate", measureWait(4<<20), 4*time.Second)
		baseline := b.throttle.baselineP99
		simulateSecond(200, normalLatency, 5, true) // more than 1% are slow, which raises p99
		wantApprox("slow", measureWait(4<<20), 8*time.Second)
		if !b.clientLatencyHigh.Load() || b.RepairRate() != 1<<19 {
			t.Errorf("%v, %v", b.clientLatencyHigh.Load(), b.RepairRate())
		}
		simulateSecond(200, normalLatency, 5, true)
		simulateSecond(200, normalLatency, 5, true)
		if b.throttle.baselineP99 != baseline {
			t.Error("latency during repair changed the baseline")
		}
		wantApprox("slow for three seconds", measureWait(4<<20), 32*time.Second)
		simulateSecond(200, normalLatency, 1, true)
		wantApprox("no longer slow", measureWait(4<<20), 32*time.Second*4/5)

		if b.RecordPeerRepairRead().Slow {
			t.Error("clients are still reported as slow")
		}
		simulateSecond(200, 2*normalLatency, 0, false)
		if b.throttle.baselineP99 != baseline {
			t.Error("latency during a peer's anti-entropy session changed the baseline")
		}
		simulateSecond(200, normalLatency, 0, false)
		b.ReportPeerClientsSlow()
		simulateSecond(200, normalLatency, 0, true)
		wantApprox("another node's clients", measureWait(4<<20), 8*time.Second)

		for range 4 {
			simulateSecond(10, normalLatency, 1, true)
		}
		if b.clientLatencyHigh.Load() {
			t.Error("clients were reported as slow after too few requests")
		}
		if simulateSecond(10, normalLatency, 1, true); !b.clientLatencyHigh.Load() {
			t.Error("slow clients were not reported at a low request rate")
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := b.WaitForThrottle(ctx, 1<<20); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		for range maxSampleTicks {
			simulateSecond(1, normalLatency, 0, true)
		}
		wantApprox("clients have gone idle", measureWait(1<<30), 0)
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
		take := func() *AntiEntropySlot {
			slot, err := b.AcquireAntiEntropySlot(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return slot
		}
		yielding := take()
		yieldErr := make(chan error, 1)
		go func() { yieldErr <- yielding.Yield(t.Context(), 60) }()
		time.Sleep(time.Second)
		other := take()
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if len(yieldErr) > 0 {
			t.Error("Yield returned while another session held the slot")
		}
		other.Release()
		if err := <-yieldErr; err != nil || b.ThrottledTime() != time.Minute || len(b.antiEntropySem) != 1 {
			t.Errorf("%v, after %v", err, b.ThrottledTime())
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := yielding.Yield(ctx, 1<<10); err == nil || len(b.antiEntropySem) != 0 {
			t.Errorf("Yield returned %v with %d slots held, want an error and 0", err, len(b.antiEntropySem))
		}
		other = take()
		yielding.Release()
		if len(b.antiEntropySem) != 1 {
			t.Error("Release freed another session's slot")
		}
		other.Release()
	})
}
