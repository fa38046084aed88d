package backup

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
)

// diskRollbackMetaKey is the storage metadata key of the time at which this node last detected a disk
// rollback.
const diskRollbackMetaKey = "node/archive-rollback"

// RecordDiskRollback durably records that the data directory is an older copy. Its spool (the
// on-disk log segments) lacks the segments written after the copy was made, so change feeds must
// read those from the archive.
func (f *ChangeFeed) RecordDiskRollback() error {
	return f.opts.Store.SetMeta(diskRollbackMetaKey, binary.BigEndian.AppendUint64(nil, uint64(f.opts.Clock.Peek())))
}

// rolledBackAt returns when this node last detected a disk rollback, or 0.
func (f *ChangeFeed) rolledBackAt() (causal.HLC, error) {
	b, err := f.opts.Store.Meta(diskRollbackMetaKey)
	if len(b) != 8 {
		return 0, err
	}
	return causal.HLC(binary.BigEndian.Uint64(b)), err
}

// bucketRollback is a key of ChangeFeed.erasuresByRollback.
type bucketRollback struct {
	bucket uint64
	at     causal.HLC
}

// lostErasures returns the records that a disk rollback may have removed from the ledger, or nil if the items need none.
//
// The rollback can also bring back erased values, and the node can log one at any later time: in a handoff, or as the
// sibling of a new write. An erasure archives its record before it sends it, so one listing of the archive finds them all.
func (f *ChangeFeed) lostErasures(ctx context.Context, bucket uint64, items []*peerpb.RangeItem) (*archive.Erasures, error) {
	at, err := f.rolledBackAt()
	if at == 0 {
		return nil, err
	}
	if listed, ok := f.erasuresByRollback.Load(bucketRollback{bucket, at}); ok {
		return listed.(*archive.Erasures), nil
	}
	if !slices.ContainsFunc(items, func(item *peerpb.RangeItem) bool { return mayBeErasedBy(item, at) }) {
		return nil, nil // the feed stays independent of the archive
	}
	// A feed turns to the archive if this node refuses a request, but not if the request times out.
	ctx, cancel := context.WithTimeout(store.WithFailFast(ctx), pollTimeout/2)
	defer cancel()
	var erasures *archive.Erasures
	st, key, err := f.conn.open(ctx)
	if err == nil {
		st = st.Sub(store.ClusterFolder(f.opts.Metadata.Snapshot().ClusterID))
		erasures, err = history.Bucket{ID: bucket}.ListErasures(ctx, st, key)
	}
	if err != nil {
		return nil, rpcerr.NotReady("node %s needs the archive after a disk rollback: %v", f.opts.Config.NodeName, err)
	}
	f.erasuresByRollback.Store(bucketRollback{bucket, at}, erasures)
	return erasures, nil
}

// mayBeErasedBy reports whether an erasure with the given cutoff would cover a version of the item.
func mayBeErasedBy(item *peerpb.RangeItem, cutoff causal.HLC) bool {
	s, err := causal.DecodeState(item.GetState())
	return err != nil || slices.ContainsFunc(s.Versions, func(v causal.Version) bool { return v.IsErasedBy(cutoff) })
}
