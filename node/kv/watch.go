package kv

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// segmentFlushDelay is how long a watch waits after each whole second before it polls. By then,
	// the changes of that second have usually been written to the nodes' archive spools (local
	// files that await upload).
	segmentFlushDelay = 100 * time.Millisecond
	// feedStartMarginForScan applies to a client that scans a bucket and then follows its change
	// feed. The feed starts this long before the scan, to include writes that were still in flight
	// when the scan began. A write can be retried with its original timestamp for up to a minute,
	// so the margin exceeds that.
	feedStartMarginForScan = 90 * time.Second
	// maxFeedReplayForHints limits how much earlier such a feed starts because of hints. Changes are retained
	// for 24 hours, and the start must still be within that time when the scan ends.
	maxFeedReplayForHints = 12 * time.Hour
)

// Watch streams a bucket's change feed.
func (s *Service) Watch(req *pb.WatchRequest, stream grpc.ServerStreamingServer[pb.WatchResponse]) error {
	defer s.numWatchers.Add(-1)
	if s.numWatchers.Add(1) > admission.MaxWatchers {
		return &rpcerr.Fault{Code: codes.ResourceExhausted, Reason: pb.Reason_REASON_OVERLOADED,
			Message: fmt.Sprintf(
				"this node has reached its limit of %d change feed clients; use another node",
				admission.MaxWatchers)}
	}
	ctx := stream.Context()
	b, err := s.buckets.Bucket(ctx, req.GetBucket())
	if err != nil {
		return err
	}
	if err := s.CheckNumberKeys(ctx, b, req.GetPrefix(), nil); err != nil {
		return err
	}
	w := &watcher{s: s, ctx: ctx, bucket: b, stream: stream, call: &admission.Call{Context: ctx}}
	defer w.releaseQuota()
	w.lossAtStart = w.latestLoss()
	since, err := w.startTimestamp(req)
	if err != nil {
		return err
	}
	since, first, err := w.adjustStartForRecreatedBucket(req, since)
	if err != nil {
		return err
	}
	w.start = since
	watch := s.changeFeed.Watch(b.ID, req.GetPrefix(), since, w)
	watch.OnSkip = w.chargeSkipped
	for lastSent := causal.HLC(0); ; {
		if now := max(watch.Checkpoint(), first); now != lastSent {
			if err := stream.Send(&pb.WatchResponse{UntilMs: now.Next().Millis()}); err != nil {
				return err
			}
			lastSent = now
		}
		if err := watch.Poll(ctx); err != nil {
			return err
		}
		if _, err := w.refreshBucket(ctx); err != nil {
			return err
		}
		now := s.clock.WallTime()
		if !workers.Sleep(ctx, now.Truncate(time.Second).Add(time.Second+segmentFlushDelay).Sub(now)) {
			return ctx.Err()
		}
	}
}

// refreshBucket returns the bucket's current settings, or an error if it has since been dropped,
// filled from a backup or affected by an accepted loss.
func (w *watcher) refreshBucket(ctx context.Context) (*metadata.Bucket, error) {
	s, b := w.s, w.bucket
	current, err := s.buckets.Bucket(ctx, b.Name)
	switch {
	case err != nil:
	case current.ID == b.ID && current.RestoreStartedAt() != b.RestoreStartedAt():
		err = bucketRestoredError(current)
	case current.ID != b.ID:
		err = &rpcerr.Fault{Code: codes.NotFound, Reason: pb.Reason_REASON_UNKNOWN_BUCKET,
			Message: "the change feed cannot continue because bucket " + rpcerr.QuoteTruncated(b.Name) +
				" was dropped and recreated; " +
				"start again with --from beginning, which reads all existing items and then streams new changes"}
	case w.latestLoss() != w.lossAtStart:
		err = bucketLostWritesError(b, w.latestLoss())
	}
	return current, err
}

func (w *watcher) latestLoss() causal.HLC {
	return w.s.clusterMetadata.Snapshot().LatestLoss(w.bucket.ID)
}

