package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// ReadWatermarks serves a peer's request for this node's replica watermarks.
//
// The request also carries the peer's clock bound, the persisted upper limit on its timestamps.
// ReadWatermarks records that bound, and replies with the highest bound that the peer reported
// before its last restart. The peer uses the reply to detect a rollback of its disk.
func (s *Sessions) ReadWatermarks(
	from ring.NodeID, epoch uint64, m *peerpb.ReadClaims,
) (*peerpb.ReadClaimsReply, error) {
	if !s.opts.Metadata.Snapshot().Bootstrapped() {
		return nil, rpcerr.NotReady("this node is not in a cluster yet")
	}
	if len(m.GetParts()) > 0 {
		if err := s.opts.Peers.RequireSameEpoch(s.opts.Metadata.Epoch(), epoch); err != nil {
			return nil, err
		}
	}
	parts, err := antientropy.PartitionsFromProto(s.opts.Metadata.Epoch(), m.GetParts())
	if err != nil {
		return nil, err
	}
	out := &peerpb.ReadClaimsReply{
		Process: s.opts.Store.ProcessID(), Attested: uint64(s.opts.Store.WatermarkStore().ClosedTimestamp()),
		TreesSuspect: s.opts.Store.MerkleTrees().NeedsRecount(),
		Remembered:   uint64(s.opts.RollbackDetector.RecordClockBound(from, m.GetProcess(), m.GetHlcBound())),
	}
	for i, p := range parts {
		c := s.opts.Watermarks.Get(p)
		out.Floors, out.PurgeLevels = append(out.Floors, uint64(c.LowWatermark)),
			append(out.PurgeLevels, uint64(c.GCThreshold))
		if c.Rebuilding {
			out.Rebuilding = append(out.Rebuilding, uint32(i))
		}
	}
	return out, nil
}

// fetchWatermarks requests a peer's replica watermarks and returns them in the order of parts.
func (s *Sessions) fetchWatermarks(
	ctx context.Context, id ring.NodeID, parts []antientropy.GroupPartition,
) (*peerpb.ReadClaimsReply, []storage.Watermarks, error) {
	reply, err := s.peer.Call(ctx, id, s.opts.Metadata.Epoch().Number,
		&peerpb.PeerRequest{Body: &peerpb.PeerRequest_ReadClaims{ReadClaims: &peerpb.ReadClaims{
			Parts: antientropy.PartitionsToProto(parts), Process: s.opts.Store.ProcessID(),
			HlcBound: uint64(s.opts.Store.HLCBound()),
		}}})
	if err != nil {
		return nil, nil, err
	}
	r := reply.GetReadClaims()
	if len(r.GetFloors()) != len(parts) || len(r.GetPurgeLevels()) != len(parts) || r.GetProcess() == 0 {
		return nil, nil, rpcerr.MalformedReply(s.opts.Members.Name(id),
			fmt.Sprintf("replica watermarks for %d partitions instead of the %d requested",
				len(r.GetFloors()), len(parts)))
	}
	var watermarks []storage.Watermarks
	for i, part := range parts {
		lowWatermark, gcThreshold := causal.HLC(r.GetFloors()[i]), causal.HLC(r.GetPurgeLevels()[i])
		if err := s.opts.Clock.Observe(max(lowWatermark, gcThreshold)); err != nil {
			return nil, nil, rpcerr.MalformedReply(s.opts.Members.Name(id), err.Error())
		}
		watermarks = append(watermarks, storage.Watermarks{
			Group: part.Group, Partition: part.Partition, LowWatermark: lowWatermark, GCThreshold: gcThreshold,
		})
	}
	for _, i := range r.GetRebuilding() {
		if i < uint32(len(watermarks)) {
			watermarks[i].Rebuilding = true
		}
	}
	return r, watermarks, nil
}

// FetchSharedWatermarks asks a peer for its watermarks of the partitions that both nodes own. It
// implements rollback.WatermarkFetcher.
func (s *Sessions) FetchSharedWatermarks(
	ctx context.Context, id ring.NodeID,
) (*peerpb.ReadClaimsReply, []storage.Watermarks, error) {
	reply, watermarks, err := s.fetchWatermarks(ctx, id, s.sharedPartitions(id))
	if stale, ok := errors.AsType[*coordinator.StaleEpochError](err); ok &&
		s.opts.Peers.FetchEpoch(ctx, id, stale.Epoch) == nil {
		// Retry with the newer ring.
		reply, watermarks, err = s.fetchWatermarks(ctx, id, s.sharedPartitions(id))
	}
	return reply, watermarks, err
}
