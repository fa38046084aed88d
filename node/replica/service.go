package replica

import (
	"context"
	"errors"
	"math"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Service serves the local replica to remote coordinators. ServeRead and ServeCachedRead check that
// the node is ready to serve peers. For all other methods, the caller must make that check.
type Service struct{ *Replicas }

// NewService returns a Service for the local replica of r.
func NewService(r *Replicas) *Service { return &Service{r} }

// writeAckReply acknowledges a write. It is never modified, so all requests share it.
var writeAckReply = &peerpb.PeerReply{Body: &peerpb.PeerReply_Write{Write: &peerpb.WriteStateReply{}}}

// writeConfirmedReply is the equivalent for an optimistic set that this node confirms.
var writeConfirmedReply = &peerpb.PeerReply{Body: &peerpb.PeerReply_Write{Write: &peerpb.WriteStateReply{Confirmed: true}}}

// ServeWrites merges the writes and hint handoffs that arrived in one transport frame, with one
// storage batch and one fsync.
func (s *Service) ServeWrites(ctx context.Context, from transport.Peer, reqs []*transport.Request) {
	writes, pending := make([]coordinator.WriteRequest, 0, len(reqs)), make([]*transport.Request, 0, len(reqs))
	for _, req := range reqs {
		w, err := s.decodeWrite(req.Message)
		if err != nil {
			req.Fail(rpcerr.ToPeer(err))
			continue
		}
		w.CoordinatorProcessID = req.Message.GetWrite().GetCoordinatorProcess()
		if numTargets := req.Message.GetWrite().GetRelays(); numTargets > 0 {
			s.relays.tryAdd(w.State.Digest(), relayedCopy(req.Message, from), int(min(numTargets, ring.MaxReplicas)))
		}
		writes, pending = append(writes, w), append(pending, req)
	}
	s.replica.writeAll(ctx, from.ProcessID, writes, func(errs []error) {
		for i, err := range errs {
			if writes[i].NewVersionHLC == 0 {
				s.arrivals.end(writes[i].Item)
			}
			switch missing, lacksMarks := errors.AsType[*coordinator.MissingMarksError](err); {
			case lacksMarks:
				pending[i].Reply(missingMarksReply(missing))
			case err == coordinator.ErrConfirmed:
				pending[i].Reply(writeConfirmedReply)
			case err != nil:
				pending[i].Fail(rpcerr.ToPeer(err))
			case pending[i].Message.GetHandoff() != nil:
				pending[i].Reply(&peerpb.PeerReply{Body: &peerpb.PeerReply_Handoff{Handoff: &peerpb.HandoffReply{}}})
			default:
				pending[i].Reply(writeAckReply)
			}
		}
	})
}

// decodeWrite decodes a coordinator's write or a hinted handoff. On the wire, N is the replication
// group and Fresh is the new version's timestamp.
func (s *Service) decodeWrite(m *peerpb.PeerRequest) (coordinator.WriteRequest, error) {
	out := coordinator.WriteRequest{Epoch: m.GetEpoch(), Sync: true, FromHint: m.GetHandoff() != nil}
	address, encoded := m.GetHandoff().GetItem(), m.GetHandoff().GetState()
	if h := m.GetHandoff(); h != nil {
		out.Group, out.Policy = int(h.GetN()), metadata.PolicyFromProto(h.GetConflict())
	} else {
		w := m.GetWrite()
		address, encoded = w.GetItem(), w.GetState()
		out.Group, out.Policy, out.Sync = int(w.GetN()), metadata.PolicyFromProto(w.GetConflict()),
			w.GetDurability() != pb.Durability_DURABILITY_MEMORY
		out.NewVersionHLC, out.PredecessorHashes = causal.HLC(w.GetFresh()), w.GetPredecessor()
		out.WantsMissingMarks = true // the sender decides whether they matter
		if n := len(w.GetHintFor()); n != 0 && n != len(out.HintFor) {
			return out, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
				"a node id must be %d bytes, got %d", len(out.HintFor), n)
		}
		copy(out.HintFor[:], w.GetHintFor())
		copy(out.TouchID[:], w.GetTouchId())
	}
	var err error
	if out.Item, err = s.decodeItemKey(address); err != nil {
		return out, err
	}
	if out.State, err = s.decodeWrittenState(encoded); err != nil {
		return out, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "invalid item state: %v", err)
	}
	out.WantsConfirmation = out.NewVersionHLC != 0 && len(out.State.Versions) == 1 && out.State.Versions[0].IsOptimistic()
	return out, nil
}

