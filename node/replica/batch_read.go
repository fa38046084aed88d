package replica

import (
	"context"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/leafhash"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// readsPerWorker is how many items of a batch one worker reads. Spreading a batch over several
	// workers lets their disk reads overlap.
	readsPerWorker = 64
	// maxBatchReadBytes bounds the total size of the item states that one batch reads. The bound is
	// needed because the states are charged to the memory quota only after the batch returns.
	maxBatchReadBytes = 4 << 20
)

// ReadLocalBatch implements coordinator.BatchReplicas.
func (p *Replicas) ReadLocalBatch(
	ctx context.Context, scope coordinator.BatchSettings, items []causal.ItemKey,
) []coordinator.BatchReadReply {
	return p.readBatch(ctx, coordinator.ReadRequest{
		Group: scope.Group, Epoch: scope.Epoch, MaxBytes: admission.MaxSmallValueBytes, WantsLeafHash: scope.WantsLeafHashes,
	}, items)
}

// readBatch reads the items from the local replica, using req as the template for each read. It
// applies the same checks as a single read.
func (r *replica) readBatch(
	ctx context.Context, req coordinator.ReadRequest, items []causal.ItemKey,
) []coordinator.BatchReadReply {
	epoch, out := r.cluster.Epoch(), make([]coordinator.BatchReadReply, len(items))
	var bytesRead atomic.Int64
	r.workers.ParallelFor((len(items)+readsPerWorker-1)/readsPerWorker, func(worker int) {
		req, end := req, min((worker+1)*readsPerWorker, len(items))
		for i := worker * readsPerWorker; i < end && bytesRead.Load() < maxBatchReadBytes && ctx.Err() == nil; i++ {
			req.Item = items[i]
			key := StorageKey(req.Item)
			reply, commit, err := r.startRead(epoch, key, req, readOptions{})
			if err != nil || reply.StillStreaming || commit.Wait(ctx) != nil ||
				r.recheckEpoch(epoch, req.Epoch, ring.Token(key.Token), key.Bucket, req.Group) != nil {
				continue
			}
			out[i] = coordinator.BatchReadReply{
				OK: true, Digest: reply.Digest, State: reply.State, IsLeafHashOnly: reply.IsLeafHashOnly, LeafHash: reply.LeafHash,
				AwaitsHints: reply.AwaitsHints,
			}
			bytesRead.Add(int64(reply.State.Size()))
		}
	})
	return out
}

// ReadDigests implements coordinator.BatchReplicas.
func (p *Replicas) ReadDigests(
	ctx context.Context, from ring.NodeID, scope coordinator.BatchSettings, items []causal.ItemKey,
	done func([]coordinator.BatchReadReply, error),
) {
	m := &peerpb.ReadDigests{
		BucketId: scope.Bucket, N: uint32(scope.Group), WantsLeafHashes: scope.WantsLeafHashes,
		PartitionKeys: make([][]byte, len(items)), SortKeys: make([][]byte, len(items)),
	}
	for i, item := range items {
		m.PartitionKeys[i], m.SortKeys[i] = item.Partition, item.Sort
	}
	req := &peerpb.PeerRequest{Epoch: scope.Epoch, Body: &peerpb.PeerRequest_ReadDigests{ReadDigests: m}}
	p.peers.StartCall(ctx, from, req, func(reply *peerpb.PeerReply, err error) {
		digests := reply.GetReadDigests().GetDigests()
		if err == nil && len(digests) != len(items) {
			err = rpcerr.MalformedReply(p.cluster.Name(from), "the wrong number of digests for a batch")
		}
		reads := make([]coordinator.BatchReadReply, len(digests))
		for i, digest := range digests {
			reads[i].OK = len(digest) == len(reads[i].Digest)
			reads[i].AwaitsHints = reply.GetReadDigests().GetAwaitsHints()
			copy(reads[i].Digest[:], digest)
		}
		if hashes := reply.GetReadDigests().GetLeafHashes(); len(hashes) == len(reads) {
			for i := range reads {
				if hash := leafhash.FromBytes(hashes[i]); !hash.IsZero() {
					reads[i].OK, reads[i].IsLeafHashOnly, reads[i].LeafHash = true, true, hash
				}
			}
		}
		done(reads, err)
	})
}

// ServeReadDigests serves a read of the digests of many items.
func (s *Service) ServeReadDigests(
	ctx context.Context, _ ring.NodeID, req *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	m := req.GetReadDigests()
	err := checkBatchLengths(len(m.GetPartitionKeys()), len(m.GetSortKeys()))
	if err != nil {
		return nil, err
	}
	items := make([]causal.ItemKey, len(m.GetPartitionKeys()))
	for i := range items {
		items[i], err = s.decodeItemKey(&pb.ItemAddress{
			BucketId: m.GetBucketId(), PartitionKey: m.PartitionKeys[i], SortKey: m.SortKeys[i],
		})
		if err != nil {
			return nil, err
		}
	}
	if len(m.GetLookupIds()) > 0 {
		return s.serveLookups(ctx, req, items)
	}
	read := coordinator.ReadRequest{
		Group: int(m.GetN()), Epoch: req.GetEpoch(), DigestOnly: true, WantsLeafHash: m.GetWantsLeafHashes(),
	}
	reads := s.readBatch(ctx, read, items)
	reply := &peerpb.ReadDigestsReply{Digests: make([][]byte, len(reads))}
	for i := range reads {
		reply.AwaitsHints = reply.AwaitsHints || reads[i].AwaitsHints
		switch {
		case reads[i].IsLeafHashOnly:
			if reply.LeafHashes == nil {
				reply.LeafHashes = make([][]byte, len(reads))
			}
			reply.LeafHashes[i] = reads[i].LeafHash.Bytes()
		case reads[i].OK:
			reply.Digests[i] = reads[i].Digest[:]
		}
	}
	return &peerpb.PeerReply{Body: &peerpb.PeerReply_ReadDigests{ReadDigests: reply}}, nil
}
