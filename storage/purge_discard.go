package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
)

// A purge waits for a watermark round, which one dead or full node prevents. Discard meanwhile
// removes the values of expired versions (see causal.Policy.DiscardValues).
//
// Discard walks the purge queue ahead of Purge, and leaves the entries in place. It has its own
// position in each shard, so it examines an entry once, however long the entry waits for a round.
// A record with an expiring value has an entry at record.discardDue. If Discard has already passed
// that time, the record gets an extra entry just ahead of it, which Discard deletes.
//
// A separate queue for Discard would add a key to every write with a TTL. Release 0.4 queued no record that
// had hints, so Discard finds such a record only after its hints are delivered.

// ErrDiscardNotEnabled means that Discard has found a value to discard, but DiscardRule.Enabled is
// not set.
var ErrDiscardNotEnabled = errors.New("storage: discarding expired values is not enabled")

// DiscardRule selects the values that Discard removes.
type DiscardRule struct {
	// Cutoff is the latest expiration time to consider. It must come from causal.DiscardBefore.
	Cutoff causal.HLC
	// UrgentCutoff replaces Cutoff for the buckets in Urgent. It must not be earlier, and must also come
	// from causal.DiscardBefore. The store retains the map.
	UrgentCutoff causal.HLC
	Urgent       map[uint64]bool
	// Enabled lets Discard remove values. Without it, a caller can find out whether there are any before it
	// commits the node to its clock.
	Enabled bool
	// Policy returns a bucket's conflict policy, or false if the bucket must keep its values. It must
	// be safe for concurrent use, and is called under item latches.
	Policy func(bucket uint64) (causal.Policy, bool)
}

func (r *DiscardRule) cutoffFor(bucket uint64) causal.HLC {
	if r.Urgent[bucket] {
		return r.UrgentCutoff
	}
	return r.Cutoff
}

func (r *DiscardRule) latestCutoff() causal.HLC {
	if len(r.Urgent) > 0 {
		return r.UrgentCutoff
	}
	return r.Cutoff
}

// discardState is the progress of Discard. Only Discard uses the fields that are not atomic.
type discardState struct {
	// ruleInUse is the latest rule under which Discard removed a value. Merges apply it too.
	ruleInUse atomic.Pointer[DiscardRule]
	// numBytes is the size of the stored values that were discarded since Open.
	numBytes atomic.Uint64
	// doneUpTo is the due time up to which no entry needs another visit. It is stored under
	// discardedUpToKey whenever a pass has examined an entry.
	doneUpTo causal.HLC
	// awaitsArchive is set if passes may have left values that the backup archive lacked.
	awaitsArchive bool
}

// DiscardedBytes returns the total size of the stored values that were discarded since Open.
func (p *Purger) DiscardedBytes() uint64 { return p.discard.numBytes.Load() }

// Discard removes the values of the expired versions that rule selects, including those of items
// with hints. It keeps values that the backup archive lacks, and returns to them once the archive has
// caught up. It returns the number of queue entries that it examined.
//
// Changes are not synced. Calls must not overlap each other or Purge. After an error, the next call
// continues the work. See Purge for throttle.
func (p *Purger) Discard(ctx context.Context, rule DiscardRule, throttle func(bytes int) error) (examined int, err error) {
	if err := p.engine.enterOp(); err != nil {
		return 0, err
	}
	defer p.engine.ops.exit()
	queue := &p.engine.purgeQueue
	archived := p.engine.segments.ArchivedUpTo()
	if archived < rule.latestCutoff() {
		p.discard.awaitsArchive = true
	} else if p.discard.awaitsArchive {
		p.discard.awaitsArchive = false
		queue.rewindDiscards(p.discard.doneUpTo)
	}
	storeMax(&queue.discardHorizon, uint64(rule.latestCutoff()))
	for bucket, schedule := range queue.all {
		policy, ok := rule.Policy(bucket)
		if !ok || policy == causal.Counter {
			continue
		}
		pass := discardPass{
			purger: p, rule: &rule, cutoff: rule.cutoffFor(bucket), policy: policy, throttle: throttle, freed: map[int]int64{},
		}
		err := pass.visitBucket(ctx, bucket, schedule)
		examined += pass.examined
		p.uncountDiscarded(bucket, pass.freed)
		if err != nil {
			return examined, err
		}
	}
	if p.discard.awaitsArchive {
		return examined, nil
	}
	p.discard.doneUpTo = max(p.discard.doneUpTo, rule.Cutoff)
	if examined == 0 {
		return 0, nil
	}
	return examined, p.engine.commitMeta(ctx, false, func(b *batch) error {
		return b.setMeta(discardedUpToKey, binary.BigEndian.AppendUint64(nil, uint64(p.discard.doneUpTo)))
	})
}

