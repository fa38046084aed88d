package backup

import (
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// restoreTable holds this node's progress in all running restores. It is safe for concurrent use.
type restoreTable struct {
	mu     sync.Mutex
	states map[restoreID]*restoreState
}

func newRestoreTable() *restoreTable { return &restoreTable{states: make(map[restoreID]*restoreState)} }

// restoreState is this node's progress in restoring one bucket.
type restoreState struct {
	epoch    uint64 // ring epoch that determined which partitions this node restored
	restored bool   // this node has written all items that it owns in that epoch
	// verifiedAndBackedUp is set once anti-entropy and the full backup of the restored bucket have
	// finished.
	verifiedAndBackedUp bool
	// numItemsWritten counts the items written so far.
	numItemsWritten uint64
	// problem is the error message of the last attempt to advance the restore, or "" on success.
	problem string
	// archiveIncomplete is set if the problem is that parts of the archive are missing or damaged.
	archiveIncomplete bool
	missingParts      []string      // the parts of the archive that the restored data lacks
	retryAt           time.Time     // earliest time of the next attempt
	backoff           time.Duration // current retry delay; doubles with each failure
	// awaitedFreeBytes is set if the last attempt ran out of disk space. It is the free space at which
	// another attempt is worthwhile.
	awaitedFreeBytes uint64
}

// waitsForSpace reports whether another attempt would probably download the archive only to run out of
// space again.
func (r *restoreState) waitsForSpace(freeBytes uint64, now time.Time) bool {
	return freeBytes < r.awaitedFreeBytes && now.Before(r.retryAt.Add(maxSpaceWait))
}

// recordResult records the result of an attempt to advance the restore, and schedules a retry after
// a failure.
func (r *restoreState) recordResult(err error, now time.Time) {
	r.archiveIncomplete = errors.Is(err, history.ErrNotRestorable)
	if err == nil {
		r.problem, r.backoff = "", 0
		return
	}
	r.problem, r.backoff = err.Error(), min(max(2*r.backoff, time.Second), maxRestoreBackoff)
	r.retryAt = now.Add(r.backoff)
}

// restoreID identifies a restore by its destination bucket and start time.
type restoreID struct{ bucket, startHLC uint64 }

// bucketRestoreID returns the ID of the latest restore into b.
func bucketRestoreID(b *metadata.Bucket) restoreID {
	return restoreID{b.ID, uint64(b.RestoreStartedAt())}
}

// reportRestoreID returns the ID of the restore that a progress report describes.
func reportRestoreID(r *pb.RestoreReport) restoreID {
	return restoreID{r.GetBucketId(), r.GetBegunHlc()}
}

// reconcile makes the table match the given buckets, which are the ones being restored. It adds an
// entry for each new restore, and deletes the entries of restores that have ended.
func (t *restoreTable) reconcile(buckets []*metadata.Bucket) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.states {
		if !slices.ContainsFunc(buckets, func(b *metadata.Bucket) bool { return bucketRestoreID(b) == id }) {
			delete(t.states, id)
		}
	}
	for _, b := range buckets {
		if t.states[bucketRestoreID(b)] == nil {
			t.states[bucketRestoreID(b)] = new(restoreState)
		}
	}
}

// reports returns this node's progress in each running restore, in the form sent to peers.
func (t *restoreTable) reports() (out []*pb.RestoreReport) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, r := range t.states {
		report := &pb.RestoreReport{
			BucketId: id.bucket, BegunHlc: id.startHLC, Compared: r.verifiedAndBackedUp, Items: r.numItemsWritten,
			Problem: r.problem,
		}
		report.Incomplete, report.Missing = r.archiveIncomplete, r.missingParts
		if r.restored {
			report.Epoch = proto.Uint64(r.epoch)
		}
		out = append(out, report)
	}
	return out
}

// progress returns a copy of this node's progress in restoring b, or the zero value if it has none.
func (t *restoreTable) progress(b *metadata.Bucket) restoreState {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.states[bucketRestoreID(b)]; r != nil {
		return *r
	}
	return restoreState{}
}

// updateProgress calls change, under t.mu, on this node's progress in restoring b. It does nothing
// if the table has no entry for that restore.
func (t *restoreTable) updateProgress(b *metadata.Bucket, change func(*restoreState)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.states[bucketRestoreID(b)]; r != nil {
		change(r)
	}
}
