package storage

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
)

// The limits of one purge batch bound how long it holds its latches.
const (
	purgeBatchItems = 64
	purgeBatchBytes = 1 << 20
)

// purgeRule determines the garbage in one partition of a bucket. The zero value purges nothing.
type purgeRule struct {
	policy              causal.Policy
	gcThreshold, cutoff causal.HLC
}

// ruleFor returns the current rule for the items of a Merkle leaf. A rule permits a purge only if
// it was obtained under the item's latch.
func (p *Purger) ruleFor(k leafID) purgeRule {
	buckets := p.buckets.Load()
	if buckets == nil {
		return purgeRule{}
	}
	group, policy := (*buckets)(k.bucket)
	watermarks := p.watermarks.For(group, k.token())
	return purgeRule{policy: policy, gcThreshold: watermarks.GCThreshold, cutoff: p.watermarks.purgeCutoff(watermarks, policy)}
}

// apply returns the state of r without its garbage, and whether it had any.
func (rule purgeRule) apply(r *record) (remaining causal.State, changed bool) {
	if rule.cutoff == 0 || r.quarantined || len(r.hintTargets) > 0 {
		return r.state, false
	}
	return rule.policy.Purge(r.state, rule.gcThreshold, rule.cutoff)
}

// stagePurge adds the removal of an item's garbage, if any, to b.
func (p *Purger) stagePurge(b *batch, it *itemUpdate, rule purgeRule) error {
	remaining, changed := rule.apply(&it.old)
	if !changed {
		return nil
	}
	it.new.state = remaining
	remove := remaining.IsEmpty()
	if err := p.items.stage(b, it, nil, remove); err != nil {
		return err
	}
	p.numPurged.Add(1)
	if remove {
		p.numRemoved.Add(1)
	}
	return nil
}

// purgeStager stages the changes for one entry. It is called under the item's latch. A missing or
// corrupt item has an empty record.
type purgeStager func(*batch, purgeEntry, *itemUpdate) error

// processEntries reloads the entries' items and calls stage for each, in bounded batches.
func (p *Purger) processEntries(
	ctx context.Context, entries []purgeEntry, stage purgeStager, throttle func(int) error,
) error {
	slices.SortStableFunc(entries, func(a, b purgeEntry) int { return bytes.Compare(a.itemKey, b.itemKey) })
	for len(entries) > 0 {
		done, read, err := p.processBatch(ctx, entries[:min(len(entries), purgeBatchItems)], stage)
		if err != nil {
			return err
		}
		if err := throttle(read); err != nil {
			return err
		}
		entries = entries[done:]
	}
	return nil
}

// processBatch applies one batch for the first entries, which are sorted by item. It returns their
// number and the bytes read.
func (p *Purger) processBatch(ctx context.Context, entries []purgeEntry, stage purgeStager) (done, read int, err error) {
	stripes := sortedStripes(len(entries), func(i int) uint64 { return entries[i].token() })
	if err := p.engine.lockStripes(ctx, stripes...); err != nil {
		return 0, 0, err
	}
	defer p.engine.stripes.unlock(stripes...)
	b := p.engine.newBatch()
	for ; done < len(entries) && read < purgeBatchBytes; done++ {
		e := entries[done]
		if done > 0 && bytes.Equal(e.itemKey, entries[done-1].itemKey) {
			break // a second load would not see the staged change
		}
		it, err := p.loadItem(e.itemKey)
		if err == nil {
			read += it.newSize()
			err = stage(b, e, it)
		}
		if err != nil {
			return 0, 0, errors.Join(err, b.Close())
		}
	}
	if b.Empty() && len(b.purgeChanges) == 0 {
		return done, read, b.Close()
	}
	_, err = p.engine.apply(b, false, stripes...)
	return done, read, err
}

// loadItem loads an item to purge. It treats a corrupt item as missing; its repair queues it again.
func (p *Purger) loadItem(dbKey []byte) (*itemUpdate, error) {
	key, err := DecodeKey(dbKey)
	if err != nil {
		return &itemUpdate{}, nil
	}
	it, err := p.items.load(key, p.engine.read)
	if errors.As(err, new(*CorruptRecordError)) {
		return &itemUpdate{}, nil
	}
	if err != nil {
		return nil, err
	}
	it.skipCache = true
	return it, nil
}
