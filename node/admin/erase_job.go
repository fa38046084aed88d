package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/erase"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/ring"
)

const (
	// erasurePollInterval is how often an erasure checks whatever it waits for.
	erasurePollInterval = time.Second
	// erasureExpediteInterval is how often a waiting erasure asks for early watermark rounds.
	erasureExpediteInterval = time.Minute
	// erasureArchiveTimeout limits one attempt to plan and write the records.
	erasureArchiveTimeout = 5 * time.Minute
)

var errErasedBucketReplaced = errors.New("the bucket was dropped or restored while the erasure was running")

// erasureJob is one run of an erasure. The key exists only in its memory, so a restart ends the job, and the user
// resumes it with the same cutoff. Its errors never contain a key.
type erasureJob struct {
	*taskHandler
	erase.PageRequest
	handler  *erasureHandler
	plan     *erase.Plan
	pacer    admission.TaskPacer
	progress *task.Progress
	// startedMillis is the Unix time of the erasure's first run.
	startedMillis int64
	isResumed     bool
	// settledAt is when the unconditional deletes with an unknown outcome can no longer take effect.
	settledAt time.Time

	// checked holds the members that have reported their undos since the record was archived.
	checked map[ring.NodeID]bool
	// rivalTask is the ID of a restore or undo that may have read the archive before it had the record.
	rivalTask string
}

// run performs the erasure. It sends the outcome of archiving the record to recorded.
func (j *erasureJob) run(ctx context.Context, recorded chan<- error) error {
	err := j.record(ctx)
	if recorded <- err; err != nil {
		return err
	}
	if !j.Apply {
		numSpared, _, err := j.deletePass(ctx)
		j.progress.Add(task.Counter{Name: "spared", Done: numSpared})
		return err
	}
	// In the other buckets, a touch keeps its version, and a new version has only what a client has sent.
	if policy := j.Bucket.Policy; policy == causal.Linear || policy == causal.Counter {
		if err := j.coverDerivedValues(ctx); err != nil {
			return err
		}
	}
	numSpared, err := j.deleteUntilClean(ctx)
	if err != nil {
		return err
	}
	if j.Bucket.Policy == causal.Counter {
		if numSpared > 0 {
			return j.failWithLaterValues(numSpared) // the backups may hide a part of such a counter's total
		}
		if err := j.awaitPurge(ctx); err != nil {
			return err
		}
	}
	j.progress.Add(task.Counter{Name: "spared", Done: numSpared})
	if !workers.Sleep(ctx, j.settledAt.Sub(j.clock.WallTime())) {
		return ctx.Err()
	}
	return j.awaitArchive(ctx)
}

// coverDerivedValues moves the cutoff past every version that can have been derived from an erased value.
//
// Until an item is deleted, a touch, patch or increment copies its data into a version from after the cutoff, which
// looks like any other. Once each item has been without a value, no such version can arise.
func (j *erasureJob) coverDerivedValues(ctx context.Context) error {
	if err := j.emptyItems(ctx); err != nil {
		return err
	}
	j.Cutoff = cutoffAt(j.clockBound().Millis())
	clear(j.checked) // the first record does not keep an undo from reviving a derived value
	return j.await(ctx, func() ([]string, error) {
		if j.record(ctx) != nil {
			return []string{"the archive"}, nil
		}
		return nil, nil
	})
}

// emptyItems returns nil once each selected item has been without a value at some time.
func (j *erasureJob) emptyItems(ctx context.Context) error {
	if j.Bucket.Policy == causal.Linear && !j.isResumed {
		j.IncludesLater = true
		defer func() { j.IncludesLater = false }()
		_, _, err := j.deletePass(ctx)
		return err
	}
	// A counter's old increments can arrive until all members have caught up, and an erasure can be resumed days
	// later. Later values may then be long-standing data, so the user must decide about them.
	numSpared, err := j.deleteUntilClean(ctx)
	if err != nil || numSpared == 0 {
		return err
	}
	return j.failWithLaterValues(numSpared)
}

func (j *erasureJob) failWithLaterValues(numSpared int64) error {
	j.progress.Add(task.Counter{Name: "spared", Done: numSpared})
	return fmt.Errorf("%d of the items were written after the cutoff, and may still include erased data; "+
		"stop their writers, and erase again without a cutoff", numSpared)
}

