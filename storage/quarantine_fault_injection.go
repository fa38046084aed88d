package storage

import (
	"context"
	"errors"

	"github.com/starling-db/starling/causal"
)

// FaultInjector damages stored data on purpose, for tests and drills.
type FaultInjector struct {
	engine *engine
	items  *itemTable
	trees  *MerkleTrees
}

// InjectLoss silently removes an item without writing a tombstone. With keepLeaf, the item's Merkle
// leaf is not updated either. InjectLoss is for tests and drills of replica repair.
func (f *FaultInjector) InjectLoss(ctx context.Context, k Key, keepLeaf bool) error {
	if err := k.Validate(); err != nil {
		return err
	}
	stripe := stripeIndex(k.Token)
	return f.engine.commitSync(ctx, func() (*inFlightCommit, error) {
		it, err := f.items.load(k, f.engine.read)
		if err != nil || !it.exists {
			return nil, err
		}
		b := f.engine.newBatch()
		if err := f.items.stage(b, it, nil, true); err != nil {
			return nil, errors.Join(err, b.Close())
		}
		if keepLeaf {
			b.leafChanges = nil
		}
		return f.engine.apply(b, true, stripe)
	}, stripe)
}

// InjectCorruption flips a bit in an item's record, in a way that neither Pebble's block checksums
// nor the item's Merkle leaf can detect. It is for tests and drills of corruption detection.
func (f *FaultInjector) InjectCorruption(ctx context.Context, k Key) error {
	_, err := f.corruptIf(ctx, k, func([]byte) bool { return true })
	return err
}

// InjectCorruptionIf is like InjectCorruption, but acts only if the item's state has the digest
// want. Callers typically pass the digest of a state that other replicas are known to hold. The
// result reports whether the record was corrupted.
func (f *FaultInjector) InjectCorruptionIf(ctx context.Context, k Key, want causal.Digest) (bool, error) {
	return f.corruptIf(ctx, k, func(value []byte) bool {
		r, err := decodeRecord(AppendKey(nil, k), value)
		return err == nil && !r.quarantined && r.state.Digest() == want
	})
}

func (f *FaultInjector) corruptIf(ctx context.Context, k Key, match func(value []byte) bool) (done bool, err error) {
	if err := k.Validate(); err != nil {
		return false, err
	}
	key, stripe := AppendKey(nil, k), stripeIndex(k.Token)
	err = f.engine.commitSync(ctx, func() (*inFlightCommit, error) {
		value, err := f.engine.read(key)
		if err != nil || value == nil || !match(value) {
			return nil, err
		}
		done = true
		value[len(value)-1] ^= 1
		b := f.engine.newBatch()
		b.recordChanges = append(b.recordChanges, recordChange{
			stripe: stripe, skipCache: true, cacheEntry: cacheEntry{keyAndRecord: key, keySize: len(key)},
		})
		if err := b.Set(key, value, nil); err != nil {
			return nil, errors.Join(err, b.Close())
		}
		return f.engine.apply(b, true, stripe)
	}, stripe)
	return done && err == nil, err
}

// InjectLeafError adds delta to a Merkle leaf, in memory and in the database, so that the leaf
// disagrees with its items. It is for tests and drills of leaf verification.
func (f *FaultInjector) InjectLeafError(ctx context.Context, bucket uint64, leaf int, delta Leaf) error {
	if err := f.engine.enterOp(); err != nil {
		return err
	}
	defer f.engine.ops.exit()
	return f.addToLeaf(ctx, leafID{bucket, uint16(leaf)}, sizedLeaf{Leaf: delta})
}

func (f *FaultInjector) addToLeaf(ctx context.Context, k leafID, delta sizedLeaf) error {
	return f.trees.correctLeaf(ctx, k, &driftMeasurement{drift: map[leafID]sizedLeaf{k: sizedLeaf{}.minus(delta)}})
}
