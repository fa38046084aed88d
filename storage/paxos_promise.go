package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"math"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/causal"
)

// In CASPaxos, accepting a version implies a promise for the next ballot, so most promises need no
// storage. Only a promise for a higher ballot is stored. It has its own key, so that a promise for
// a nonexistent item does not create an item record. See docs/internals/caspaxos.md.

const (
	promiseFormat   = 1
	promiseBodySize = 16
)

// promise is an item's explicit Paxos promise, which is stored separately from its record.
type promise struct {
	loaded bool   // promiseTable.load has filled in the fields below
	key    []byte // the promise's database key; set by promiseTable.load
	// exists is set if a promise is on disk. storedBallot is its ballot, or zero if it is corrupt.
	exists       bool
	storedBallot causal.Ballot
	// ballot is the promised ballot to store with the next batch. Accepting a version also implies
	// a promise, which needs no storage (see record.impliedPromise).
	ballot causal.Ballot
}

// promiseTable stores the explicit Paxos promises.
//
// Promises have keys of their own, so they appear in neither scans nor Merkle trees, and never make
// replicas differ.
type promiseTable struct {
	engine     *engine
	watermarks *WatermarkStore
	// filterCounts is a counting Bloom filter (with one hash function) over the keys of stored
	// promises. It saves a database lookup for most items that have no stored promise. A count may
	// be too high, but never too low.
	filterCounts [1 << 14]atomic.Int32
	// purgedUpTo is the closed timestamp of the last complete purge.
	purgedUpTo uint64
}

// filterCounter returns the Bloom filter counter for a promise's database key. A count of zero
// means that no promise is stored under the key.
func (pt *promiseTable) filterCounter(key []byte) *atomic.Int32 {
	return &pt.filterCounts[maphash.Bytes(pt.engine.cache.seed, key)%uint64(len(pt.filterCounts))]
}

// promiseChange adjusts one counter in promiseTable.filterCounts once a batch that adds or deletes
// a stored promise has been applied.
type promiseChange struct {
	filterCounter *atomic.Int32
	delta         int32
}

// promiseKey returns the key of an item's promise: the item key with the prefix 'p' instead of 'd'.
func promiseKey(dbKey []byte) []byte { return append([]byte{promisePrefix}, dbKey[1:]...) }

// impliedPromise returns the ballot that this node implicitly promised when it accepted the
// record's version: the one after that version's ballot. It returns zero if the node accepted no
// version.
func (r *record) impliedPromise() causal.Ballot {
	if b := stateBallot(r.state); !b.IsZero() && !r.storedWithoutVote && !r.quarantined {
		return b.Next()
	}
	return causal.Ballot{}
}

// load loads the item's stored promise, unless it is already loaded.
func (pt *promiseTable) load(it *itemUpdate) error {
	if it.promise.loaded {
		return nil
	}
	key := promiseKey(it.dbKey)
	if pt.filterCounter(key).Load() > 0 {
		value, err := pt.engine.read(key)
		if err != nil {
			return err
		}
		if it.promise.exists = value != nil; it.promise.exists {
			if it.promise.storedBallot, err = decodePromise(key, value); err != nil {
				pt.engine.logger.Error("corrupt Paxos promise; replacing it with a promise for a higher ballot",
					"key", key, "error", err)
				if err := pt.promiseFutureBallot(it); err != nil {
					return err
				}
			}
			it.promise.ballot = maxBallot(it.promise.ballot, it.promise.storedBallot)
		}
	}
	it.promise.loaded, it.promise.key = true, key
	return nil
}

// promiseFutureBallot promises a ballot higher than any that a node can have proposed so far.
// Ballot numbers are timestamps, so it uses the current time plus the maximum clock offset. It is
// called when the item's promises may have been lost.
func (pt *promiseTable) promiseFutureBallot(it *itemUpdate) error {
	clock := pt.engine.clock.Load()
	if clock == nil {
		return ErrNoClock
	}
	now := uint64(latestClusterTime(clock))
	storeMax(&pt.engine.lastVoteLoss, now)
	it.promise.ballot = maxBallot(it.promise.ballot, causal.Ballot{Number: now, Actor: math.MaxUint64})
	return nil
}

// stage adds the item's Paxos promise to b. That includes the promise implied by the old record,
// which must survive when the record changes or is removed. A redundant promise is deleted instead.
// A promise is redundant if the new record implies it, or if it is at or below the closed timestamp
// (see WatermarkStore.CloseTimestamp).
func (pt *promiseTable) stage(b *batch, it *itemUpdate) error {
	if !it.promise.loaded && stateBallot(it.old.state).IsZero() && stateBallot(it.new.state).IsZero() {
		return nil // the item is not linearizable, so it has no promise
	}
	if err := pt.load(it); err != nil {
		return err
	}
	p := &it.promise
	p.ballot = maxBallot(p.ballot, it.old.impliedPromise())
	// Ballot numbers are timestamps, and the node rejects all ballots up to its closed timestamp,
	// so a promise at or below it is redundant. Compare with the persisted closed timestamp. The
	// in-memory one may be higher, but a crash could lose it after the promise has been deleted.
	if p.ballot.Number <= pt.watermarks.durableClosedTimestamp.durable.Load() ||
		p.ballot.Compare(it.new.impliedPromise()) <= 0 {
		p.ballot = causal.Ballot{}
	}
	key, existed := p.key, p.exists
	switch {
	case !p.exists && p.ballot.IsZero() || p.exists && p.ballot == p.storedBallot && !p.storedBallot.IsZero():
		return nil
	case p.ballot.IsZero():
		if err := b.Delete(key, nil); err != nil {
			return err
		}
	default:
		if err := b.Set(key, appendPromise(nil, key, p.ballot), nil); err != nil {
			return err
		}
	}
	p.exists, p.storedBallot = !p.ballot.IsZero(), p.ballot
	delta := int32(0)
	if p.exists && !existed {
		delta = 1
	} else if existed && !p.exists {
		delta = -1
	}
	b.promiseChanges = append(b.promiseChanges, promiseChange{pt.filterCounter(key), delta})
	return nil
}