// decodeWrittenState decodes the state in a peer's write. It logs the first failure, because the reply to a
// batch does not say why a write was rejected.
func (s *Service) decodeWrittenState(encoded []byte) (causal.State, error) {
	state, err := causal.DecodeStateInPlace(encoded)
	if err != nil && !s.loggedUndecodable.Swap(true) {
		s.log.Error("received a write whose state cannot be decoded; further ones are not logged", "error", err)
	}
	return state, err
}

// decodeItemKey converts a key from its wire form. It rejects invalid keys and dropped buckets.
func (s *Service) decodeItemKey(a *pb.ItemAddress) (causal.ItemKey, error) {
	out := causal.ItemKey{Bucket: a.GetBucketId(), Partition: a.GetPartitionKey(), Sort: a.GetSortKey()}
	if err := s.checkNotDropped(out.Bucket); err != nil {
		return out, err
	}
	if err := StorageKey(out).Validate(); err != nil {
		return out, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%v", err)
	}
	return out, nil
}

// parseReadKey returns the key of the item to read. It reports a dropped bucket or an invalid key
// even if the node is not ready, because a retry would fail too.
func (s *Service) parseReadKey(m *peerpb.ReadState) (causal.ItemKey, error) {
	item, err := s.decodeItemKey(m.GetItem())
	if err == nil {
		err = s.gate.CheckServingPeers()
	}
	return item, err
}

// ServeRead serves a read of one item.
func (s *Service) ServeRead(_ transport.Peer, req *transport.Request) { s.read(req, false) }

// ServeCachedRead serves a read of a cached item without blocking. It returns false, without
// replying, if the read needs ServeRead.
func (s *Service) ServeCachedRead(req *transport.Request) bool { return s.read(req, true) }

// read serves a replica read, replying once the state that it read is durable. If cachedOnly is set
// and the read would miss the cache or fail, it returns false without replying.
func (s *Service) read(req *transport.Request, cachedOnly bool) bool {
	m := req.Message.GetRead()
	item, err := s.parseReadKey(m)
	var lookup *coordinator.LookupRequest
	if err == nil {
		lookup, err = decodeLookup(m)
	}
	if cachedOnly && lookup != nil {
		return false
	}
	if err == nil && !cachedOnly && (lookup != nil || !m.GetDigestOnly() && m.GetMostBytes() == 0) {
		err = s.reserveReadMemory(req, item)
	}
	if err != nil {
		if !cachedOnly {
			req.Fail(rpcerr.ToPeer(err))
		}
		return !cachedOnly
	}
	readReq := coordinator.ReadRequest{
		Item: item, Group: int(m.GetN()), DigestOnly: m.GetDigestOnly(), Epoch: req.Message.GetEpoch(),
		MaxBytes: int(min(m.GetMostBytes(), math.MaxInt32)), WantsLeafHash: m.GetWantsLeafHash(), Lookup: lookup,
		MaxStalenessMs: m.GetMaxStalenessMs(), ExactEpoch: m.GetExactEpoch(),
	}
	var replied atomic.Bool
	reply := func(got coordinator.ReadReply, err error) {
		replied.Store(true)
		switch {
		case err != nil:
			req.Fail(rpcerr.ToPeer(err))
		case got.State.Size() > admission.MaxSmallValueBytes:
			// Encode large states on a worker, because other replies are waiting for this
			// goroutine.
			s.workers.Go(func() { sendReadReply(req, m, got) })
		default:
			sendReadReply(req, m, got)
		}
	}
	handled := true
	if lookup != nil {
		s.readWithLookup(req.Context(), readReq, reply)
	} else {
		handled = s.replica.read(readReq, readOptions{m.GetRebuilding(), cachedOnly}, reply)
	}
	if handled && !replied.Load() {
		// The read is waiting for the disk. Fail it when the sender stops waiting, so that it no
		// longer counts against the limit on peer requests in flight.
		context.AfterFunc(req.Context(), func() { req.Fail(rpcerr.ToPeer(req.Context().Err())) })
	}
	return handled
}

