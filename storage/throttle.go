package storage

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/workers"
)

const (
	// throttleSampleInterval is how often writers examine the state of the LSM tree.
	throttleSampleInterval = 100 * time.Millisecond
	// maxHealthySublevels is the number of L0 sublevels above which compactions are behind. A read
	// searches every sublevel.
	maxHealthySublevels = 2
	// Blob file rewrites are behind if obsolete values exceed both maxHealthyGarbageBytes and
	// maxHealthyGarbageRatio of all values. Pebble rewrites blob files only when no other compaction
	// is due, so under constant load the garbage would otherwise grow without bound.
	maxHealthyGarbageBytes = 1 << 30
	maxHealthyGarbageRatio = .4

	// minDelayPerKiB and maxDelayPerKiB bound the delay of throttled writes.
	minDelayPerKiB = 10 * time.Microsecond
	maxDelayPerKiB = 10 * time.Millisecond
	// maxWriteDelay limits the delay of one write or batch, so that throttling alone does not make it
	// miss its deadline.
	maxWriteDelay = 250 * time.Millisecond
)

// compactionBacklog describes the background work that the LSM tree needs.
type compactionBacklog struct {
	sublevels int // in L0
	// valueBytes is the size of all values in blob files, and garbageBytes that of the obsolete ones.
	valueBytes, garbageBytes uint64
}

func (b compactionBacklog) isBehind() bool {
	return b.sublevels > maxHealthySublevels || b.garbageBytes > maxHealthyGarbageBytes &&
		float64(b.garbageBytes) > maxHealthyGarbageRatio*float64(b.valueBytes)
}

// nextDelayPerKiB returns the write delay that follows current, which was chosen elapsed ago. The
// delay grows exponentially while compactions are behind, and halves for each sample interval
// otherwise. It thus settles near the rate that the machine sustains, whatever that is.
func nextDelayPerKiB(current, elapsed time.Duration, backlog compactionBacklog) time.Duration {
	if backlog.isBehind() {
		return min(max(current*3/2, minDelayPerKiB), maxDelayPerKiB)
	}
	if next := current >> (elapsed / throttleSampleInterval); next >= minDelayPerKiB {
		return next
	}
	return 0
}

// writeThrottle delays new versions while compactions are behind, long before Pebble would stall
// all writes. The delay is proportional to size, so it slows a bulk load much more than small
// writes. Merges are not delayed, because a replica that fell behind would cause more work, not
// less.
type writeThrottle struct {
	start       time.Time
	lastSample  atomic.Int64 // time.Duration since start
	delayPerKiB atomic.Int64 // time.Duration
	totalDelay  atomic.Int64 // time.Duration, summed over all writes
}

// throttleWrite delays a write of the given size if compactions are behind. It returns early if ctx
// ends, and waits for at most a quarter of the time until its deadline.
func (e *engine) throttleWrite(ctx context.Context, sizeBytes int) {
	t := &e.throttle
	now, last := time.Since(t.start), time.Duration(t.lastSample.Load())
	if now-last >= throttleSampleInterval && t.lastSample.CompareAndSwap(int64(last), int64(now)) {
		t.delayPerKiB.Store(int64(nextDelayPerKiB(time.Duration(t.delayPerKiB.Load()), now-last, e.backlog())))
	}
	delay := min(time.Duration(t.delayPerKiB.Load()*int64(sizeBytes)>>10), maxWriteDelay)
	if delay == 0 {
		return
	}
	if deadline, ok := ctx.Deadline(); ok {
		delay = max(0, min(delay, time.Until(deadline)/4))
	}
	t.totalDelay.Add(int64(delay))
	workers.Sleep(ctx, delay)
}

func (e *engine) backlog() compactionBacklog {
	m := e.db.Metrics()
	b := compactionBacklog{sublevels: int(m.Levels[0].Sublevels), valueBytes: m.BlobFiles.ValueSize}
	if !e.valueSeparation.isPaused() { // delaying writes would not help
		b.garbageBytes = saturatingSub(m.BlobFiles.ValueSize, m.BlobFiles.ReferencedValueSize)
	}
	return b
}

// storedSize estimates the bytes that p adds to the database.
func (p *PutRequest) storedSize() int {
	return len(p.Key.Partition) + len(p.Key.Sort) + len(p.Write.Value) + itemOverheadBytes
}
