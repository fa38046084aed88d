package storage

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// A Merkle leaf can hold any number of items, so no latch may be held while they are read. A recount
// instead measures the leaf's drift, its stored value minus the sum of its items, in a snapshot. A write
// changes both by the same amount, so the drift can be subtracted from the leaf at any later time.
//
// Three events do change the drift: a correction, a quarantine, and a drop by range deletion. Each marks
// the measurements of the leaf as stale before it releases the leaf's latch, and they start over. Each
// also removes an error or the items, so the repetitions end.

// errStaleDrift reports that a drift must be measured again.
var errStaleDrift = errors.New("storage: a Merkle leaf was corrected or dropped during its recount")

// driftMeasurement is one attempt to measure the drift of a range of leaves.
type driftMeasurement struct {
	leaves LeafRange
	// excluded maps the keys of records that are measured as if they were absent to the hashes of their values.
	// It is nil except in a quarantine.
	excluded map[string]uint64

	drift map[leafID]sizedLeaf
	found RecountStats
	// isStale must be checked under the latch of a leaf before the leaf's drift is used.
	isStale atomic.Bool
}

// driftMeasurements lists the measurements that are in use.
type driftMeasurements struct {
	mu   sync.Mutex
	list []*driftMeasurement
}

func (ms *driftMeasurements) add(m *driftMeasurement) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	ms.list = append(ms.list, m)
}

func (ms *driftMeasurements) remove(m *driftMeasurement) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	ms.list = slices.DeleteFunc(ms.list, func(other *driftMeasurement) bool { return other == m })
}

// invalidate marks the measurements that overlap r as stale. except may be nil.
func (ms *driftMeasurements) invalidate(r LeafRange, except *driftMeasurement) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for _, m := range ms.list {
		if m != except && m.leaves.overlaps(r) {
			m.isStale.Store(true)
		}
	}
}

// recount implements Recount for a range of one bucket's leaves.
func (mt *MerkleTrees) recount(ctx context.Context, r LeafRange, throttle func(int) error) (RecountStats, error) {
	var earlier RecountStats
	for {
		m := &driftMeasurement{leaves: r}
		err := mt.withDrift(ctx, m, throttle, func() error { return mt.correctLeaves(ctx, m) })
		m.found.CorrectedLeaves += earlier.CorrectedLeaves
		// Report a corrupt item even if it was quarantined before the last attempt.
		m.found.CorruptItems = max(m.found.CorruptItems, earlier.CorruptItems)
		if !errors.Is(err, errStaleDrift) {
			return m.found, err
		}
		earlier = m.found
	}
}

// withDrift fills in m, and then calls use with no latch held. It may return errStaleDrift.
func (mt *MerkleTrees) withDrift(ctx context.Context, m *driftMeasurement, throttle func(int) error, use func() error) error {
	e, stripes := mt.engine, m.leaves.stripes()
	if err := e.lockStripes(ctx, stripes...); err != nil {
		return err
	}
	e.measurements.add(m)
	defer e.measurements.remove(m)
	snapshot := dbOf(e).NewSnapshot()
	m.drift = make(map[leafID]sizedLeaf)
	for leaf := m.leaves.First; leaf <= m.leaves.Last; leaf++ {
		k := leafID{m.leaves.Bucket, uint16(leaf)}
		if l := e.merkleLeaves.getSized(k); l.Leaf != (Leaf{}) {
			m.drift[k] = l
		}
	}
	e.stripes.unlock(stripes...)
	err := subtractItems(ctx, mt, snapshot, m, func(bytes int) error {
		if err := throttle(bytes); err != nil || !m.isStale.Load() {
			return err
		}
		return errStaleDrift // stop early, because the snapshot keeps dropped items on disk
	})
	if cerr := snapshot.Close(); err == nil && cerr != nil {
		err = e.readError(nil, cerr)
	}
	if err != nil {
		return err
	}
	return use()
}

// subtractItems subtracts the items in a snapshot from m.drift, which initially holds its leaves.
func subtractItems(
	ctx context.Context, mt *MerkleTrees, from *pebble.Snapshot, m *driftMeasurement, throttle func(int) error,
) error {
	sweep := garbageSweep{purger: mt.purger}
	return forEachItemInLeaves(ctx, mt.engine, from, m.leaves, sweep.flushBefore(ctx, throttle), func(key, value []byte) {
		m.found.Items++
		rec, err := decodeRecord(key, value)
		switch _, isExcluded := m.excluded[string(key)]; {
		case isExcluded:
		case err != nil:
			m.found.CorruptItems++
			mt.engine.corruptKeys.add(key)
			if m.excluded == nil { // otherwise, each quarantine would log all others in its leaf
				mt.engine.logger.Error("corrupt item", "key", slices.Clone(key), "error", err)
			}
		case rec.quarantined:
			m.found.QuarantinedItems++
		default:
			k := leafIDForItem(key)
			sweep.observe(key, &rec)
			m.drift[k] = m.drift[k].minus(rec.leafShare(key, rec.state.Digest()))
		}
	})
}

// correctLeaves removes the drift that m has measured.
func (mt *MerkleTrees) correctLeaves(ctx context.Context, m *driftMeasurement) error {
	for k, drift := range m.drift {
		if drift == (sizedLeaf{}) {
			continue
		}
		if err := mt.correctLeaf(ctx, k, m); err != nil {
			return err
		}
		if drift.Leaf != (Leaf{}) {
			m.found.CorrectedLeaves++
		}
		mt.reportSizeDrift(k, drift)
	}
	return nil
}

// correctLeaf removes the drift of leaf k, or returns errStaleDrift.
func (mt *MerkleTrees) correctLeaf(ctx context.Context, k leafID, m *driftMeasurement) error {
	if err := mt.engine.lockStripes(ctx, k.stripe()); err != nil {
		return err
	}
	defer mt.engine.stripes.unlock(k.stripe())
	change, err := mt.claimCorrection(k, m)
	if err != nil {
		return err
	}
	b := mt.engine.newBatch()
	b.addLeafDelta(k, change)
	_, err = mt.engine.apply(b, false, k.stripe())
	return err
}

// claimCorrection returns the change that removes the drift of leaf k, or errStaleDrift. The caller must
// hold the leaf's latch until it has applied the change.
func (mt *MerkleTrees) claimCorrection(k leafID, m *driftMeasurement) (sizedLeaf, error) {
	if m.isStale.Load() {
		return sizedLeaf{}, errStaleDrift
	}
	mt.engine.measurements.invalidate(k.asRange(), m)
	change := correction(mt.engine.merkleLeaves.getSized(k), m.drift[k])
	delete(m.drift, k) // further claims have nothing to remove
	return change, nil
}
