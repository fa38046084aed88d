package backup

import (
	"encoding/binary"

	"github.com/starling-db/starling/causal"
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

// rolledBackAfter reports whether this node detected a disk rollback after the given time. If so,
// its disk may lack log segments from after that time.
func (f *ChangeFeed) rolledBackAfter(since causal.HLC) (bool, error) {
	b, err := f.opts.Store.Meta(diskRollbackMetaKey)
	return len(b) == 8 && causal.HLC(binary.BigEndian.Uint64(b)) > since, err
}
