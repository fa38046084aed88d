package backup

import (
	"encoding/binary"

	"github.com/starling-db/starling/causal"
)

// rollbackKey is the storage metadata key of the time at which this node last detected a disk
// rollback.
const rollbackKey = "node/archive-rollback"

// RecordDiskRollback durably records that the data directory is an older copy. Its spool (the
// on-disk log segments) lacks the segments written after the copy was made, so change feeds must
// read those from the archive.
func (f *Feed) RecordDiskRollback() error {
	return f.o.Store.SetMeta(rollbackKey, binary.BigEndian.AppendUint64(nil, uint64(f.o.Clock.Peek())))
}

// rolledBackAfter reports whether this node detected a disk rollback after the given time. If so,
// its disk may lack log segments from after that time.
func (f *Feed) rolledBackAfter(since causal.HLC) (bool, error) {
	b, err := f.o.Store.Meta(rollbackKey)
	return len(b) == 8 && causal.HLC(binary.BigEndian.Uint64(b)) > since, err
}
