package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// ServeRestoreItems durably stores restored items that another member has read from the archive.
func (rs *Restorer) ServeRestoreItems(
	ctx context.Context, from ring.NodeID, m *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	accepted, err := rs.receive(ctx, from, m.GetRestoreItems())
	reply := &peerpb.RestoreItemsReply{Process: rs.opts.Store.ProcessID(), Accepted: accepted}
	return &peerpb.PeerReply{Body: &peerpb.PeerReply_RestoreItems{RestoreItems: reply}}, err
}

// receive stores a batch of a reader's share. The reader retries after an error, and otherwise stops
// at the first batch that is not accepted.
func (rs *Restorer) receive(
	ctx context.Context, reader ring.NodeID, m *peerpb.RestoreItems,
) (accepted bool, err error) {
	snap := rs.opts.Metadata.Snapshot()
	// Reject a batch from another epoch, whose shares and owners differ. Also reject one that arrives after
	// the bucket was opened or dropped, because it could resurrect an item that a client has since deleted.
	b, ok := runningRestore(snap, restoreID{m.GetBucketId(), m.GetBegunHlc()}, m.GetEpoch())
	if !ok {
		return false, rpcerr.NotReady("node %s is not running this restore in epoch %d", rs.opts.NodeName, m.GetEpoch())
	}
	if m.GetProcess() != 0 && m.GetProcess() != rs.opts.Store.ProcessID() {
		return false, nil
	}
	wanted := false
	rs.restores.updateInEpoch(b, m.GetEpoch(), func(r *restoreState) { wanted = !slices.Contains(r.shares, reader) })
	if !wanted {
		return false, nil
	}
	if err := rs.storeBatch(ctx, snap, b, m); err != nil {
		// This node will read the share itself, and then report the problem if it persists.
		if ctx.Err() == nil && !errors.Is(err, errRestoreAborted) {
			retrylog.Warn(rs.opts.Log, "failed to store restored items; will retry", "bucket", b.Name, "error", err)
		}
		return false, nil
	}
	if m.GetLast() {
		rs.restores.updateInEpoch(b, m.GetEpoch(), func(r *restoreState) { r.addShares(m.GetMissing(), reader) })
	}
	return true, nil
}

// storeBatch returns when the items of m are durable.
func (rs *Restorer) storeBatch(
	ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket, m *peerpb.RestoreItems,
) (err error) {
	if len(m.GetKeys()) != len(m.GetStates()) {
		return fmt.Errorf("the batch has %d keys, but %d states", len(m.GetKeys()), len(m.GetStates()))
	}
	w := rs.newBucketWriter(ctx, snap, b)
	defer func() { err = w.close(err) }()
	for i, key := range m.GetKeys() {
		k, err := storage.DecodeRangeKey(b.ID, key)
		if err != nil {
			return err
		}
		s, err := causal.DecodeState(m.GetStates()[i])
		if err != nil {
			return err
		}
		if err := w.add(k, s); err != nil {
			return err
		}
	}
	return nil
}