// startTimestamp returns the timestamp after which the change feed starts. It falls on a whole
// second, because the archived change log is split into segments at whole seconds. A change feed
// has no events for restored items or lost writes, so a start time before the bucket's last restore or
// accepted loss is rejected and the client must read the bucket again.
func (w *watcher) startTimestamp(req *pb.WatchRequest) (causal.HLC, error) {
	s, ctx, b := w.s, w.ctx, w.bucket
	if err := validateKeyPrefix(req.GetPrefix()); err != nil {
		return 0, err
	}
	var from time.Time
	margin := time.Duration(0)
	switch {
	case req.GetFromMs() < 0, req.GetFromMs() > 0 && req.GetBeforeScan():
		return 0, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"invalid from_ms: must be a non-negative Unix time in milliseconds, and must be 0 if before_scan is set")
	case req.GetFromMs() > 0:
		from = time.UnixMilli(req.GetFromMs())
	case req.GetBeforeScan():
		margin = feedStartMarginForScan + min(s.ageOfUndeliveredWrites(ctx, b), maxFeedReplayForHints)
	}
	since, err := s.changeFeed.ResolveWatchStart(ctx, from, margin)
	earliest := max(b.RestoreStartedAt(), w.lossAtStart)
	switch {
	case err != nil || since >= earliest:
		return since, err
	case !from.IsZero() && earliest == w.lossAtStart:
		return 0, bucketLostWritesError(b, earliest)
	case !from.IsZero():
		return 0, bucketRestoredError(b)
	}
	since = causal.NewHLC(earliest.Millis()+1000, 0).Boundary()
	// The start time was rounded up to a whole second and may be in the future. Wait until it has
	// passed. Otherwise a client could resume the feed from a time that is ahead of the cluster's clock.
	if !workers.Sleep(ctx, since.Next().Time().Sub(s.clock.WallTime())) {
		return 0, ctx.Err()
	}
	return since, nil
}

// ageOfUndeliveredWrites returns how long ago the oldest write was made that a quorum scan of b could miss.
//
// A scan asks at least half of a partition's owners, so it misses a write only if that many of them still await
// a hint. One dead node therefore does not count at N = 3, however old its hints are. A hint that is delivered
// after this call only helps the scan. If a silent node hides a hint, or the feed cannot start that early, the
// write arrives late instead: package handoff adds it to the log again when it delivers the hint.
func (s *Service) ageOfUndeliveredWrites(ctx context.Context, b *metadata.Bucket) (oldest time.Duration) {
	ageByTarget := make(map[string]time.Duration)
	for _, h := range s.listHints(ctx) {
		target := string(h.GetTargetId())
		ageByTarget[target] = max(ageByTarget[target], time.Duration(h.GetOldestMs())*time.Millisecond)
	}
	epoch := s.cluster.Epoch()
	group := epoch.Column(b.ID, b.ReplicationGroup)
	for partition := range epoch.Partitions() {
		var ages []time.Duration
		for _, owner := range epoch.Owners(partition, group) {
			ages = append(ages, ageByTarget[string(owner[:])])
		}
		if n := len(ages); n > 0 {
			slices.Sort(ages)
			oldest = max(oldest, ages[n-quorum.RequiredOwners(n, n)])
		}
	}
	return oldest
}

// adjustStartForRecreatedBucket handles a watch on a bucket that may have been dropped and
// recreated under the same name. It rejects a start time before the bucket's creation: dropping a
// bucket emits no events, so the client would keep the dropped items.
//
// Clients resume a feed from checkpoints, which are whole seconds. For a recreated bucket, the
// initial checkpoint is the whole second after the creation, and the method waits until then. It
// returns the timestamp after which the feed reads changes (start) and the initial checkpoint
// (first). The feed may start before that checkpoint, to include writes made in the second of the
// creation.
func (w *watcher) adjustStartForRecreatedBucket(
	req *pb.WatchRequest, since causal.HLC,
) (start, first causal.HLC, err error) {
	s, ctx, b := w.s, w.ctx, w.bucket
	first = causal.NewHLC(b.CreatedAt.Millis()+1000, 0).Boundary()
	if b.Generation == 1 || b.RestoreStartedAt() != 0 || w.lossAtStart != 0 || since > first {
		return since, since, nil
	}
	if from := req.GetFromMs(); from > 0 && from < b.CreatedAt.Millis() {
		return 0, 0, &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_WATCH_TOO_OLD,
			Message: fmt.Sprintf("cannot start the change feed at the requested time because bucket %s was created later, at %s (it may have been dropped and recreated); "+
				"start again with --from beginning, which reads all existing items and then streams new changes",
				rpcerr.QuoteTruncated(b.Name), b.CreatedAt.Time().Format(time.RFC3339))}
	}
	if !workers.Sleep(ctx, first.Next().Time().Sub(s.clock.WallTime())) {
		return 0, 0, ctx.Err()
	}
	if start = b.CreatedAt.Boundary(); start < s.clusterMetadata.Snapshot().Archiving.LogStart {
		start = since // the archive does not cover the second in which the bucket was created
	}
	return start, first, nil
}

// bucketRestoredError returns the error for a watch that starts before b was restored.
func bucketRestoredError(b *metadata.Bucket) error {
	return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_WATCH_TOO_OLD, Message: fmt.Sprintf(
		"the change feed cannot continue because bucket %s was restored from a backup at %s; "+
			"start again with --from beginning, which reads all existing items and then streams new changes",
		rpcerr.QuoteTruncated(b.Name), b.RestoreStartedAt().Time().Format(time.RFC3339))}
}

