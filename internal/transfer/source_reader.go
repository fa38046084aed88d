package transfer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// maxBufferedItems bounds a bulk merge of small items, which take many times their wire size in memory.
const maxBufferedItems = 4096

// mergeBuffers recycles sourceReader.pendingMerges, which is larger than the small items that it describes.
var mergeBuffers = sync.Pool{New: func() any { return new([]storage.MergeRequest) }}

// sourceReader reads one token range from one of its current owners, the source.
type sourceReader struct {
	streamer   *Streamer
	epoch      uint64 // epoch at which the task was planned
	task       Task
	checkpoint storage.TransferProgress // progress with this source, saved so that a restart can resume
	source     ring.NodeID
	activity   *fetchActivity // see streamRun.activityFor
	// subrange is the part of the task's token range that is being read. cursor is the last key
	// fetched from the subrange, or nil before its first page.
	subrange storage.Transfer
	cursor   []byte
	window   localWindow // the local items after the cursor
	// pendingMerges holds fetched items that are not merged yet, and pendingMergeBytes is their wire size.
	pendingMerges     []storage.MergeRequest
	pendingMergeBytes int64
	// lastCommit is the most recent write of fetched items to the local store, which may not be
	// durable yet.
	lastCommit storage.Commit
	// bytesSinceCheckpoint counts the bytes fetched since the last checkpoint.
	bytesSinceCheckpoint int64
	// settled is the source's settled time, if the source has reported one that holds for the whole read.
	settled causal.HLC
}

// readSource reads a task's entire range from one source, resuming from a valid checkpoint. It returns
// the source's settled time, or zero.
func (s *Streamer) readSource(
	ctx context.Context, r *streamRun, task Task, source ring.NodeID, activity *fetchActivity,
) (settled causal.HLC, _ error) {
	defer s.opts.Budget.Stream.TrackWork()()
	checkpoints, err := s.opts.Store.TransferLog().Progress(task.Transfer)
	if err != nil {
		return 0, err
	}
	sr := sourceReader{
		streamer: s, epoch: r.epoch, task: task, source: source, activity: activity,
		checkpoint: storage.TransferProgress{Transfer: task.Transfer, Source: storage.NodeID(source), Epoch: r.epoch},
	}
	started := false // whether sr.checkpoint holds the low watermark from the source's first reply
	for _, checkpoint := range checkpoints {
		if checkpoint.Epoch >= task.OwnersChangedEpoch &&
			checkpoint.GCThreshold > s.opts.Store.WatermarksFor(task.Group, task.FirstToken).GCThreshold {
			return 0, errGCThresholdReset
		}
		if checkpoint.Source == storage.NodeID(source) && r.isCheckpointValid(task, checkpoint) {
			sr.checkpoint, started = checkpoint, true
		}
	}
	if sr.checkpoint.Done {
		return 0, nil
	}
	subranges := []storage.Transfer{task.Transfer}
	if !started {
		if err := sr.throttle(ctx, budget.CompareRequestCost); err != nil {
			return 0, err
		}
		if subranges, started, err = sr.compareHashes(ctx); err != nil {
			return 0, err
		}
	}
	if err := sr.readSubranges(ctx, subranges, started); err != nil {
		return 0, err
	}
	sr.checkpoint.Done = true
	if err := s.opts.Store.TransferLog().SetProgress(ctx, sr.checkpoint); err != nil {
		return 0, err
	}
	s.stats.recordSourceDone(task)
	return sr.settled, nil
}

func (sr *sourceReader) readSubranges(ctx context.Context, subranges []storage.Transfer, started bool) error {
	buffer := mergeBuffers.Get().(*[]storage.MergeRequest)
	sr.pendingMerges = *buffer
	for _, subrange := range subranges {
		sr.subrange, sr.cursor, sr.window = subrange, sr.checkpoint.Cursor, localWindow{}
		if err := sr.readSubrange(ctx, started); err != nil {
			return err // the buffer may refer to pages, so it is not recycled
		}
		started = true
	}
	*buffer = sr.pendingMerges // flush has emptied it
	mergeBuffers.Put(buffer)
	return nil
}

