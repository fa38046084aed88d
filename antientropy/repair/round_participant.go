package repair

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// CloseTimestamp handles the first step of a watermark round. This node durably promises to reject
// new writes with timestamps up to m.Through. For each partition, the reply reports the low
// watermark, whether the replica is rebuilding, and whether this node holds hints at or below
// m.Through. If m.Through is zero, the request is the round's third step, and the reply shows whether this node
// has restarted or lost data.
func (r *Rounds) CloseTimestamp(ctx context.Context, epoch uint64, m *peerpb.Attest) (*peerpb.AttestReply, error) {
	out := &peerpb.AttestReply{Process: r.opts.Store.ProcessID()}
	if m.GetExpedite() {
		return out, r.scheduleUrgent(epoch, m)
	}
	if m.GetThrough() == 0 {
		lastLoss, err := r.opts.Store.Acceptor().ConfirmVotes(ctx)
		out.LastVoteLoss = uint64(lastLoss)
		return out, err
	}
	current := r.opts.Metadata.Epoch()
	if err := r.opts.Peers.RequireSameEpoch(current, epoch); err != nil {
		return nil, err
	}
	// Refuse while a bucket is being restored from a backup. The restore writes items with old
	// timestamps, which would be below the low watermark that this round proposes.
	if len(r.opts.Metadata.Snapshot().RestoringBuckets()) > 0 {
		return nil, rpcerr.NotReady("a bucket is being restored")
	}
	parts, err := antientropy.PartitionsFromProto(r.opts.Metadata.Epoch(), m.GetParts())
	if err != nil {
		return nil, err
	}
	at, lowWatermark := causal.HLC(m.GetAt()), causal.HLC(m.GetThrough())
	if r.opts.Store.MerkleTrees().NeedsRecount() {
		return nil, rpcerr.NotReady("this node is still verifying its Merkle trees")
	}
	if lowWatermark >= at {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"invalid anti-entropy watermark round: its start time %v must be later than the proposed low watermark %v",
			at, lowWatermark)
	}
	if !r.knewEpochBefore(lowWatermark, current.Number) {
		return nil, rpcerr.NotReady(
			"this node cannot take part in the anti-entropy watermark round because the ring changed too recently")
	}
	indexes := make(map[antientropy.GroupPartition]int, len(parts))
	for i, p := range parts {
		if current.Joint() {
			return nil, &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_INVALID_ARGUMENT,
				Message: "this node cannot take part in the anti-entropy watermark round while a topology change is in progress"}
		}
		// Until the ring first changes (epoch 0), only the partition's eligible coordinators
		// (guardians) take part in a watermark round. Afterwards the leader may ask any member,
		// because the member may have coordinated writes under an earlier ring.
		if current.Number == 0 && !current.IsGuardian(p.Partition, p.Group, r.opts.Self) {
			return nil, &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_INVALID_ARGUMENT,
				Message: fmt.Sprintf("this node is not an eligible coordinator for partition %d in replication group %d",
					p.Partition, p.Group)}
		}
		indexes[p] = i
	}
	if err := r.opts.Clock.Observe(at); err != nil {
		return nil, err
	}
	if err := r.opts.Store.WatermarkStore().CloseTimestamp(ctx, lowWatermark); err != nil {
		return nil, err
	}
	hinted, err := r.partitionsWithHints(ctx, lowWatermark, indexes, m.GetSilent())
	if err != nil {
		return nil, err
	}
	gcThresholds := make([]causal.HLC, len(parts))
	for i, p := range parts {
		c := r.opts.Watermarks.Get(p)
		out.Floors, gcThresholds[i] = append(out.Floors, uint64(c.LowWatermark)), c.GCThreshold
		if c.Rebuilding {
			out.Rebuilding = append(out.Rebuilding, uint32(i))
		}
		// A pending handover counts as a hint. If the GC threshold passed its writes, the owners
		// would discard them.
		handingOver := r.opts.Handovers.HandoverPending(current, p.Partition, p.Group)
		if handingOver {
			out.HandingOver = append(out.HandingOver, uint32(i))
		}
		if hinted[p] || handingOver {
			out.Hinted = append(out.Hinted, uint32(i))
		}
	}
	out.PurgeLevelDeltas = antientropy.TimesToDeltas(gcThresholds)
	return out, nil
}

