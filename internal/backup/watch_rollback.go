package backup

import (
	"encoding/binary"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/rpcerr"
)

// diskRollbackMetaKey is the storage metadata key of the time at which this node last detected a disk
// rollback, or finished a rebuild.
const diskRollbackMetaKey = "node/archive-rollback"

// RecordDiskRollback durably records that the data directory is an older copy. Its spool (the
// on-disk log segments) lacks the segments written after the copy was made, so change feeds must
// read those from the archive. It must be called again before a replica's rebuild ends; see filesAfterRollback.
func (f *ChangeFeed) RecordDiskRollback() error {
	return f.opts.Store.SetMeta(diskRollbackMetaKey, binary.BigEndian.AppendUint64(nil, uint64(f.opts.Clock.Peek())))
}

// RolledBackAt returns the time of the last RecordDiskRollback, or 0. Its disk may lack log segments from
// before that time.
func (f *ChangeFeed) RolledBackAt() (causal.HLC, error) {
	b, err := f.opts.Store.Meta(diskRollbackMetaKey)
	if len(b) != 8 {
		return 0, err
	}
	return causal.HLC(binary.BigEndian.Uint64(b)), err
}

// filesAfterRollback returns the spool files that begin after the last disk rollback and its rebuild. The others can hold
// values whose erasure records the rollback has removed from this node, so a feed must read them from the archive. Until
// the rebuild ends, even a new write logs such a value, as its sibling.
func (f *ChangeFeed) filesAfterRollback(files []spool.File) (later []spool.File, err error) {
	rolledBackAt := causal.MaxHLC
	if !f.opts.Store.WatermarkStore().IsRebuilding() { // a rebuild records its end first, so the time is read second
		if rolledBackAt, err = f.RolledBackAt(); rolledBackAt == 0 {
			return files, err
		}
	}
	for _, file := range files {
		if file.From >= rolledBackAt {
			later = append(later, file)
		} else if !file.IsArchived() {
			return nil, rpcerr.NotReady("node %s has not yet archived its log from before the end of its rebuild", f.opts.Config.NodeName)
		}
	}
	return later, err
}
