package storage

import (
	"context"
	"encoding/binary"
	"sync/atomic"
)

// monotonicValue is a persistent counter that never decreases.
type monotonicValue struct {
	key     []byte
	applied uint64        // highest value written, synced or not; guarded by metaStripe's latch
	durable atomic.Uint64 // highest synced value
}

// raiseMonotonic durably sets m to the given value, unless m is already higher.
func (e *engine) raiseMonotonic(ctx context.Context, m *monotonicValue, to uint64) error {
	err := e.commitSync(ctx, func() (*inFlightCommit, error) {
		if to <= m.applied {
			return e.syncBarrier(metaStripe)
		}
		b := e.newBatch()
		if err := b.setMeta(m.key, binary.BigEndian.AppendUint64(nil, to)); err != nil {
			return nil, err
		}
		m.applied = to
		return e.apply(b, true, metaStripe)
	}, metaStripe)
	if err == nil {
		storeMax(&m.durable, to)
	}
	return err
}

// loadMonotonic initializes m from the record under key during Open.
func (e *engine) loadMonotonic(m *monotonicValue, key []byte) error {
	m.key = key
	b, err := e.readMeta(key)
	if err != nil || b == nil {
		return err
	}
	if len(b) != 8 {
		return e.fail(&CorruptRecordError{Key: key, RecordKind: "mark", Err: errTruncated})
	}
	m.applied = binary.BigEndian.Uint64(b)
	m.durable.Store(m.applied)
	return nil
}

// storeMax atomically sets n to max(n, to).
func storeMax(n *atomic.Uint64, to uint64) {
	for old := n.Load(); to > old && !n.CompareAndSwap(old, to); old = n.Load() {
	}
}