// loadDiscardPosition makes Discard resume after its last complete pass. It runs during Open.
func (p *Purger) loadDiscardPosition() error {
	saved, err := p.engine.readOptionalMeta(discardedUpToKey)
	if len(saved) == 8 {
		p.discard.doneUpTo = causal.HLC(binary.BigEndian.Uint64(saved))
	}
	p.engine.purgeQueue.discardHorizon.Store(uint64(p.discard.doneUpTo))
	p.engine.purgeQueue.rewindDiscards(p.discard.doneUpTo)
	return err
}

// discardPass is the work of one call to Discard in one bucket.
type discardPass struct {
	purger   *Purger
	rule     *DiscardRule
	cutoff   causal.HLC
	policy   causal.Policy
	throttle func(int) error
	examined int
	freed    map[int]int64 // by leaf, the bytes that CountExpiredKeys may have counted
}

func (d *discardPass) visitBucket(ctx context.Context, bucket uint64, schedule bucketSchedule) error {
	for _, index := range slices.Sorted(maps.Keys(schedule.discardHeads)) {
		if schedule.discardHeads[index] > d.cutoff {
			continue
		}
		if err := d.visitShard(ctx, purgeShard{bucket, index}); err != nil {
			return err
		}
	}
	return nil
}

// visitShard examines the shard's entries up to the cutoff. It then sets the shard's position to the
// first entry that it has not finished.
func (d *discardPass) visitShard(ctx context.Context, shard purgeShard) error {
	queue := &d.purger.engine.purgeQueue
	position := queue.takeDiscardHead(shard)
	defer func() { queue.scheduleDiscard(shard, position) }()
	for from := shard.appendKey(nil, position); position != 0 && position <= d.cutoff; {
		entries, next, err := d.readEntries(from, shard.endKey())
		if err != nil {
			return err
		}
		d.examined += len(entries)
		if err := d.purger.processEntries(ctx, entries, d.stage, d.throttle); err != nil {
			return err
		}
		position = next.due
		if position != 0 {
			from = next.dbKey()
		}
	}
	return nil
}

// readEntries returns one batch of the due entries in [lower, upper), and the entry that follows them,
// which is zero if there is none.
func (d *discardPass) readEntries(lower, upper []byte) (due []purgeEntry, next purgeEntry, err error) {
	err = d.purger.engine.forEachValueSize(lower, upper, func(key []byte, _ int) (bool, error) {
		e, ok := decodePurgeEntry(key)
		if !ok {
			return true, nil
		}
		if e.due > d.cutoff || len(due) == purgeBatchItems {
			next = e
			return false, nil
		}
		due = append(due, e)
		return true, nil
	})
	return due, next, err
}

// stage discards the expired values of an entry's item.
func (d *discardPass) stage(b *batch, e purgeEntry, it *itemUpdate) error {
	p := d.purger
	if it.old.quarantined {
		return nil
	}
	isExtra := !it.old.queueTimes().has(e.due)
	remaining, freed := d.policy.DiscardValues(it.old.state, d.cutoff, p.engine.segments.ArchivedUpTo())
	if freed > 0 {
		if !d.rule.Enabled {
			return ErrDiscardNotEnabled
		}
		mayBeCounted := !it.old.state.LiveAt(p.valuesCountedUpTo) // staging replaces it.old
		it.new.state = remaining
		if err := p.engine.space.admit(ClassShrinking, it.newSize(), b.Len()); err != nil {
			return err
		}
		if err := p.items.stage(b, it, nil, false); err != nil {
			return err
		}
		p.discard.ruleInUse.Store(d.rule)
		p.discard.numBytes.Add(uint64(freed))
		if mayBeCounted {
			d.freed[LeafOf(e.token())] += int64(freed)
		}
	}
	// If a value awaits the archive, the entry must stay for the next visit.
	if _, waiting := d.policy.DiscardValues(remaining, d.cutoff, NoArchive); isExtra && waiting == 0 {
		b.movePurgeEntry(e.itemKey, e.due, 0)
	}
	return nil
}

// withoutDiscardable returns the state of m without the values that Discard would remove. Otherwise,
// repairs and hints would bring discarded values back, and need the space for them.
func (p *Purger) withoutDiscardable(m *MergeRequest) causal.State {
	rule := p.discard.ruleInUse.Load()
	if rule == nil {
		return m.State
	}
	remaining, freed := m.Policy.DiscardValues(m.State, rule.cutoffFor(m.Key.Bucket), p.engine.segments.ArchivedUpTo())
	if freed == 0 {
		return m.State
	}
	if _, ok := rule.Policy(m.Key.Bucket); !ok {
		return m.State
	}
	return remaining
}