// deleteUntilClean deletes the versions up to the cutoff from all replicas. It returns the number of items with a
// later value.
func (j *erasureJob) deleteUntilClean(ctx context.Context) (numSpared int64, err error) {
	// Nothing is deleted until every node's clock has passed the cutoff, so that any write that follows a
	// deletion is spared.
	if !workers.Sleep(ctx, j.Cutoff.Time().Add(j.clock.MaxOffset()+time.Millisecond).Sub(j.clock.WallTime())) {
		return 0, ctx.Err()
	}
	_, _, err = j.deletePass(ctx)
	// A pass can miss the versions that are still in hints, or on the owners that it has not read. Once all low
	// watermarks have passed its end, every owner has those versions and the pass's tombstones. If the next pass
	// then finds nothing, no replica has an erased value, and none can receive one.
	for isDirty := true; isDirty && err == nil; {
		if err = j.awaitMembers(ctx, j.clockBound()); err == nil {
			numSpared, isDirty, err = j.deletePass(ctx)
		}
	}
	return numSpared, err
}

// awaitPurge waits until no owner has the totals that the deletes of the counters have canceled.
//
// A writer sends its whole total with each increment, so a deleted counter must keep the canceled totals until its
// writers have expired. Only the purge removes them. An earlier increment prevents the purge, and every later version
// would copy them, so the erasure then fails.
func (j *erasureJob) awaitPurge(ctx context.Context) error {
	j.CanceledBy = j.clockBound()
	for {
		numIncremented, hasDeleted, err := j.deletePass(ctx)
		switch {
		case err != nil:
			return err
		case numIncremented > 0:
			return j.failWithLaterValues(numIncremented)
		case !hasDeleted:
			return nil
		}
		unreachable, _ := j.pollMembers(ctx, j.clockBound(), true) // a purge needs watermark rounds
		j.progress.SetAwaiting(append(unreachable, "the purge of the deleted counters"))
		if !workers.Sleep(ctx, erasureExpediteInterval) {
			return ctx.Err()
		}
	}
}

// clockBound returns a time that follows every write that has been made so far.
func (j *erasureJob) clockBound() causal.HLC {
	return causal.NewHLC(j.clock.PeekVerified().Millis()+j.clock.MaxOffset().Milliseconds()+1, 0)
}

// record archives the records, and sends one to the reachable members.
func (j *erasureJob) record(ctx context.Context) error {
	if !j.Apply {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, erasureArchiveTimeout)
	defer cancel()
	// This also fails early without a majority, before a record hides items that cannot be deleted.
	if err := j.buckets.RefreshMetadata(ctx); err != nil {
		return err
	}
	if err := j.backup.Eraser.Write(ctx, j.plan, j.Selection, j.Cutoff); err != nil {
		return archiveRPCError(err)
	}
	// A restore or undo may have started since the request was checked. If it is not visible now, it will list the
	// records after this point. A restore is in the metadata of a majority before it reads anything.
	if err := j.buckets.RefreshMetadata(ctx); err != nil {
		return err
	}
	j.rivalTask = cmp.Or(j.rivalTask, j.findRunningRestore())
	j.pollMembers(ctx, 0, false)
	return nil
}

// findRunningRestore returns the task ID of a running restore from the covered backups, or "".
func (j *erasureJob) findRunningRestore() string {
	for _, r := range j.metadataManager.Restores() {
		if r.EndedAt == 0 && j.plan.IsReadBy(r.Restore) {
			return restoreTaskID(&r)
		}
	}
	return ""
}

// deletePass deletes the selected items that a majority of their owners have. isDirty is set if it has found any.
func (j *erasureJob) deletePass(ctx context.Context) (numSpared int64, isDirty bool, err error) {
	for j.Start = nil; ; {
		var page erase.PageResult
		err := j.await(ctx, func() (awaited []string, err error) {
			j.MaxItems, j.MaxBytes = j.pacer.PageLimits()
			page, err = j.handler.items.ErasePage(ctx, j.PageRequest)
			j.pacer.Pace(ctx, max(int(page.NumDeleted), 1), page.ReadBytes)
			isDirty = isDirty || page.NumFound > 0
			switch {
			case j.Apply:
				j.progress.Add(task.Counter{Name: "deleted", Done: page.NumDeleted})
			case err != nil:
				return nil, err // a dry run does not wait
			default:
				j.progress.Add(task.Counter{Name: "would-delete", Done: page.NumFound})
			}
			if err == nil {
				return nil, nil
			}
			if j.IncludesLater && page.NumFound > 0 { // a late delete must not undo a write that follows the erasure
				j.settledAt = j.clock.WallTime().Add(causal.RetryWindow + j.clock.MaxOffset())
			}
			unreachable, _ := j.pollMembers(ctx, 0, false)
			return append(unreachable, "items that fail with "+rpcerr.ReasonName(rpcerr.From(err).Reason)), nil
		})
		if err != nil {
			return 0, false, err
		}
		numSpared += page.NumSpared
		if j.Start = page.Next; j.Start == nil {
			return numSpared, isDirty, nil
		}
	}
}