// partitionsWithHints returns the partitions in parts that still have an old hint on this node. A
// hint is old if its version's timestamp is at or before h. Hints for the silent nodes do not count.
func (r *Rounds) partitionsWithHints(
	ctx context.Context, h causal.HLC, parts map[antientropy.GroupPartition]int, silent [][]byte,
) (map[antientropy.GroupPartition]bool, error) {
	snap := r.opts.Metadata.Snapshot()
	hinted := make(map[antientropy.GroupPartition]bool)
	partOf := func(bucket, token uint64) (part antientropy.GroupPartition, known bool) {
		b, known := snap.BucketByID(bucket)
		if !known {
			return antientropy.GroupPartition{}, false
		}
		return antientropy.GroupPartition{
			Group: b.ReplicationGroup, Partition: snap.Epoch.PartitionOf(ring.Token(token)),
		}, true
	}
	// A write's W acknowledgments come from W nodes and count for W different owners. If fewer than W nodes are
	// silent, one acknowledgment therefore came from a live node and counted for a live owner.
	isSilent := func(target storage.NodeID) bool {
		return slices.ContainsFunc(silent, func(id []byte) bool { return bytes.Equal(id, target[:]) })
	}
	want := func(target storage.NodeID, bucket, token uint64) bool {
		if snap.IsBucketDropped(bucket) || isSilent(target) {
			return false
		}
		part, known := partOf(bucket, token)
		_, requested := parts[part]
		return !known || requested && !hinted[part]
	}
	backlogs, err := r.opts.Store.HintStore().ForEachUndeliveredUpTo(ctx, h, want, func(bucket, token uint64) {
		part, known := partOf(bucket, token)
		if known {
			hinted[part] = true
			return
		}
		for p := range parts { // the bucket is unknown, so the hint could belong to any partition
			hinted[p] = true
		}
	})
	for _, backlog := range backlogs {
		if snap.IsBucketDropped(backlog.Bucket) || isSilent(backlog.Target) {
			continue
		}
		b, known := snap.BucketByID(backlog.Bucket)
		for p := range parts {
			if !known || (p.Group == b.ReplicationGroup && backlogMayCover(snap.Epoch, backlog, p)) {
				hinted[p] = true
			}
		}
	}
	return hinted, err
}

// backlogMayCover reports whether a backlog may have hints in a partition of its bucket. A hint's
// target owned the item at the hint's epoch, so either it still does or the owners have changed.
func backlogMayCover(e *ring.Epoch, b storage.HintBacklog, p antientropy.GroupPartition) bool {
	if first, last := e.PartitionRange(p.Partition); !b.MayCover(uint64(first), uint64(last)) {
		return false
	}
	return e.IsOwner(p.Partition, p.Group, ring.NodeID(b.Target)) || e.Changed(p.Partition, p.Group) > b.OldestEpoch
}

// AdvanceWatermarks applies the result of a watermark round on an owner. It fails if the ring
// changed or this node restarted during the round.
//
// A new ring may have other fallbacks and other partition numbers, and a restart may have lost writes, so
// either one invalidates what the round has proved.
func (r *Rounds) AdvanceWatermarks(ctx context.Context, epoch uint64, m *peerpb.RaiseFloors) error {
	current := r.opts.Metadata.Epoch()
	if err := r.opts.Peers.RequireSameEpoch(current, epoch); err != nil {
		return err
	}
	parts, err := antientropy.PartitionsFromProto(r.opts.Metadata.Epoch(), m.GetParts())
	if err != nil {
		return err
	}
	lowWatermark := causal.HLC(m.GetFloor())
	switch {
	case len(m.GetPurgeLevels()) != len(parts):
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"got %d tombstone GC thresholds for %d partitions, expected one per partition",
			len(m.GetPurgeLevels()), len(parts))
	case m.GetProcess() != r.opts.Store.ProcessID():
		return &rpcerr.Fault{
			Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_INVALID_ARGUMENT,
			Message: "this node restarted while the anti-entropy watermark round was in progress",
		}
	case lowWatermark > r.opts.Store.WatermarkStore().ClosedTimestamp():
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"the low watermark %v is later than this node's closed timestamp %v", lowWatermark,
			r.opts.Store.WatermarkStore().ClosedTimestamp())
	}
	gcThresholds := make(map[antientropy.GroupPartition]causal.HLC, len(parts))
	settled := make(map[antientropy.GroupPartition]causal.HLC, len(parts))
	settledTimes := antientropy.TimesFromDeltas(m.GetSettledDeltas(), len(parts))
	for i, p := range parts {
		if current.Joint() {
			return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_INVALID_ARGUMENT,
				Message: "this node cannot advance its low watermarks while a topology change is in progress"}
		}
		if !current.IsOwner(p.Partition, p.Group, r.opts.Self) {
			return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_INVALID_ARGUMENT,
				Message: fmt.Sprintf("this node does not own partition %d in replication group %d", p.Partition, p.Group)}
		}
		gcThresholds[p] = causal.HLC(m.GetPurgeLevels()[i])
		settled[p] = min(settledTimes[i], lowWatermark)
	}
	err = r.opts.Watermarks.UpdateUnlessRingSplit(ctx, parts, watermark.PartitionBits(current),
		func(part antientropy.GroupPartition, c *storage.Watermarks) {
			if c.Rebuilding {
				return
			}
			// gcThresholds[part] is the minimum of the low watermarks that the owners, including
			// this node, reported in the round. It should therefore not exceed c.LowWatermark, but
			// cap it as a safeguard.
			c.GCThreshold = max(c.GCThreshold, min(gcThresholds[part], c.LowWatermark))
			c.LowWatermark = max(c.LowWatermark, lowWatermark)
			c.Settled = max(c.Settled, settled[part])
		})
	if err != nil {
		return err
	}
	r.opts.Purger.TriggerPurge()
	return nil
}