// reserveReadMemory blocks until the node has memory to read item for a peer, if the node has a
// memory limit and the item is large. The memory is released when req is answered.
func (s *Service) reserveReadMemory(req *transport.Request, item causal.ItemKey) error {
	if size := s.StoredBytes(item); size > admission.LargeMessageBytes {
		return s.gate.ReservePeerRead(req.Context(), size)
	}
	return nil
}

// sendReadReply answers a peer's read with the item's digest or leaf hash and, if requested, its state.
func sendReadReply(req *transport.Request, m *peerpb.ReadState, got coordinator.ReadReply) {
	reply := &peerpb.ReadStateReply{LeafHash: got.LeafHash.Bytes(), Incomplete: got.StillStreaming, Lookup: uint32(got.Lookup)}
	reply.StalenessMs, reply.AwaitsHints = got.StalenessMs, got.AwaitsHints
	if !got.IsLeafHashOnly {
		digest := got.Digest // slicing the field would move all of got to the heap
		reply.Digest = digest[:]
	}
	if !m.GetDigestOnly() {
		reply.State = causal.AppendState(nil, got.State)
	}
	req.Reply(&peerpb.PeerReply{Body: &peerpb.PeerReply_Read{Read: reply}})
}

// Limits on a range read from a peer. Coordinators request less than this.
const (
	maxRangeItems = 20_000
	maxRangeBytes = 8 << 20
)

// clampLimit caps a peer-supplied limit at maxLimit. Zero means maxLimit.
func clampLimit(limit, maxLimit uint64) uint64 {
	if limit == 0 {
		return maxLimit
	}
	return min(limit, maxLimit)
}

// ServeRange serves a read of a key range.
func (s *Service) ServeRange(ctx context.Context, _ ring.NodeID, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	m := req.GetRange()
	got, err := s.replica.scan(ctx, coordinator.RangeRequest{
		Bucket: m.GetBucketId(), Group: int(m.GetN()), Partition: int(m.GetPartition()),
		Start: m.GetStart(), End: m.GetEnd(),
		Reverse: m.GetReverse(), LimitItems: int(clampLimit(uint64(m.GetLimitItems()), maxRangeItems)),
		LimitBytes: int64(clampLimit(m.GetLimitBytes(), maxRangeBytes)), Epoch: req.GetEpoch(),
		MaxItemBytes: int(min(m.GetMostItemBytes(), math.MaxInt32)),
		Skip:         decodeSkipOptions(m.GetSkip()), KeysOnly: m.GetKeysOnly(),
		WantsLeafHash: m.GetWantsLeafHash() || m.GetWantsVotedLeafHash(), LeafHashOnly: m.GetLeafHashOnly(),
		LeafHashNeedsVotes: m.GetWantsVotedLeafHash(),
	})
	if err != nil {
		return nil, err
	}
	reply := &peerpb.ReadRangeReply{
		Exhausted: got.Exhausted, Incomplete: got.StillStreaming, LeafHash: got.LeafHash.Bytes(),
		Items: encodeRangeItems(got.Items), ReadBytes: uint64(got.ReadBytes), AwaitsHints: got.AwaitsHints,
		Spans: encodeSpans(got.Skipped.Spans), DigestCutoff: uint64(got.Skipped.Cutoff),
	}
	reply.Floor, reply.PurgeLevel = uint64(got.Watermarks.Floor), uint64(got.Watermarks.PurgeLevel)
	return &peerpb.PeerReply{Body: &peerpb.PeerReply_Range{Range: reply}}, nil
}

// encodeRangeItems converts a page to its wire form. The items share their allocations.
func encodeRangeItems(items []coordinator.RangeItem) []*peerpb.RangeItem {
	size := 0
	for i := range items {
		size += items[i].State.Size()
	}
	states := make([]byte, 0, size)
	messages := make([]peerpb.RangeItem, len(items))
	out := make([]*peerpb.RangeItem, len(items))
	for i, item := range items {
		start := len(states)
		states = causal.AppendState(states, item.State)
		messages[i] = peerpb.RangeItem{Key: item.Key, State: states[start:], Late: item.StoredWithoutVote}
		out[i] = &messages[i]
	}
	return out
}
