package restore

import (
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// Tracker holds this node's progress in all running restores. It is safe for concurrent use.
type Tracker struct {
	process uint64 // this node's process ID

	mu     sync.Mutex
	states map[restoreID]*restoreState
}

// NewTracker returns an empty Tracker for the server process with the given ID.
func NewTracker(process uint64) *Tracker {
	return &Tracker{process: process, states: make(map[restoreID]*restoreState)}
}

// restoreState is this node's progress in restoring one bucket.
type restoreState struct {
	epochProgress
	// numItemsWritten counts the items written so far.
	numItemsWritten uint64
	// problem is the error message of the last attempt to advance the restore, or "" on success.
	problem string
	// archiveIncomplete is set if the problem is that parts of the archive are missing or damaged.
	archiveIncomplete bool
	retryAt           time.Time     // earliest time of the next attempt
	backoff           time.Duration // current retry delay; doubles with each failure
	// awaitedFreeBytes is set if the last attempt ran out of disk space. It is the free space at which
	// another attempt is worthwhile.
	awaitedFreeBytes uint64
}

// epochProgress is the part of a restore's progress that a new epoch invalidates. Copies share the
// slices, whose elements therefore never change.
type epochProgress struct {
	epoch        uint64        // ring epoch that determines the shares and the owners
	shares       []ring.NodeID // readers of the shares whose items this node has durably stored
	missingParts []string      // the parts of the archive that those shares lack
	served       []uint64      // processes to which this node will send no more of its share
	restored     bool          // this node has written all items that it owns
	// verifiedAndBackedUp is set once anti-entropy and the full backup of the restored bucket have
	// finished.
	verifiedAndBackedUp bool
}

// addShares records that this node has the readers' shares, which lack the given parts of the archive.
func (p *epochProgress) addShares(missing []string, readers ...ring.NodeID) {
	p.shares = append(p.shares, readers...)
	for _, part := range missing {
		switch {
		case slices.Contains(p.missingParts, part):
		case part == LaterStateNotice: // comes first, because long lists are truncated
			p.missingParts = append([]string{part}, p.missingParts...)
		case len(p.missingParts) <= maxMissingParts:
			p.missingParts = append(p.missingParts, part)
		}
	}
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
func reportRestoreID(r *peerpb.RestoreReport) restoreID {
	return restoreID{r.GetBucketId(), r.GetBegunHlc()}
}

// IsReportOn reports whether r describes the latest restore into b.
func IsReportOn(r *peerpb.RestoreReport, b *metadata.Bucket) bool {
	return reportRestoreID(r) == bucketRestoreID(b)
}

// reconcile makes the table match the given buckets, which are the ones being restored. It adds an
// entry for each new restore, and deletes the entries of restores that have ended.
func (t *Tracker) reconcile(buckets []*metadata.Bucket) {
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

// Reports returns this node's progress in each running restore, in the form sent to peers.
func (t *Tracker) Reports() (out []*peerpb.RestoreReport) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, r := range t.states {
		report := &peerpb.RestoreReport{
			BucketId: id.bucket, BegunHlc: id.startHLC, Compared: r.verifiedAndBackedUp, Items: r.numItemsWritten,
			Problem: r.problem, Process: t.process, Served: r.served, ServedEpoch: r.epoch,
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
func (t *Tracker) progress(b *metadata.Bucket) restoreState {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.states[bucketRestoreID(b)]; r != nil {
		return *r
	}
	return restoreState{}
}

// updateProgress calls change, under t.mu, on this node's progress in restoring b. It does nothing
// if the table has no entry for that restore.
func (t *Tracker) updateProgress(b *metadata.Bucket, change func(*restoreState)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.states[bucketRestoreID(b)]; r != nil {
		change(r)
	}
}

// updateInEpoch calls change, under t.mu, on this node's progress in restoring b in an epoch. It first
// discards the progress of an earlier epoch, and does nothing if the node has reached a later one.
func (t *Tracker) updateInEpoch(b *metadata.Bucket, epoch uint64, change func(*restoreState)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.states[bucketRestoreID(b)]
	if r == nil { // a reader can be ahead of this node's call to reconcile
		r = new(restoreState)
		t.states[bucketRestoreID(b)] = r
	}
	if r.epoch < epoch {
		r.epochProgress = epochProgress{epoch: epoch}
	}
	if r.epoch == epoch {
		change(r)
	}
}
