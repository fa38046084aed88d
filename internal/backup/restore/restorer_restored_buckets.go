package restore

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/storage"
)

const (
	restoredBucketsRecord = "node/restored"
	restoredBucketsFormat = 1
	restoredBucketBytes   = 16 // a bucket ID and the start time of a restore
)

// RestoredBuckets durably records the restores whose items this node has stored. A restore does not
// wait for a node that is down, so that node must find out for itself that it lacks the items.
type RestoredBuckets struct {
	store *storage.Store
	// startTimes maps a bucket ID to the start of the restore that this node has. The map is immutable.
	startTimes atomic.Pointer[map[uint64]causal.HLC]
	updateLock chan struct{}
}

// LoadRestoredBuckets reads the record from the store. An unreadable record counts as empty, which
// only makes the node compare its restored buckets with the other owners again.
func LoadRestoredBuckets(store *storage.Store, log *slog.Logger) *RestoredBuckets {
	var startTimes map[uint64]causal.HLC
	record, err := store.Meta(restoredBucketsRecord)
	if record != nil {
		startTimes, err = decodeRestoredBuckets(record)
	}
	if err != nil {
		log.Warn("failed to read the list of restored buckets; will verify them again", "error", err)
	}
	r := &RestoredBuckets{store: store, updateLock: make(chan struct{}, 1)}
	r.startTimes.Store(&startTimes)
	return r
}

// MayLackItems reports whether the local replica of a partition, which has the given low watermark,
// may lack items that were restored into b. Call it before reading the data. It does no I/O.
func (r *RestoredBuckets) MayLackItems(b *metadata.Bucket, lowWatermark causal.HLC) bool {
	// Restored items carry the start time, which is 0 without a restore. A canceled restore promises
	// no items.
	return lowWatermark < b.RestoreStartedAt() && !b.LastRestore().GetCanceled() && !r.has(b)
}

func (r *RestoredBuckets) has(b *metadata.Bucket) bool {
	return (*r.startTimes.Load())[b.ID] == b.RestoreStartedAt()
}

// set records whether this node has the items of the last restore into b. It also forgets the buckets
// that snap lists as dropped.
func (r *RestoredBuckets) set(snap *metadata.Snapshot, b *metadata.Bucket, hasItems bool) error {
	r.updateLock <- struct{}{}
	defer func() { <-r.updateLock }()
	if r.has(b) == hasItems {
		return nil
	}
	next := map[uint64]causal.HLC{}
	for id, startTime := range *r.startTimes.Load() {
		if id != b.ID && !snap.IsBucketDropped(id) {
			next[id] = startTime
		}
	}
	if hasItems {
		next[b.ID] = b.RestoreStartedAt()
	}
	if err := r.store.SetMeta(restoredBucketsRecord, encodeRestoredBuckets(next)); err != nil {
		return err
	}
	r.startTimes.Store(&next)
	return nil
}

func encodeRestoredBuckets(startTimes map[uint64]causal.HLC) []byte {
	record := []byte{restoredBucketsFormat}
	for _, id := range slices.Sorted(maps.Keys(startTimes)) {
		record = binary.BigEndian.AppendUint64(record, id)
		record = binary.BigEndian.AppendUint64(record, uint64(startTimes[id]))
	}
	return record
}

func decodeRestoredBuckets(record []byte) (map[uint64]causal.HLC, error) {
	if len(record)%restoredBucketBytes != 1 || record[0] != restoredBucketsFormat {
		return nil, errors.New("the record has an unknown format")
	}
	startTimes := map[uint64]causal.HLC{}
	var previous uint64 // no bucket has the ID 0
	for entry := range slices.Chunk(record[1:], restoredBucketBytes) {
		id := binary.BigEndian.Uint64(entry)
		if id <= previous {
			return nil, errors.New("the bucket IDs are not sorted")
		}
		startTimes[id] = causal.HLC(binary.BigEndian.Uint64(entry[8:]))
		previous = id
	}
	return startTimes, nil
}
