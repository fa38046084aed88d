package storage

import (
	"math"
	"testing"
)

func TestAutomaticReserve(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for _, c := range []struct{ disk, memTable, want uint64 }{
		{0, 64 * mib, 0},
		{16 * mib, 64 * mib, 4 * mib},       // capped at a quarter of the disk
		{gib, 64 * mib, 256 * mib},          // all memtables, capped at a quarter
		{gib, mib, 64 * mib},                // the minimum
		{4 * gib, mib, 4 * gib / 20},        // 5% of the disk
		{10 * gib, 64 * mib, 10 * gib / 20}, // 5% exceeds the memtables
		{1 << 44, 64 * mib, gib},            // the maximum
		{1 << 44, gib, 5 * gib},             // the memtables override the maximum
	} {
		if got := defaultDiskReserve(c.disk, c.memTable); got != c.want {
			t.Errorf("disk of %d, memtable of %d: %d, want %d", c.disk, c.memTable, got, c.want)
		}
	}
}

func TestSpaceLevels(t *testing.T) {
	r := spaceThresholds{reserve: 800, ballast: 100}
	for _, c := range []struct {
		now       spaceLevel
		free      uint64
		noBallast bool
		want      spaceLevel
	}{
		{spaceOK, math.MaxUint64, false, spaceOK},
		{spaceOK, 800, false, spaceOK},
		{spaceOK, 799, false, spaceFull},
		{spaceOK, 200, false, spaceFull},
		{spaceOK, 199, false, spaceCritical},
		{spaceOK, 0, false, spaceCritical},
		// The space needed to recreate the ballast is not available for writes.
		{spaceOK, 900, true, spaceOK},
		{spaceOK, 899, true, spaceFull},
		{spaceOK, 199, true, spaceCritical},
		// Hysteresis: a full store needs an extra eighth of the reserve to accept writes again.
		{spaceFull, 800, false, spaceFull},
		{spaceFull, 899, false, spaceFull},
		{spaceFull, 900, false, spaceOK},
		{spaceFull, 999, true, spaceFull},
		{spaceFull, 1000, true, spaceOK},
		{spaceFull, 199, false, spaceCritical},
		{spaceCritical, 0, true, spaceCritical},
		{spaceCritical, 200, true, spaceFull},
		{spaceCritical, 899, false, spaceFull},
		{spaceCritical, 900, false, spaceOK},
	} {
		if got := r.nextLevel(c.now, c.free, c.noBallast); got != c.want {
			t.Errorf("level %d, %d free, spent %t: %d, want %d", c.now, c.free, c.noBallast, got, c.want)
		}
	}
}

// Deleting or recreating the ballast must not change whether the store accepts writes. Otherwise
// the store would oscillate forever.
func TestBallastDoesNotCauseOscillation(t *testing.T) {
	r := spaceThresholds{reserve: 800, ballast: 500}
	for free := uint64(0); free < 3000; free++ {
		for _, now := range []spaceLevel{spaceOK, spaceFull, spaceCritical} {
			kept, noBallast := r.nextLevel(now, free, false), r.nextLevel(now, free+r.ballast, true)
			if (kept == spaceOK) != (noBallast == spaceOK) {
				t.Fatalf("level %d, %d free: %d with the ballast, %d without", now, free, kept, noBallast)
			}
		}
	}
}

func TestSaturatingSub(t *testing.T) {
	for _, c := range []struct{ free, used, want uint64 }{{5, 3, 2}, {3, 3, 0}, {3, 5, 0}, {3, math.MaxUint64, 0}} {
		if got := saturatingSub(c.free, c.used); got != c.want {
			t.Errorf("%d of %d: %d", c.used, c.free, got)
		}
	}
}

// Blob file rewrites start only while free space is above the critical threshold. The threshold
// must therefore fit a rewrite's largest output: a last-level file plus one value.
func TestCriticalThresholdFitsRewrite(t *testing.T) {
	const memTable, largest = 32 << 20, 16 << 20
	po := pebbleOptions(Options{MemTableBytes: memTable}, newFailStopFS(nil, nil, nil, nil, &valueSeparation{}),
		nil, nil)
	po.EnsureDefaults()
	for disk := uint64(1 << 30); disk <= 1<<44; disk *= 2 {
		base := 6
		for size := disk; size > uint64(po.LBaseMaxBytes) && base > 1; size /= 10 {
			base--
		}
		need := uint64(po.TargetFileSize(6, base)) + largest
		if free := (spaceThresholds{reserve: defaultDiskReserve(disk, memTable)}).criticalThreshold(); free < need {
			t.Errorf("a %d MiB disk has a critical threshold of %d MiB, but a rewrite may need %d MiB", disk>>20, free>>20,
				need>>20)
		}
	}
}