// readSubrange reads the current subrange to its end. It writes checkpoints only if the subrange is
// the whole range. A smaller subrange needs no checkpoint: once it has been read, its Merkle hash
// matches the source's, so a restarted transfer skips it. started is true if the checkpoint already
// holds the low watermark from the source's first reply.
func (sr *sourceReader) readSubrange(ctx context.Context, started bool) error {
	for more := true; more; {
		if err := sr.throttle(ctx, budget.PageRequestCost); err != nil {
			return err
		}
		var n int64
		var err error
		if n, more, err = sr.readPage(ctx, started); err != nil {
			return err
		}
		started = true
		if sr.bytesSinceCheckpoint += n; sr.subrange == sr.task.Transfer && more &&
			sr.bytesSinceCheckpoint >= sr.streamer.checkpointBytes && len(sr.pendingMerges) == 0 {
			sr.checkpoint.Cursor = sr.cursor
			if err := sr.streamer.opts.Store.TransferLog().SetProgress(ctx, sr.checkpoint); err != nil {
				return err
			}
			sr.bytesSinceCheckpoint = 0
		}
	}
	return nil
}

// throttle waits until the request limit admits the given cost.
func (sr *sourceReader) throttle(ctx context.Context, requestCost int) error {
	if err := sr.streamer.opts.Budget.Stream.WaitForRequest(ctx, requestCost); err != nil {
		return fmt.Errorf("%w: %w", errLocalFailure, err)
	}
	return nil
}

// throttlePage waits until the rate limits admit a fetched page of the given size.
func (sr *sourceReader) throttlePage(ctx context.Context, page *peerpb.PullRangeReply, size int64) error {
	if err := sr.streamer.opts.Budget.Stream.WaitBytes(ctx, int(size)); err != nil {
		return err
	}
	numOmitted := 0
	for _, item := range page.GetItems() {
		if len(item.GetState()) == 0 {
			numOmitted++
		}
	}
	return sr.throttle(ctx, numOmitted*budget.OmittedItemCost)
}

// readPage fetches one page and advances the cursor. If there is no client traffic and the source is
// nearby, it buffers several pages and merges them into the local store together. Otherwise it merges
// each page immediately. The started argument is false for the first request to the source. size is
// the page's size in bytes.
func (sr *sourceReader) readPage(ctx context.Context, started bool) (size int64, more bool, err error) {
	opts := sr.streamer.opts
	buckets := opts.Catalog.BucketsInGroup(sr.task.Group)
	if err := sr.window.advance(ctx, opts.Store, buckets, sr.subrange, sr.cursor); err != nil {
		return 0, false, err
	}
	page, watermarks, err := sr.fetch(ctx, &peerpb.PullRange{After: sr.cursor, Have: sr.window.hashes()})
	if err != nil {
		return 0, false, err
	}
	size = int64(totalItemBytes(page.GetItems()))
	if err := sr.throttlePage(ctx, page, size); err != nil {
		return 0, false, err
	}
	numBuffered := len(sr.pendingMerges)
	if sr.pendingMerges, err = sr.decodePage(sr.pendingMerges, page, watermarks); err != nil {
		return 0, false, err
	}
	merges := sr.pendingMerges[numBuffered:]
	maxTimestamp := watermarks.Floor
	for i := range merges {
		maxTimestamp = max(maxTimestamp, merges[i].State.MaxHLC())
	}
	if err := opts.Clock.Observe(maxTimestamp); err != nil {
		return 0, false, err
	}
	if err := sr.acceptWatermarks(ctx, watermarks, causal.HLC(page.GetSettled()), started); err != nil {
		return 0, false, err
	}
	purges, err := sr.mergesForPurgedItems(ctx, page, watermarks)
	if err != nil {
		return 0, false, err
	}
	if len(purges) > 0 {
		sr.pendingMerges = append(sr.pendingMerges, purges...)
		sortByKey(sr.pendingMerges[numBuffered:]) // otherwise the store looks up each item separately
	}
	sr.pendingMergeBytes += size
	idle := opts.Budget.Stream.ClientsIdle()
	full := sr.pendingMergeBytes >= sr.streamer.checkpointBytes || len(sr.pendingMerges) >= maxBufferedItems ||
		sr.streamer.isLowOnSpace(sr.task)
	// A new epoch ends the read and discards its buffer, and a rebalance often commits while the new owner is still
	// streaming. A distant source's pages are too costly to fetch twice.
	if !idle || !page.GetMore() || len(purges) > 0 || full || opts.Members.IsDistant(sr.source) {
		if err := sr.storePending(ctx, idle, size); err != nil {
			return 0, false, fmt.Errorf("%w: %w", errLocalFailure, err)
		}
		// If the local tombstone GC threshold was reset while pages were buffered, the merge may
		// have let in deleted versions, so the transfer must restart.
		if opts.Store.WatermarksFor(sr.task.Group, sr.task.FirstToken).GCThreshold < sr.checkpoint.GCThreshold {
			return 0, false, errGCThresholdReset
		}
	}
	if n := len(page.GetItems()); n > 0 {
		sr.cursor = page.GetItems()[n-1].GetKey()
	}
	if len(merges) > 0 {
		sr.activity.notePage()
	}
	sr.streamer.stats.recordPage(sr.task, page, size)
	return size, page.GetMore(), nil
}