// awaitMembers waits until every member has the record, and every owner has all writes up to the given time.
func (j *erasureJob) awaitMembers(ctx context.Context, through causal.HLC) error {
	var expedited time.Time
	allRespond := false // rounds fail while a member is down
	return j.await(ctx, func() ([]string, error) {
		now := j.clock.WallTime()
		// A round that is requested now covers only the writes up to now.
		expedite := allRespond && now.After(through.Time().Add(j.clock.MaxOffset())) && now.Sub(expedited) >= erasureExpediteInterval
		if expedite {
			expedited = now
		}
		unreachable, behind := j.pollMembers(ctx, through, expedite)
		if j.rivalTask != "" {
			return nil, fmt.Errorf("task %s ran during the erasure, and may have brought items back; "+
				"when it has ended, erase again without a cutoff, also in the bucket that it wrote", j.rivalTask)
		}
		if allRespond = len(unreachable) == 0; !allRespond { // these also hold back the watermarks of the others
			expedited = time.Time{}
			return unreachable, nil
		}
		return behind, nil
	})
}

// pollMembers sends the record to all members. It returns the names of those that have not stored it, and of those
// whose low watermarks have not reached through.
func (j *erasureJob) pollMembers(ctx context.Context, through causal.HLC, expedite bool) (unreachable, behind []string) {
	req := &peerpb.ConfirmErasure{
		Record:  j.backup.Erasures.RecordName(j.Bucket.ID, j.Selection, j.Cutoff),
		Through: uint64(through), Expedite: expedite, StartedMs: j.startedMillis,
	}
	if !j.Selection.IsPrefix {
		req.Token = new(uint64(ring.TokenOf(j.Bucket.ID, j.Selection.Key)))
	}
	snap := j.metadataManager.Snapshot()
	onReply := func(id ring.NodeID, reply *peerpb.ConfirmErasureReply) {
		if !j.checked[id] { // an undo that starts after this reply sees the record
			j.checked[id], j.rivalTask = true, cmp.Or(j.rivalTask, reply.GetUndoTask())
		}
		// With different epochs, two nodes could each take the other for a partition's owner.
		if reply == nil || reply.CaughtUpEpoch == nil || reply.GetCaughtUpEpoch() != snap.Epoch.Number {
			behind = append(behind, j.view.Name(id))
		}
	}
	unreachable = j.peers.Multicast(ctx, j.view, snap.ServingPeers(j.self),
		&peerpb.PeerRequest{Body: &peerpb.PeerRequest_ConfirmErasure{ConfirmErasure: req}},
		func(id ring.NodeID, reply *peerpb.PeerReply) { onReply(id, reply.GetConfirmErasure()) })
	if reply, err := j.handler.ConfirmLocalErasure(ctx, req); err != nil {
		unreachable = append(unreachable, j.cfg.Name)
	} else {
		onReply(j.self, reply)
	}
	slices.Sort(behind)
	return unreachable, behind
}

// awaitArchive waits until no erased version is left to upload, and then writes the records again. While the
// erasure was waiting, backups may have been enabled or moved to another archive.
func (j *erasureJob) awaitArchive(ctx context.Context) error {
	through := archive.BoundaryAfter(j.clock.Peek().Millis())
	return j.await(ctx, func() ([]string, error) {
		awaited := []string{"the archive"}
		if j.metadataManager.Snapshot().Archiving.Enabled && !j.backup.Eraser.IsArchived(through) {
			return awaited, nil
		}
		ctx, cancel := context.WithTimeout(ctx, erasureArchiveTimeout)
		defer cancel()
		plan, err := j.backup.Eraser.Plan(ctx, j.Bucket)
		if err != nil || j.backup.Eraser.Write(ctx, plan, j.Selection, j.Cutoff) != nil {
			return awaited, nil
		}
		return nil, nil
	})
}

// await repeats attempt until it names nothing to wait for, and shows the names in the task.
func (j *erasureJob) await(ctx context.Context, attempt func() (awaited []string, err error)) error {
	defer j.progress.SetAwaiting(nil)
	for {
		b, ok := j.metadataManager.Snapshot().BucketByID(j.Bucket.ID)
		if !ok || b.RestoreStartedAt() != j.Bucket.RestoreStartedAt() {
			return errErasedBucketReplaced
		}
		j.Bucket = b // its replication group can change
		awaited, err := attempt()
		if err != nil || len(awaited) == 0 {
			return err
		}
		if j.progress.SetAwaiting(awaited); !workers.Sleep(ctx, erasurePollInterval) {
			return ctx.Err()
		}
	}
}
