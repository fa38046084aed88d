//go:build unix

package proctest

import (
	"testing"
	"time"

	"github.com/starling-db/starling/test/long"
)

// maxResidentBytes is the limit on a node's resident bytes, given the small buffers in these tests.
const maxResidentBytes = 256 << 20

// TestLoadShedding offers a cluster four times its peak throughput. The cluster must shed the excess
// load, keep its memory bounded, and serve requests afterward. With -strict-figures the test runs
// three times, and the cluster must also sustain most of its peak throughput and soon return to its
// earlier latency.
func TestLoadShedding(t *testing.T) {
	long.Test(t)
	c := New(t, Options{})
	tr := newTraffic(c)
	all, finish := startResourceSampling(c)
	const callers = 128
	rounds := 1
	if *enforceTargetsFlag {
		rounds = 3
	}
	peak := tr.closedLoop(callers, *loadTimeFlag).rate()
	baseline := tr.openLoop(peak/5, *loadTimeFlag)
	t.Logf("calm:  %v%s", baseline, baseline.errorSummary())
	var shares []float64
	var recovered time.Duration
	for range rounds {
		full := tr.closedLoop(callers, *loadTimeFlag)
		over := tr.openLoop(4*full.rate(), *loadTimeFlag)
		t.Logf("peak:  %v%s", full, full.errorSummary())
		t.Logf("over:  %v%s", over, over.errorSummary())
		shares = append(shares, over.rate()/full.rate())
		over.checkErrorCodes(t)
		if *enforceTargetsFlag {
			recovered = max(recovered, waitForRecovery(t, tr, peak/5, baseline))
		}
		tr.checkAvailable()
	}
	finish()
	peakBytes := 0.0
	for _, s := range all {
		for _, row := range s.rows {
			peakBytes = max(peakBytes, row[0])
		}
	}
	t.Logf("throughput at 4 times the peak load: %.2f of the peak; all runs: %.2f", median(shares), shares)
	if *enforceTargetsFlag {
		t.Logf("latency recovered %v after the overload", recovered.Round(time.Millisecond))
	}
	t.Logf("peak memory of a node: %.0f MiB", peakBytes/(1<<20))
	const minRatio = 0.8
	if got := median(shares); *enforceTargetsFlag && got < minRatio {
		t.Errorf("throughput at 4 times the peak load: %.2f of the peak, want at least %.2f", got, minRatio)
	}
	if peakBytes > maxResidentBytes {
		t.Errorf("a node used %.0f MiB, want at most %d", peakBytes/(1<<20), maxResidentBytes>>20)
	}
}

// waitForRecovery returns the time until a light load is again served as in the baseline phase before. The
// p99 of so few operations is noisy, so it may be up to three times the baseline or 50 ms,
// whichever is greater.
func waitForRecovery(t *testing.T, tr *traffic, rate float64, before loadPhase) time.Duration {
	t.Helper()
	const limit, window = 30 * time.Second, time.Second
	begun := time.Now()
	for {
		at := time.Now()
		now := tr.openLoop(rate, window)
		if now.successRatio() > 0.99 && now.percentile(0.99) <= max(3*before.percentile(0.99), 50*time.Millisecond) {
			return at.Sub(begun)
		}
		if time.Since(begun) > limit {
			t.Errorf("not recovered %v after the overload: %v; baseline: %v%s", limit, now, before, now.errorSummary())
			return limit
		}
	}
}
