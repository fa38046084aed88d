package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// maxBufferedItems bounds a bulk merge of small items, which take many times their wire size in memory.
const maxBufferedItems = 4096

// sourceReader reads one token range from one of its current owners, the source.
type sourceReader struct {
	streamer   *Streamer
	epoch      uint64 // epoch at which the task was planned
	task       Task
	checkpoint storage.TransferProgress // progress with this source, saved so that a restart can resume
	source     ring.NodeID
	// localRangeEmpty is true if this node had no data in the range when the read started. The reader
	// then does not send the hashes of local items.
	localRangeEmpty bool
	// subrange is the part of the task's token range that is being read. cursor is the last key
	// fetched from the subrange, or nil before its first page.
	subrange storage.Transfer
	cursor   []byte
	// pendingMerges holds fetched items that are not merged yet, and pendingMergeBytes is their wire size.
	pendingMerges     []storage.MergeRequest
	pendingMergeBytes int64
	// lastCommit is the most recent write of fetched items to the local store, which may not be
	// durable yet.
	lastCommit storage.Commit
	// bytesSinceCheckpoint counts the bytes fetched since the last checkpoint.
	bytesSinceCheckpoint int64
}

// readSource reads a task's entire range from one source, resuming from a valid checkpoint.
func (s *Streamer) readSource(ctx context.Context, r *streamRun, task Task, source ring.NodeID) error {
	defer s.opts.Budget.Stream.TrackWork()()
	checkpoints, err := s.opts.Store.TransferLog().Progress(task.Transfer)
	if err != nil {
		return err
	}
	sr := sourceReader{
		streamer: s, epoch: r.epoch, task: task, source: source,
		checkpoint: storage.TransferProgress{Transfer: task.Transfer, Source: storage.NodeID(source), Epoch: r.epoch},
	}
	started := false // whether sr.checkpoint holds the low watermark from the source's first reply
	for _, checkpoint := range checkpoints {
		if checkpoint.Epoch >= task.OwnersChangedEpoch &&
			checkpoint.GCThreshold > s.opts.Store.WatermarksFor(task.Group, task.FirstToken).GCThreshold {
			return errGCThresholdReset
		}
		if checkpoint.Source == storage.NodeID(source) && r.isCheckpointValid(task, checkpoint) {
			sr.checkpoint, started = checkpoint, true
		}
	}
	if sr.checkpoint.Done {
		return nil
	}
	subranges := []storage.Transfer{task.Transfer}
	if !started {
		if err := sr.throttle(ctx, budget.CompareRequestCost); err != nil {
			return err
		}
		if subranges, started, err = sr.compareHashes(ctx); err != nil {
			return err
		}
	}
	for _, subrange := range subranges {
		sr.subrange, sr.cursor = subrange, sr.checkpoint.Cursor
		if err := sr.readSubrange(ctx, started); err != nil {
			return err
		}
		started = true
	}
	sr.checkpoint.Done = true
	if err := s.opts.Store.TransferLog().SetProgress(ctx, sr.checkpoint); err != nil {
		return err
	}
	s.stats.recordSourceDone(task)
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
func (sr *sourceReader) throttlePage(ctx context.Context, page *pb.PullRangeReply, size int64) error {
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

// readPage fetches one page and advances the cursor. If there is no client traffic, it buffers
// several pages and merges them into the local store together. Otherwise it merges each page
// immediately. The started argument is false for the first request to the source. size is the
// page's size in bytes.
func (sr *sourceReader) readPage(ctx context.Context, started bool) (size int64, more bool, err error) {
	opts := sr.streamer.opts
	localKeys, hashes, err := sr.localItems(ctx)
	if err != nil {
		return 0, false, err
	}
	page, watermarks, err := sr.fetch(ctx, &pb.PullRange{After: sr.cursor, Have: hashes})
	if err != nil {
		return 0, false, err
	}
	size = int64(totalItemBytes(page.GetItems()))
	if err := sr.throttlePage(ctx, page, size); err != nil {
		return 0, false, err
	}
	merges, err := sr.decodePage(page, watermarks, localKeys)
	if err != nil {
		return 0, false, err
	}
	maxTimestamp := watermarks.Floor
	for i := range merges {
		maxTimestamp = max(maxTimestamp, merges[i].State.MaxHLC())
	}
	if err := opts.Clock.Observe(maxTimestamp); err != nil {
		return 0, false, err
	}
	if err := sr.acceptWatermarks(ctx, watermarks, started); err != nil {
		return 0, false, err
	}
	purges, err := sr.mergesForPurgedItems(ctx, page, watermarks)
	if err != nil {
		return 0, false, err
	}
	sr.pendingMerges, sr.pendingMergeBytes =
		append(append(sr.pendingMerges, merges...), purges...), sr.pendingMergeBytes+size
	idle := opts.Budget.Stream.ClientsIdle()
	full := sr.pendingMergeBytes >= sr.streamer.checkpointBytes || len(sr.pendingMerges) >= maxBufferedItems ||
		sr.streamer.isLowOnSpace(sr.task)
	if !idle || !page.GetMore() || len(purges) > 0 || full {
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
	sr.streamer.stats.recordPage(sr.task, page, size)
	return size, page.GetMore(), nil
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
	sr.lastCommit, sr.pendingMerges, sr.pendingMergeBytes = commit, nil, 0
	return errors.Join(errs...)
}

// localItems returns the keys and hashes of up to one page of local items after the cursor. The
// hashes go in the page request, so that the source can omit the states that this node already has.
// This is safe even if a local item changes while the request is in flight, because its new state
// includes the old one.
func (sr *sourceReader) localItems(ctx context.Context) (keys map[string]bool, hashes []uint64, err error) {
	if sr.localRangeEmpty {
		return nil, nil, nil
	}
	keys = make(map[string]bool)
	for _, bucket := range sr.streamer.opts.Catalog.BucketsInGroup(sr.task.Group) {
		start, end, ok := scanBounds(sr.subrange, bucket, sr.cursor)
		if !ok || len(hashes) >= MaxPageItems {
			continue
		}
		items, _, err := sr.streamer.opts.Store.Range(ctx, storage.RangeRequest{
			Bucket: bucket, Start: start, End: end, LimitItems: MaxPageItems - len(hashes),
			LimitBytes: 4 * MaxPageBytes,
		})
		if errors.As(err, new(*storage.CorruptRecordError)) {
			continue // omit the hashes, so that the source sends full states, which repair the item
		}
		if err != nil {
			return nil, nil, err
		}
		for _, item := range items {
			key := itemKey(bucket, item.Key)
			keys[string(key)], hashes = true, append(hashes, ItemHash(key, item.State.Digest()))
		}
	}
	return keys, hashes, nil
}

// fetch sends req for the current subrange and returns the page and the source's watermarks.
func (sr *sourceReader) fetch(
	ctx context.Context, req *pb.PullRange,
) (page *pb.PullRangeReply, watermarks causal.State, err error) {
	defer sr.streamer.opts.Budget.Stream.TrackFetch()()
	req.N, req.FirstToken, req.LastToken = uint32(sr.task.Group), sr.subrange.FirstToken, sr.subrange.LastToken
	if page, err = sr.streamer.opts.Fetcher.FetchPage(ctx, sr.source, sr.epoch, req); err != nil {
		return nil, watermarks, err
	}
	sr.streamer.opts.Budget.Stream.ObserveSourceLoad(page.GetClients(), page.GetSlow())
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
func (sr *sourceReader) acceptWatermarks(ctx context.Context, remote causal.State, started bool) error {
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
func (sr *sourceReader) mergesForPurgedItems(
	ctx context.Context, page *pb.PullRangeReply, watermarks causal.State,
) ([]storage.MergeRequest, error) {
	opts := sr.streamer.opts
	if watermarks.PurgeLevel <= opts.Store.WatermarksFor(sr.task.Group, sr.task.FirstToken).LowWatermark {
		return nil, nil
	}
	items := page.GetItems()
	sent := make(map[string]bool, len(items))
	for _, item := range items {
		sent[string(item.GetKey())] = true
	}
	var through []byte
	if page.GetMore() {
		through = items[len(items)-1].GetKey()
	}
	var out []storage.MergeRequest
	for _, bucket := range opts.Catalog.BucketsInGroup(sr.task.Group) {
		policy, keep, err := opts.Catalog.Policy(bucket, sr.task.Group)
		if err != nil || !keep {
			continue // the bucket was dropped after it was listed
		}
		localKeys, err := sr.localKeys(ctx, bucket, through)
		if err != nil {
			return nil, err
		}
		for _, key := range localKeys {
			if sent[string(key)] {
				continue
			}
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

// localKeys returns the bucket's local keys that lie in the subrange and satisfy sr.cursor < key <=
// through. If through is nil, it scans to the end of the subrange.
func (sr *sourceReader) localKeys(ctx context.Context, bucket uint64, through []byte) (keys [][]byte, err error) {
	start, end, ok := scanBounds(sr.subrange, bucket, sr.cursor)
	for ok {
		items, exhausted, err := sr.streamer.opts.Store.Range(ctx, storage.RangeRequest{
			Bucket: bucket, Start: start, End: end, LimitItems: MaxPageItems, LimitBytes: 4 * MaxPageBytes,
		})
		if errors.As(err, new(*storage.CorruptRecordError)) {
			return nil, fmt.Errorf("%w: %w", errLocalFailure, err)
		}
		if err != nil {
			return nil, err
		}
		for _, item := range items {
			key := itemKey(bucket, item.Key)
			if through != nil && bytes.Compare(key, through) > 0 {
				return keys, nil
			}
			keys = append(keys, key)
		}
		if exhausted {
			return keys, nil
		}
		start = append(bytes.Clone(items[len(items)-1].Key), 0)
	}
	return keys, nil
}
