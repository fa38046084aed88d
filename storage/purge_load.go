package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
)

// load restores the in-memory summary of the purge queue during Open. It reads one entry per shard.
func (p *Purger) load() error {
	position, err := p.migrationPosition()
	if err != nil {
		return err
	}
	p.migrating.Store(position != nil)
	q := &p.engine.purgeQueue
	q.buckets = make(map[uint64]*bucketSchedule)
	end := []byte{purgeQueuePrefix + 1}
	for next := []byte{purgeQueuePrefix}; next != nil; {
		from := next
		next = nil
		err := p.engine.forEachValueSize(from, end, func(key []byte, _ int) (bool, error) {
			e, ok := decodePurgeEntry(key)
			if ok {
				q.schedule(e)
				next = e.shard().endKey()
			}
			return !ok, nil
		})
		if err != nil {
			return err
		}
	}
	if err := p.loadDiscardPosition(); err != nil {
		return err
	}
	return p.loadCounts()
}

// purgeCountSize is the size of one element under purgeCountsKey: a bucket and its number of entries.
const purgeCountSize = 8 + 8

func (p *Purger) loadCounts() (err error) {
	buckets := p.engine.purgeQueue.buckets
	for _, s := range buckets {
		s.numEntries = int64(len(s.heads))
	}
	p.savedCounts, err = p.engine.readOptionalMeta(purgeCountsKey)
	for rest := p.savedCounts; len(rest) >= purgeCountSize; rest = rest[purgeCountSize:] {
		if s := buckets[binary.BigEndian.Uint64(rest)]; s != nil {
			s.numEntries = max(s.numEntries, int64(binary.BigEndian.Uint64(rest[8:])))
		}
	}
	return err
}

// saveCounts stores the length of each bucket's queue, so that Open need not count the entries. It
// must not overlap another call.
func (p *Purger) saveCounts() error {
	var counts []byte
	for bucket, s := range p.engine.purgeQueue.all {
		counts = binary.BigEndian.AppendUint64(counts, bucket)
		counts = binary.BigEndian.AppendUint64(counts, uint64(s.numEntries))
	}
	if bytes.Equal(counts, p.savedCounts) {
		return nil
	}
	// Close calls this function, so it cannot use commitMeta.
	if err := p.engine.lockStripes(context.Background(), metaStripe); err != nil {
		return err
	}
	defer p.engine.stripes.unlock(metaStripe)
	b := p.engine.newBatch()
	if err := b.setMeta(purgeCountsKey, counts); err != nil {
		return errors.Join(err, b.Close())
	}
	p.savedCounts = counts
	_, err := p.engine.apply(b, false, metaStripe)
	return err
}