func sortByKey(merges []storage.MergeRequest) {
	slices.SortFunc(merges, func(a, b storage.MergeRequest) int {
		return cmp.Or(cmp.Compare(a.Key.Bucket, b.Key.Bucket), cmp.Compare(a.Key.Token, b.Key.Token),
			bytes.Compare(a.Key.Partition, b.Key.Partition), bytes.Compare(a.Key.Sort, b.Key.Sort))
	})
}

// flush starts writing the buffered items to the local store, once the previous batch is durable.
// idle means that there is no client traffic, which allows a cheaper bulk write.
//
// flush does not wait for the new batch to become durable. This is safe for two reasons. First, a
// read of an item waits until the item is durable. Second, records of streaming progress follow the
// batch in the write-ahead log, so a crash that loses the batch loses those records too.
func (sr *sourceReader) flush(ctx context.Context, idle bool) error {
	if err := sr.lastCommit.Wait(ctx); err != nil {
		return err
	}
	start := sr.streamer.opts.Store.StartMerge
	if idle {
		start = sr.streamer.opts.Store.StartBulkMerge
	}
	errs, commit := start(ctx, sr.pendingMerges)
	clear(sr.pendingMerges)
	sr.lastCommit, sr.pendingMerges, sr.pendingMergeBytes = commit, sr.pendingMerges[:0], 0
	return errors.Join(errs...)
}

// fetch sends req for the current subrange and returns the page and the source's watermarks.
func (sr *sourceReader) fetch(
	ctx context.Context, req *peerpb.PullRange,
) (page *peerpb.PullRangeReply, watermarks causal.State, err error) {
	defer sr.streamer.opts.Budget.Stream.TrackFetch()()
	if sr.streamer.opts.Members.IsDistant(sr.source) {
		sr.activity.beginDistant()
		defer func() { sr.activity.endDistant(err) }()
	}
	req.N, req.FirstToken, req.LastToken = uint32(sr.task.Group), sr.subrange.FirstToken, sr.subrange.LastToken
	if page, err = sr.streamer.opts.Fetcher.FetchPage(ctx, sr.source, sr.epoch, req); err != nil {
		return nil, watermarks, err
	}
	sr.streamer.opts.Budget.Stream.ObserveSourceLoad(budget.Load{
		Active: page.GetClientTraffic() || page.GetClients(), Timed: page.GetClients(), Slow: page.GetSlow(),
	})
	watermarks = causal.State{Floor: causal.HLC(page.GetFloor()), PurgeLevel: causal.HLC(page.GetPurgeLevel())}
	switch {
	case page == nil:
		err = fmt.Errorf("%w: the reply does not match the request", ErrInvalidPage)
	case watermarks.PurgeLevel > watermarks.Floor:
		err = fmt.Errorf("%w: the source node reports a tombstone GC threshold above its low watermark", ErrInvalidPage)
	}
	return page, watermarks, err
}

