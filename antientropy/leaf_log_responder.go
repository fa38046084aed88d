package antientropy

import (
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/storage"
)

// compareLog answers one request of a logSearch from one snapshot.
func (a Responder) compareLog(ctx context.Context, l bucketLeaf, req *peerpb.CompareLeafLog) (*peerpb.CompareRangesReply, error) {
	peerChanges, err := decodeLogRequest(l, req)
	if err != nil {
		return nil, err
	}
	trees := a.Store.MerkleTrees()
	reply := &peerpb.CompareRangesReply{Log: &peerpb.CompareLeafLogReply{StartMs: trees.LogStartMillis()}}
	err = trees.ViewLog(ctx, l.bucket, l.leaf, func(view *storage.LeafLogView) error {
		defer func() { reply.BytesRead = uint64(view.BytesRead) }()
		if len(req.GetBins()) == 0 {
			bins, base, err := readBins(ctx, view, req)
			bins.encodeInto(reply.Log)
			reply.Log.Bases = merkle.AppendHashes(nil, base, merkle.Hash{})
			return err
		}
		changes, base, err := readNetChanges(ctx, view, req)
		if err != nil {
			return err
		}
		reply.Log.DifferingKeys = changes.differingKeys(peerChanges)
		share, err := changes.sumOfBases(ctx, view, reply.Log.DifferingKeys)
		reply.Log.Bases = merkle.AppendHashes(nil, base, share)
		return err
	})
	if errors.Is(err, storage.ErrLeafLogUnusable) {
		reply.Log = &peerpb.CompareLeafLogReply{Unusable: true}
	} else if err != nil {
		return nil, err
	}
	return reply, nil
}

// decodeLogRequest validates req and returns the initiator's net changes.
func decodeLogRequest(l bucketLeaf, req *peerpb.CompareLeafLog) (netChanges, error) {
	if req.GetMaxBytes() > maxLogBytesPerRequest {
		return nil, fmt.Errorf("%w: asked to read %d bytes of a leaf log (maximum %d)",
			ErrInvalidMessage, req.GetMaxBytes(), maxLogBytesPerRequest)
	}
	if err := errors.Join(validateBins(req.GetBins()), l.validateKeys(req.GetKeys(), req.GetBins())); err != nil {
		return nil, err
	}
	hashes, err := merkle.DecodeHashes(req.GetChanges())
	if err != nil || len(hashes) != len(req.GetKeys()) {
		return nil, fmt.Errorf("%w: got %d bytes of changes for %d keys",
			ErrInvalidMessage, len(req.GetChanges()), len(req.GetKeys()))
	}
	changes := make(netChanges, len(hashes))
	for i, key := range req.GetKeys() {
		changes[string(key)] = hashes[i]
	}
	return changes, nil
}