// bucketLostWritesError returns the error for a watch that starts before an accepted loss. The client may
// have received writes that the bucket no longer has, or have missed writes that it does have.
func bucketLostWritesError(b *metadata.Bucket, at causal.HLC) error {
	return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_WATCH_TOO_OLD, Message: fmt.Sprintf(
		"the change feed cannot continue because bucket %s may have lost writes that the cluster gave up at %s; "+
			"start again with --from beginning, which reads all existing items and then streams new changes",
		rpcerr.QuoteTruncated(b.Name), at.Time().Format(time.RFC3339))}
}

// watcher holds the state of one Watch call, which streams a bucket's change feed to a client.
type watcher struct {
	s      *Service
	ctx    context.Context
	bucket *metadata.Bucket
	stream grpc.ServerStream
	start  causal.HLC // the time after which the client asked for changes
	// lossAtStart is the bucket's latest accepted loss when the call began, or 0.
	lossAtStart causal.HLC
	// call holds the memory quota of the next response and of the reads that produce it. They share
	// one quota, because a watch that held one while it waited for another could deadlock.
	call *admission.Call
}

// chargeSkipped applies the caller's rate quota to changes that lack the feed's prefix.
func (w *watcher) chargeSkipped(bytes int) error {
	admission.RecordRead(w.ctx, bytes)
	return admission.PaceRead(w.ctx)
}

// Reserve implements backup.Consumer.
func (w *watcher) Reserve(size int) (release func(), err error) {
	return w.releaseQuota, w.s.gate.ReserveMemory(w.call, size)
}

// takeCall returns w.call, whose quota the caller must release, and replaces it with a new call.
func (w *watcher) takeCall() *admission.Call {
	call := w.call
	w.call = &admission.Call{Context: w.ctx}
	return call
}

func (w *watcher) releaseQuota() { w.takeCall().MemoryQuota.Release() }

// Send decodes entries of the backup log and sends them to the client as change events. The
// entries come from the archive, or from a node's local files that await upload.
func (w *watcher) Send(entries []*peerpb.RangeItem) error {
	defer w.releaseQuota()
	for _, entry := range entries {
		admission.RecordRead(w.ctx, len(entry.GetKey())+len(entry.GetState()))
	}
	items, err := decodeItems(w.bucket.ID, entries)
	switch {
	case err != nil:
		return fmt.Errorf("failed to read a change in bucket %s: %w", rpcerr.QuoteTruncated(w.bucket.Name), err)
	case w.bucket.Policy == causal.Linear:
		return w.sendLinearizableChanges(items)
	}
	return w.sendCommitted(items)
}

// sendChanges sends the items as change events in one response. If the response is large, it first
// waits for a memory quota.
func (w *watcher) sendChanges(items []archivedItem) error {
	now := w.s.clock.Peek()
	reply := &pb.WatchResponse{Changes: make([]*pb.Change, 0, len(items))}
	for _, item := range items {
		state, err := w.s.changeFeed.WithoutErased(w.ctx, item.key, item.state)
		if err != nil {
			return err
		}
		view, err := w.bucket.Policy.View(state.WithoutLock(), now)
		if err != nil {
			return err
		}
		if len(view.Versions) > 0 {
			reply.Changes = append(reply.Changes, changeProto(item.key, view, now))
		}
	}
	if len(reply.Changes) == 0 {
		return nil
	}
	return w.s.sendOnStream(w.stream, w.takeCall(), reply)
}

// sendOnStream sends a response, and releases the memory quota of call. A large response waits for its quota.
func (s *Service) sendOnStream(stream grpc.ServerStream, call *admission.Call, reply proto.Message) error {
	if size := proto.Size(reply); size > admission.LargeMessageBytes {
		if err := s.gate.ReserveMemory(call, size); err != nil {
			call.MemoryQuota.Release()
			return err
		}
	}
	return stream.SendMsg(call.WrapReply(reply, admission.SlowReaderTimeout))
}

// changeProto converts an item's state to a change event. Expired versions become tombstones.
func changeProto(key causal.ItemKey, state causal.State, now causal.HLC) *pb.Change {
	c := &pb.Change{Key: &pb.ItemKey{PartitionKey: key.Partition, SortKey: key.Sort}}
	c.TouchedHlc = uint64(state.LastTouched())
	for i := range state.Versions {
		v := &state.Versions[i]
		version := &pb.Version{
			Dot: dotProto(v.Dot), Value: v.Value, Tombstone: v.Tombstone, RequestId: v.RequestID[:],
			ExpiresAtMs: v.ExpiresAt.Millis(),
		}
		version.TouchedMs = v.Touched.Millis()
		if v.Expired(now) {
			version.Value, version.Tombstone = nil, true
		}
		c.Versions = append(c.Versions, version)
	}
	return c
}