// acceptWatermarks validates the source's watermarks and raises the local GC threshold to the
// source's if necessary. It must run before the page is merged. started is false for the source's
// first reply, whose low watermark is recorded in the checkpoint.
func (sr *sourceReader) acceptWatermarks(ctx context.Context, remote causal.State, settled causal.HLC, started bool) error {
	opts := sr.streamer.opts
	localWatermarks := opts.Store.WatermarksFor(sr.task.Group, sr.task.FirstToken)
	switch {
	case localWatermarks.Rebuilding:
		return fmt.Errorf("%w: %w", errLocalFailure, ErrRebuilding)
	case started && localWatermarks.GCThreshold < sr.checkpoint.GCThreshold:
		return errGCThresholdReset
	case started && remote.Floor < sr.checkpoint.LowWatermark:
		// The source's disk was rolled back or its watermark was reset, so the pages read so far no
		// longer reflect its data.
		if err := opts.Store.TransferLog().Reset(ctx, sr.task.Transfer); err != nil {
			return err
		}
		return errGCThresholdReset
	case !started:
		sr.checkpoint.LowWatermark = remote.Floor
	}
	if remote.Floor == sr.checkpoint.LowWatermark { // a later round may have brought proposals that earlier pages lack
		sr.settled = min(settled, remote.Floor)
	}
	if sr.task.State != ReplicaSplitting &&
		remote.PurgeLevel > max(localWatermarks.GCThreshold, localWatermarks.LowWatermark) {
		if err := opts.Watermarks.HandleSourceGCThreshold(ctx, sr.task, remote.PurgeLevel); err != nil {
			return fmt.Errorf("%w: %w", errLocalFailure, err)
		}
		if localWatermarks = opts.Store.WatermarksFor(sr.task.Group, sr.task.FirstToken); localWatermarks.Rebuilding ||
			max(localWatermarks.GCThreshold, localWatermarks.LowWatermark) < remote.PurgeLevel {
			return fmt.Errorf("%w: %w", errLocalFailure, ErrRebuilding)
		}
	}
	sr.checkpoint.GCThreshold = localWatermarks.GCThreshold
	return nil
}

// mergesForPurgedItems propagates deletes whose tombstones the source node has already purged. An
// item deleted in this way is absent from the page, but may still exist locally. For each local
// item that the page skips, the result has a merge of an empty state with the source's watermarks.
// Merging the empty state removes the local versions that the source has deleted. The result is nil
// if the local replica has already seen every tombstone that the source may have purged.
//
// The local items must be read after acceptWatermarks, so sr.window cannot supply them. Until then, a
// delayed message can still store a deleted version.
func (sr *sourceReader) mergesForPurgedItems(
	ctx context.Context, page *peerpb.PullRangeReply, watermarks causal.State,
) ([]storage.MergeRequest, error) {
	opts := sr.streamer.opts
	if watermarks.PurgeLevel <= opts.Store.WatermarksFor(sr.task.Group, sr.task.FirstToken).LowWatermark {
		return nil, nil
	}
	var out []storage.MergeRequest
	for _, bucket := range opts.Catalog.BucketsInGroup(sr.task.Group) {
		policy, keep, err := opts.Catalog.Policy(bucket, sr.task.Group)
		if err != nil || !keep {
			continue // the bucket was dropped after it was listed
		}
		skipped, err := sr.keysSkippedBy(ctx, page, bucket)
		if err != nil {
			return nil, err
		}
		for _, key := range skipped {
			k, err := storage.DecodeLeafItemKey(key)
			if err != nil {
				return nil, err
			}
			out = append(out, storage.MergeRequest{
				Key: k, Policy: policy, State: watermarks, Group: sr.task.Group, Sync: true, Epoch: sr.epoch,
			})
		}
	}
	return out, nil
}

// keysSkippedBy returns the bucket's local keys that lie in the key range of a page, but are not in the page.
func (sr *sourceReader) keysSkippedBy(ctx context.Context, page *peerpb.PullRangeReply, bucket uint64) (keys [][]byte, err error) {
	start, end, ok := scanBounds(sr.subrange, bucket, sr.cursor)
	if !ok {
		return nil, nil
	}
	items := page.GetItems()
	if page.GetMore() {
		last := items[len(items)-1].GetKey()
		switch lastBucket := binary.BigEndian.Uint64(last); {
		case bucket > lastBucket:
			return nil, nil
		case bucket == lastBucket:
			end = last[8:]
		}
	}
	req := storage.RangeRequest{Bucket: bucket, Start: start, End: end}
	_, err = sr.streamer.opts.Store.VisitRange(ctx, req, func(key []byte, _ causal.State) bool {
		_, sent := slices.BinarySearchFunc(items, key, func(item *peerpb.ComparedItem, key []byte) int {
			return bytes.Compare(item.GetKey(), key)
		})
		if !sent {
			keys = append(keys, slices.Clone(key))
		}
		return true
	})
	if errors.As(err, new(*storage.CorruptRecordError)) {
		return nil, fmt.Errorf("%w: %w", errLocalFailure, err)
	}
	return keys, err
}
