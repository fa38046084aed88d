package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// When the store rejects a page for lack of space, the page's range waits until the disk has room for
// it. The other ranges continue, because they may need no space, or may use the disk reserve.

// lowSpaceBytes is the room below which pages are stored singly. The store cannot see concurrent
// batches, so they could together take space that clients need.
const lowSpaceBytes = 256 << 20

// probeBackoff spaces the attempts to stream one waiting range although no room has appeared. Its
// data may have been deleted, or may have arrived through hints.
var probeBackoff = backoff.Policy{Min: time.Minute, Max: 10 * time.Minute}

// noSpaceError means that the store rejected a page of the given size.
type noSpaceError struct {
	pageBytes int64
	err       error
}

func (e *noSpaceError) Error() string {
	return fmt.Sprintf("transfer: waiting for disk space: %v", e.err)
}
func (e *noSpaceError) Unwrap() error { return e.err }

// writeClass returns the class of a task's writes. An owner that stays lacks only the writes that it
// missed, and the commit and the drops that free space wait for it. It may therefore use the reserve.
//
// The epoch that commits a rebalance no longer names the old owners. A low watermark then identifies
// one, because a new owner gets none until it has finished.
func writeClass(task Task, local storage.Watermarks) storage.WriteClass {
	if task.SelfIsSource && (task.State != ReplicaIncoming || local.LowWatermark > 0) {
		return storage.ClassRecovery
	}
	return storage.ClassDeferrable
}

func (s *Streamer) classOf(task Task) storage.WriteClass {
	return writeClass(task, s.opts.Store.WatermarksFor(task.Group, task.FirstToken))
}

// isLowOnSpace reports whether little room is left for a task.
func (s *Streamer) isLowOnSpace(task Task) bool {
	return s.opts.Store.Disk().RoomFor(s.classOf(task)) < lowSpaceBytes
}

// storePending flushes the buffered items, the last pageBytes of which came from the latest page.
func (sr *sourceReader) storePending(ctx context.Context, idle bool, pageBytes int64) error {
	s := sr.streamer
	class := s.classOf(sr.task)
	for i := range sr.pendingMerges {
		sr.pendingMerges[i].Class = class
	}
	if s.isLowOnSpace(sr.task) {
		idle = false // ingested values take their space a second time when they are first compacted
		select {
		case s.lowSpaceLock <- struct{}{}:
			defer func() { <-s.lowSpaceLock }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	err := sr.flush(ctx, idle)
	if full, ok := errors.AsType[*storage.DiskFullError](err); ok {
		return &noSpaceError{pageBytes: max(pageBytes, 1), err: full}
	}
	return err
}

// waitForSpace suspends a job whose page the store rejected. Streaming then continues with one range at
// a time, so that scarce space completes some ranges instead of starting all of them.
func (r *streamRun) waitForSpace(ctx context.Context, j *job, cause *noSpaceError) {
	opts := r.streamer.opts
	now := opts.Clock.WallTime()
	if r.streamer.stats.missingSpace() == 0 {
		opts.Logger.Log(ctx, r.failureLogLevel(ring.NodeID{}), "range streaming is paused until disk space is available",
			"error", cause.err)
	}
	j.awaitedBytes, j.rejectedAt = cause.pageBytes, now
	j.numFailures++
	j.retryAt = now.Add(retryBackoff.Delay(j.numFailures - 1))
	r.maxReads = 1
	if !now.Before(r.nextProbe) {
		r.nextProbe = now.Add(probeBackoff.Delay(r.numFailedProbes))
		r.numFailedProbes++
	}
}

// resumeJobs releases the suspended jobs for which the disk has room, and publishes the space that
// the others need. When a probe is due, it also releases the job that has waited longest.
func (r *streamRun) resumeJobs() {
	opts := r.streamer.opts
	var oldest *job
	var missing int64
	for _, j := range r.jobs {
		if j.awaitedBytes == 0 || j.done {
			continue
		}
		room := opts.Store.Disk().RoomFor(r.streamer.classOf(j.Task))
		if room >= j.awaitedBytes {
			j.awaitedBytes = 0
			continue
		}
		missing = max(missing, j.awaitedBytes-room)
		if oldest == nil || j.rejectedAt.Before(oldest.rejectedAt) {
			oldest = j
		}
	}
	r.streamer.stats.setMissingSpace(uint64(missing))
	if oldest == nil {
		r.numFailedProbes = 0
	} else if r.numActiveReads == 0 && !opts.Clock.WallTime().Before(r.nextProbe) {
		oldest.probing = true
	}
}

// isShortOfSpace reports whether this node's disk has no room for work that can wait.
func (mv *Mover) isShortOfSpace() bool {
	return mv.opts.Store.Disk().RoomFor(storage.ClassDeferrable) <= 0 || mv.streamer.stats.missingSpace() > 0
}

// gainedSet holds the ranges that this node streams with storage.ClassDeferrable. It is immutable.
type gainedSet struct {
	epoch  *ring.Epoch
	ranges map[groupPartition]storage.Transfer
}

// newGainedSet returns the set for the pending tasks of epoch e, or nil if it would be empty.
func (mv *Mover) newGainedSet(e *ring.Epoch, tasks []Task) *gainedSet {
	set := &gainedSet{epoch: e, ranges: make(map[groupPartition]storage.Transfer)}
	for _, task := range tasks {
		if mv.streamer.classOf(task) == storage.ClassDeferrable {
			set.ranges[groupPartition{task.Group, e.PartitionOf(ring.Token(task.FirstToken))}] = task.Transfer
		}
	}
	if len(set.ranges) == 0 {
		return nil
	}
	return set
}

// IsGaining reports whether this node has yet to stream the partition at a token as a new owner. It
// does no I/O.
func (mv *Mover) IsGaining(group int, token uint64) bool {
	set := mv.gainedPartitions.Load()
	if set == nil {
		return false
	}
	r, ok := set.ranges[groupPartition{group, set.epoch.PartitionOf(ring.Token(token))}]
	return ok && !mv.streamer.stats.isComplete(r)
}
