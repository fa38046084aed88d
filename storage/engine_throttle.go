package storage

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// throttleSampleInterval is how often writers examine the state of the LSM tree.
	throttleSampleInterval = 100 * time.Millisecond
	// maxSampleWait is how long a write waits for the sample that it has started.
	maxSampleWait = time.Millisecond
	// maxHealthySublevels is the number of L0 sublevels above which compactions are behind. A read
	// searches every sublevel.
	maxHealthySublevels = 2
	// Compactions are also behind if L0 has more than one sublevel and the read amplification
	// (sublevels plus nonempty lower levels) exceeds maxHealthyReadAmp.
	maxHealthyReadAmp = 4
	// Blob file rewrites are behind if obsolete values exceed both maxHealthyGarbageBytes and
	// maxHealthyGarbageRatio of all values. Pebble rewrites blob files only when no other compaction
	// is due, so under constant load the garbage would otherwise grow without bound.
	maxHealthyGarbageBytes = 1 << 30
	maxHealthyGarbageRatio = .4

	// minDelayPerKiB and maxDelayPerKiB bound the delay of throttled writes.
	minDelayPerKiB = 10 * time.Microsecond
	maxDelayPerKiB = 10 * time.Millisecond
	// maxWriteDelay limits the delay of one write or batch.
	maxWriteDelay = 250 * time.Millisecond
	// throttleDeadlineMargin keeps throttling from making a request time out. A delay always ends
	// at least this long before the request's deadline, even if the request makes many writes.
	throttleDeadlineMargin = 500 * time.Millisecond
	// If no blob file rewrite has run for blobRewriteStarvedAfter, the throttle assumes that other
	// compactions are crowding rewrites out.
	blobRewriteStarvedAfter = time.Second
)

// compactionBacklog describes the background work that the LSM tree needs. It omits the sublevels
// whose compaction was deferred on purpose (see l0Deferral).
type compactionBacklog struct {
	sublevels int // number of L0 sublevels
	readAmp   int // read amplification: L0 sublevels plus nonempty lower levels
	// valueBytes is the size of all values in blob files. garbageBytes is the size of the obsolete
	// values that are waiting for a blob file rewrite while Pebble is busy with other compactions.
	valueBytes, garbageBytes uint64
}

// isBehind reports whether compactions or blob file rewrites lag so far that writes should be
// delayed.
func (b compactionBacklog) isBehind() bool {
	return b.sublevels > maxHealthySublevels || b.sublevels > 1 && b.readAmp > maxHealthyReadAmp ||
		b.garbageBytes > maxHealthyGarbageBytes && float64(b.garbageBytes) > maxHealthyGarbageRatio*float64(b.valueBytes)
}

// nextDelayPerKiB returns the new write delay. current is the present delay, and elapsed is the
// time since it was set. The delay grows exponentially while compactions are behind, and halves for
// each sample interval otherwise. The write rate thus settles near the highest rate that the
// machine can sustain.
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
// writes. Merges from other nodes are not delayed, because a lagging replica would cause extra
// work, such as hints and repairs.
type writeThrottle struct {
	start           time.Time    // when the database was opened
	lastSampleNanos atomic.Int64 // when the backlog was last sampled, as a time.Duration since start
	delayPerKiB     atomic.Int64 // current delay per KiB written, as a time.Duration
	totalDelay      atomic.Int64 // sum of the delays of all writes, as a time.Duration

	sampleMu sync.Mutex // guards the fields below; only acquired with TryLock
	// flushedBytes is the total size of the blob files that flushes had written as of the last
	// sample. recentBlobBytes estimates how many of those bytes are in files that are too recent for
	// Pebble to rewrite (see RewriteMinimumAge). It is an exponentially decaying sum.
	flushedBytes, recentBlobBytes uint64
	deferredSublevels             int // as of the last sample
}

// throttleWrite delays a write of the given size if compactions are behind. It returns early if ctx
// ends.
func (e *engine) throttleWrite(ctx context.Context, sizeBytes int) {
	t := &e.throttle
	now := time.Since(t.start)
	if elapsed := now - time.Duration(t.lastSampleNanos.Load()); elapsed >= throttleSampleInterval &&
		t.sampleMu.TryLock() {
		t.lastSampleNanos.Store(int64(now))
		select {
		case <-e.startSample(elapsed):
		case <-time.After(maxSampleWait):
		}
	}
	delay := min(time.Duration(t.delayPerKiB.Load()*int64(sizeBytes)>>10), maxWriteDelay)
	if deadline, ok := ctx.Deadline(); ok && delay > 0 {
		delay = min(delay, time.Until(deadline)-throttleDeadlineMargin)
	}
	if delay > 0 {
		t.totalDelay.Add(int64(delay))
		workers.Sleep(ctx, delay)
	}
}

// startSample updates the delay in the background, because Pebble's metrics wait for any fsync of the
// MANIFEST. It takes over throttle.sampleMu from the caller, and closes the channel when it is done.
func (e *engine) startSample(elapsed time.Duration) <-chan struct{} {
	t := &e.throttle
	done := make(chan struct{})
	if e.ops.enter() != nil {
		t.sampleMu.Unlock()
		close(done)
		return done
	}
	go func() {
		defer e.ops.exit()
		defer close(done)
		defer t.sampleMu.Unlock()
		next := nextDelayPerKiB(time.Duration(t.delayPerKiB.Load()), elapsed, e.sampleBacklog(elapsed))
		t.delayPerKiB.Store(int64(next))
	}()
	return done
}

// sampleBacklog returns the current backlog. elapsed is the time since the previous call. The caller
// must hold throttle.sampleMu.
//
// Obsolete values in blob files count toward the backlog only if delaying writes would help to
// reclaim them. A delay does not help if blob file rewrites are already running, for example after
// a bucket was dropped. Nor does it help for files that are too recent to be rewritten.
func (e *engine) sampleBacklog(elapsed time.Duration) compactionBacklog {
	m, t := dbOf(e).Metrics(), &e.throttle
	decay := math.Exp(-elapsed.Seconds() / e.opts.valueSeparation.RewriteMinimumAge.Seconds())
	flushed := m.Levels[0].BlobBytesFlushed
	t.recentBlobBytes, t.flushedBytes = uint64(float64(t.recentBlobBytes)*decay)+flushed-t.flushedBytes, flushed
	// When a deferral ends, its sublevels stay exempt until they are compacted.
	sublevels := int(m.Levels[0].Sublevels)
	t.deferredSublevels = min(sublevels, max(t.deferredSublevels, int(e.l0.sublevels.Load())))
	b := compactionBacklog{
		sublevels: sublevels - t.deferredSublevels, readAmp: m.ReadAmp() - t.deferredSublevels,
		valueBytes: m.BlobFiles.ValueSize,
	}
	if e.valueSeparation.rewritesIdleFor(blobRewriteStarvedAfter) {
		b.garbageBytes = saturatingSub(m.BlobFiles.ValueSize, m.BlobFiles.ReferencedValueSize+t.recentBlobBytes)
	}
	return b
}

// storedSize estimates the bytes that p adds to the database.
func (p *PutRequest) storedSize() int {
	return len(p.Key.Partition) + len(p.Key.Sort) + len(p.Write.Value) + itemOverheadBytes
}
