package storage

import (
	"context"
	"maps"
	"slices"

	"github.com/starling-db/starling/causal"
)

// An expired item keeps its key until it is purged, and the key counts toward Usage.Bytes. Discarding
// values therefore frees little of a quota if the values are short or empty, as in a set of recent IDs.
// The count also includes the values that remain only because their due times were rounded up.

// ExpiredKeys holds the size of the keys of a bucket's expired items, by Merkle leaf.
type ExpiredKeys map[int]int64

// ExpiredKeys returns the result of the last CountExpiredKeys by bucket ID, without the buckets that had
// no expired items. The caller must not modify it.
func (p *Purger) ExpiredKeys() map[uint64]ExpiredKeys {
	if counts := p.expiredKeys.Load(); counts != nil {
		return *counts
	}
	return nil
}

// CountExpiredKeys measures the keys of the items in buckets that have expired by now. It reads the items
// that are due for a purge, so it overlooks those with hints. A failure clears the last result, and Purge
// outdates it. Calls must not overlap Discard. See Purge for throttle.
func (p *Purger) CountExpiredKeys(ctx context.Context, buckets []uint64, now causal.HLC, throttle func(int) error) error {
	if err := p.engine.enterOp(); err != nil {
		return err
	}
	defer p.engine.ops.exit()
	counts := map[uint64]ExpiredKeys{}
	p.valuesCountedUpTo = causal.DiscardBefore(now, 0)
	for _, bucket := range buckets {
		keys, err := p.countExpiredKeysIn(ctx, bucket, now, throttle)
		if err != nil {
			p.expiredKeys.Store(nil)
			return err
		}
		if len(keys) > 0 {
			counts[bucket] = keys
		}
	}
	p.expiredKeys.Store(&counts)
	return nil
}

func (p *Purger) countExpiredKeysIn(
	ctx context.Context, bucket uint64, now causal.HLC, throttle func(int) error,
) (ExpiredKeys, error) {
	keys, bytesRead := ExpiredKeys{}, 0
	discardable, horizon := p.valuesCountedUpTo, causal.NewHLC(now.Millis()+maxPurgeRoundingMillis, 0)
	visit := func(key []byte, _ int) (bool, error) {
		entry, ok := decodePurgeEntry(key)
		if !ok {
			return true, nil
		}
		r, err := p.items.readRecordAllowQuarantined(entry.itemKey)
		if err != nil {
			return false, err
		}
		keyBytes := r.logicalBytes(entry.itemKey) - int64(valueBytes(r.state))
		// An item can have several entries, but only one at its purge time.
		if keyBytes > 0 && r.purgeDue() == entry.due && !r.state.LiveAt(now) {
			keys[LeafOf(entry.token())] += keyBytes
			if !r.state.LiveAt(discardable) && entry.due > causal.DiscardBefore(discardable, 0) {
				keys[LeafOf(entry.token())] += int64(valueBytes(r.state))
			}
		}
		if bytesRead += len(key) + recordSize(&r); bytesRead < throttleIntervalBytes {
			return true, ctx.Err()
		}
		err = throttle(bytesRead)
		bytesRead = 0
		return true, err
	}
	heads := p.engine.purgeQueue.copySchedule(bucket).heads
	for _, index := range slices.Sorted(maps.Keys(heads)) {
		if heads[index] >= horizon {
			continue
		}
		shard := purgeShard{bucket, index}
		if err := p.engine.forEachValueSize(shard.appendKey(nil, heads[index]), shard.appendKey(nil, horizon), visit); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// uncountDiscarded keeps values that the last count may include from being subtracted twice. If it did not
// include them, the bucket seems larger until the next count.
func (p *Purger) uncountDiscarded(bucket uint64, bytesByLeaf map[int]int64) {
	if len(bytesByLeaf) == 0 || p.ExpiredKeys()[bucket] == nil {
		return
	}
	counts := maps.Clone(p.ExpiredKeys())
	counts[bucket] = maps.Clone(counts[bucket])
	for leaf, bytes := range bytesByLeaf {
		counts[bucket][leaf] = max(counts[bucket][leaf]-bytes, 0)
	}
	p.expiredKeys.Store(&counts)
}
