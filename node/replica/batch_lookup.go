package replica

import (
	"bytes"
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// LookUpBatch implements coordinator.BatchReplicas.
func (p *Replicas) LookUpBatch(
	ctx context.Context, from ring.NodeID, scope coordinator.BatchSettings, writes []*coordinator.BatchWrite,
	done func([]coordinator.LookupReply, error),
) {
	m := &peerpb.ReadDigests{
		BucketId: scope.Bucket, N: uint32(scope.Group), Conflict: metadata.PolicyToProto(scope.Policy),
		PartitionKeys: make([][]byte, len(writes)), SortKeys: make([][]byte, len(writes)), LookupIds: make([][]byte, len(writes)),
	}
	for i, w := range writes {
		m.PartitionKeys[i], m.SortKeys[i], m.LookupIds[i] = w.Item.Partition, w.Item.Sort, bytes.Clone(w.Write.RequestID[:])
	}
	req := &peerpb.PeerRequest{Epoch: scope.Epoch, Body: &peerpb.PeerRequest_ReadDigests{ReadDigests: m}}
	decode := func(reply *peerpb.PeerReply, err error) {
		answers := reply.GetReadDigests().GetLookups()
		if err == nil && len(answers) != len(m.LookupIds) { // as from a node of 0.8
			err = rpcerr.MalformedReply(p.cluster.Name(from), "the wrong number of lookups for a batch")
		}
		replies := make([]coordinator.LookupReply, len(answers))
		for i, answer := range answers {
			replies[i].Lookup = causal.Lookup(answer)
		}
		done(replies, err)
	}
	if from == p.self {
		p.workers.Go(func() { decode(NewService(p).ServeReadDigests(ctx, from, req)) })
	} else {
		p.peers.StartCall(ctx, from, req, decode)
	}
}

// serveLookups answers a ReadDigests request that has request IDs. A replica that may lack an item gives no answer for it.
func (s *Service) serveLookups(
	ctx context.Context, req *peerpb.PeerRequest, items []causal.ItemKey,
) (*peerpb.PeerReply, error) {
	m := req.GetReadDigests()
	if len(m.GetLookupIds()) != len(items) {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"a batch of %d items has %d request IDs", len(items), len(m.GetLookupIds()))
	}
	epoch, group, answers := s.cluster.Epoch(), int(m.GetN()), make([]byte, len(items))
	s.workers.ParallelFor((len(items)+readsPerWorker-1)/readsPerWorker, func(worker int) {
		lookup := coordinator.LookupRequest{Policy: metadata.PolicyFromProto(m.GetConflict()), SkipMark: true}
		for i := worker * readsPerWorker; i < min((worker+1)*readsPerWorker, len(items)); i++ {
			var err error
			token := ring.TokenOf(items[i].Bucket, items[i].Partition)
			lookup.ID, err = causal.ParseRequestID(m.LookupIds[i])
			if err != nil || !s.HasCompleteData(epoch, m.GetBucketId(), group, token) {
				continue
			}
			answer, err := s.lookUp(ctx, coordinator.ReadRequest{Item: items[i], Group: group, Epoch: req.GetEpoch(), Lookup: &lookup})
			if err == nil && s.recheckEpoch(epoch, req.GetEpoch(), token, m.GetBucketId(), group) == nil {
				answers[i] = byte(answer)
			}
		}
	})
	return &peerpb.PeerReply{Body: &peerpb.PeerReply_ReadDigests{ReadDigests: &peerpb.ReadDigestsReply{Lookups: answers}}}, nil
}
