package storage

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestCompactionBacklogIsBehind(t *testing.T) {
	const gib = 1 << 30
	for _, c := range []struct {
		backlog compactionBacklog
		want    bool
	}{
		{compactionBacklog{}, false},
		{compactionBacklog{sublevels: maxHealthySublevels}, false},
		{compactionBacklog{sublevels: maxHealthySublevels + 1}, true},
		{compactionBacklog{sublevels: 2, readAmp: maxHealthyReadAmp}, false},
		{compactionBacklog{sublevels: 2, readAmp: maxHealthyReadAmp + 1}, true},
		{compactionBacklog{sublevels: 1, readAmp: 7}, false},
		{compactionBacklog{valueBytes: gib, garbageBytes: gib}, false},
		{compactionBacklog{valueBytes: 2 * gib, garbageBytes: gib + 1}, true},
		{compactionBacklog{valueBytes: 10 * gib, garbageBytes: 4 * gib}, false},
		{compactionBacklog{valueBytes: 10 * gib, garbageBytes: 4*gib + 1}, true},
	} {
		if got := c.backlog.isBehind(); got != c.want {
			t.Errorf("%+v: got %t, want %t", c.backlog, got, c.want)
		}
	}
}

func TestNextDelayPerKiB(t *testing.T) {
	const interval, ms = throttleSampleInterval, time.Millisecond
	healthy, behind := compactionBacklog{}, compactionBacklog{sublevels: maxHealthySublevels + 1}
	for name, c := range map[string]struct {
		current, elapsed time.Duration
		backlog          compactionBacklog
		want             time.Duration
	}{
		"stays off":                {0, interval, healthy, 0},
		"starts at the minimum":    {0, interval, behind, minDelayPerKiB},
		"grows by half":            {2 * ms, interval, behind, 3 * ms},
		"grows once per sample":    {2 * ms, time.Hour, behind, 3 * ms},
		"stops at the maximum":     {maxDelayPerKiB - 1, interval, behind, maxDelayPerKiB},
		"halves":                   {8 * ms, interval, healthy, 4 * ms},
		"halves for each interval": {8 * ms, 3 * interval, healthy, ms},
		"reaches the minimum":      {2 * minDelayPerKiB, interval, healthy, minDelayPerKiB},
		"ends below the minimum":   {minDelayPerKiB, interval, healthy, 0},
		"ends after a long pause":  {maxDelayPerKiB, 1000 * time.Hour, healthy, 0},
	} {
		if got := nextDelayPerKiB(c.current, c.elapsed, c.backlog); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// putDelay waits for one throttle sample interval, and then returns the simulated duration of a Put
// of sizeBytes.
func (s *testStore) putDelay(ctx context.Context, t *testing.T, sizeBytes int) time.Duration {
	t.Helper()
	time.Sleep(throttleSampleInterval)
	begin := time.Now()
	p := PutRequest{Key: testKey(fmt.Sprint(begin.UnixNano()), ""), Write: s.newWrite(strings.Repeat("v", sizeBytes))}
	_, _, err := s.Put(ctx, p)
	must(t, err)
	return time.Since(begin)
}

// openThrottled opens a store whose compactions are suspended, and writes until the delay is at its
// maximum. It must run in a synctest bubble.
func openThrottled(t *testing.T) *testStore {
	s := openTestStore(t, vfs.NewMem())
	s.engine.valueSeparation.blobsVerified.Store(false) // the scheduler now grants no compactions
	for range maxDeferredSublevels + maxHealthySublevels + 1 {
		if d := s.putDelay(t.Context(), t, 1<<10); d != 0 {
			t.Fatalf("a write was delayed by %v with %+v", d, s.engine.sampleBacklog(0))
		}
		s.overwrite(t, testKey("overlap", ""), "v")
		must(t, dbOf(s.engine).Flush())
	}
	for previous := time.Duration(0); previous < maxDelayPerKiB; {
		d := s.putDelay(t.Context(), t, 1<<10)
		if d <= previous {
			t.Fatalf("the delay went from %v to %v with %+v", previous, d, s.engine.sampleBacklog(0))
		}
		previous = d
	}
	return s
}

func TestThrottleEndsWhenCompactionsCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openThrottled(t)
		s.engine.valueSeparation.blobsVerified.Store(true)
		time.Sleep(compactionCheckInterval)
		synctest.Wait()
		for previous := 2 * maxDelayPerKiB; previous > 0; {
			d := s.putDelay(t.Context(), t, 1<<10)
			if d >= previous {
				t.Fatalf("the delay went from %v to %v with %+v", previous, d, s.engine.sampleBacklog(0))
			}
			previous = d
		}
	})
}

func TestThrottleDelayLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openThrottled(t)
		if d := s.putDelay(t.Context(), t, 1); d == 0 || d > maxDelayPerKiB/4 {
			t.Errorf("a small write was delayed by %v", d)
		}
		ctx, cancel := context.WithTimeout(t.Context(), throttleSampleInterval+throttleDeadlineMargin+10*time.Millisecond)
		defer cancel()
		if d := s.putDelay(ctx, t, 100<<10); d != 10*time.Millisecond {
			t.Errorf("a write with 10ms to spare was delayed by %v, want 10ms", d)
		}
		puts, begin := s.newPuts("k", 100, strings.Repeat("v", 1<<10)), time.Now()
		s.mergeBatch(t, puts)
		if d := time.Since(begin); d != 0 {
			t.Errorf("a merge was delayed by %v", d)
		}
		s.putBatch(t, s.newPuts("other", 100, strings.Repeat("v", 1<<10)))
		if d := time.Since(begin); d != maxWriteDelay {
			t.Errorf("a large batch was delayed by %v, want %v", d, maxWriteDelay)
		}
	})
}

func TestWriteDoesNotWaitForManifestSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const syncTime = 300 * time.Millisecond
		syncing := make(chan struct{})
		slow := &faultInjector{}
		slow.shouldFail = func(op errorfs.Op) bool {
			isSync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData
			if isSync && strings.Contains(op.Path, "MANIFEST") && slow.enabled.Swap(false) {
				close(syncing)
				time.Sleep(syncTime)
			}
			return false
		}
		s := openTestStore(t, errorfs.Wrap(vfs.NewMem(), slow))
		s.overwrite(t, testKey("k", ""), "v")
		slow.enabled.Store(true)
		flushed, err := dbOf(s.engine).AsyncFlush()
		must(t, err)
		<-syncing
		if d := s.putDelay(t.Context(), t, 1); d != maxSampleWait {
			t.Errorf("a write took %v during a slow fsync of the MANIFEST, want %v", d, maxSampleWait)
		}
		<-flushed
	})
}