func appendPromise(dst, key []byte, b causal.Ballot) []byte {
	start := len(dst)
	dst = binary.BigEndian.AppendUint64(appendHeader(dst, promiseFormat), b.Number)
	dst = binary.BigEndian.AppendUint64(dst, b.Actor)
	setChecksum(dst[start:], key)
	return dst
}

// decodePromise is the inverse of appendPromise.
func decodePromise(key, value []byte) (causal.Ballot, error) {
	body, err := verifyHeader(key, value, promiseFormat)
	if err != nil {
		return causal.Ballot{}, err
	}
	b := causal.Ballot{}
	if len(body) == promiseBodySize {
		b = causal.Ballot{Number: binary.BigEndian.Uint64(body), Actor: binary.BigEndian.Uint64(body[8:])}
	}
	if b.IsZero() {
		return b, errors.New("invalid Paxos promise")
	}
	return b, nil
}

// loadFilter builds the filter of stored promises (pt.filterCounts) during Open.
func (pt *promiseTable) loadFilter() error {
	return pt.engine.forEachValueSize([]byte{promisePrefix}, []byte{promisePrefix + 1},
		func(key []byte, _ int) (bool, error) {
			pt.filterCounter(key).Add(1)
			return true, nil
		})
}

// dropBucket stages the removal of a bucket's promises.
func (pt *promiseTable) dropBucket(b *batch, bucket uint64) error {
	start := bucketPrefix(promisePrefix, bucket)
	if found, err := pt.engine.hasKeys(start, prefixEnd(start)); err != nil || !found {
		return err
	}
	return b.DeleteRange(start, prefixEnd(start), nil)
}

// uncountDroppedPromises removes the promises of a dropped bucket from the filter, given a snapshot from just
// before the drop. It needs no latch, because a counter that is too high only causes needless lookups.
func uncountDroppedPromises(pt *promiseTable, before *pebble.Snapshot, bucket uint64) error {
	start := bucketPrefix(promisePrefix, bucket)
	return walk(context.Background(), pt.engine, before, start, prefixEnd(start), false, func(it *pebble.Iterator) (bool, error) {
		pt.filterCounter(it.Key()).Add(-1)
		return true, nil
	})
}

// purge removes the promises at or below the closed timestamp, which are redundant because the node
// rejects all such ballots.
func (pt *promiseTable) purge(ctx context.Context) error {
	closed := pt.watermarks.durableClosedTimestamp.durable.Load()
	if closed != 0 && closed == pt.purgedUpTo {
		return nil // continuous backup starts passes far more often than the timestamp advances
	}
	for lower := []byte{promisePrefix}; lower != nil; {
		var obsolete [][]byte
		from := lower
		lower = nil
		err := pt.engine.forEachRecord(from, []byte{promisePrefix + 1}, func(key, value []byte) (bool, error) {
			if p, err := decodePromise(key, value); err != nil || p.Number <= closed {
				obsolete = append(obsolete, slices.Clone(key))
			}
			if len(obsolete) == dropItemBatchSize {
				lower = append(slices.Clone(key), 0)
			}
			return lower == nil, ctx.Err()
		})
		if err != nil {
			return err
		}
		for _, key := range obsolete {
			if err := pt.purgeKey(ctx, key); err != nil {
				return err
			}
		}
	}
	pt.purgedUpTo = closed
	return nil
}

// purgeKey deletes the Paxos promise under the given database key if the promise is redundant. It
// replaces a corrupt promise with one for a higher ballot.
func (pt *promiseTable) purgeKey(ctx context.Context, key []byte) error {
	it := &itemUpdate{dbKey: append([]byte{itemPrefix}, key[1:]...)}
	var err error
	if it.key, err = DecodeKey(it.dbKey); err != nil {
		return nil // a promise under an undecodable key is never read, so it is harmless
	}
	stripe := stripeIndex(it.key.Token)
	if err := pt.engine.lockStripes(ctx, stripe); err != nil {
		return err
	}
	defer pt.engine.stripes.unlock(stripe)
	b := pt.engine.newBatch()
	err = pt.load(it)
	if err == nil {
		err = pt.stage(b, it)
	}
	if err != nil || b.Empty() {
		return errors.Join(err, b.Close())
	}
	_, err = pt.engine.apply(b, false, stripe)
	return err
}
