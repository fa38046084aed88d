package storage

import (
	"maps"
	"slices"
	"time"
)

const (
	// A sample of the purge queue ends after this many items or bytes.
	maxPurgeSampleItems = 1024
	maxPurgeSampleBytes = 4 << 20
	// maxSampleAge is how long the sample of a long queue is used while the bucket changes. Samples
	// are reused, because clients poll DynamoDB's DescribeTable.
	maxSampleAge = time.Minute
)

// purgeSample records how many of a bucket's entries in the purge queue belong to deleted items. The
// others belong to values that have a TTL or a large causal history.
type purgeSample struct {
	entries, deleted int64
	isPartial        bool
	// leaves and queueLength are the state of the bucket when the sample was taken.
	leaves      Leaf
	queueLength int64
	taken       time.Time
}

// describes reports whether the sample is still valid.
func (s purgeSample) describes(leaves Leaf, queueLength int64, now time.Time) bool {
	change := max(queueLength-s.queueLength, s.queueLength-queueLength)
	if leaves == s.leaves && change == 0 {
		return true
	}
	return s.isPartial && change < queueLength/10 && now.Sub(s.taken) < maxSampleAge
}

// DeletedItems estimates how many of a bucket's Usage.Items are deleted. It overlooks items that have
// hints. It samples the purge queue and not the items, whose tombstones are often adjacent.
func (s *Store) DeletedItems(bucket uint64) (int64, error) {
	if err := s.engine.enterOp(); err != nil {
		return 0, err
	}
	defer s.engine.ops.exit()
	leaves := s.engine.merkleLeaves.sum(bucket)
	schedule := s.engine.purgeQueue.copySchedule(bucket)
	sample := schedule.sample
	if !sample.describes(leaves, schedule.numEntries, time.Now()) {
		sample = purgeSample{leaves: leaves, queueLength: schedule.numEntries, taken: time.Now()}
		if err := sample.read(s.items, bucket, schedule); err != nil {
			return 0, err
		}
		s.engine.purgeQueue.saveSample(bucket, sample)
	}
	if !sample.isPartial {
		return sample.deleted, nil
	}
	return max(schedule.numEntries, sample.entries) * sample.deleted / sample.entries, nil
}

func (s *purgeSample) read(items *itemTable, bucket uint64, schedule bucketSchedule) error {
	size := 0
	visit := func(key []byte, _ int) (bool, error) {
		entry, ok := decodePurgeEntry(key)
		if !ok {
			return true, nil
		}
		r, err := items.readRecordAllowQuarantined(entry.itemKey)
		if err != nil {
			return false, err
		}
		s.entries++
		if r.purgeDue() == entry.due && !r.state.Live() { // an entry can be stale
			s.deleted++
		}
		size += recordSize(&r)
		s.isPartial = s.entries >= maxPurgeSampleItems || size >= maxPurgeSampleBytes
		return !s.isPartial, nil
	}
	for _, index := range slices.Sorted(maps.Keys(schedule.heads)) {
		shard := purgeShard{bucket, index}
		err := items.engine.forEachValueSize(shard.appendKey(nil, schedule.heads[index]), shard.endKey(), visit)
		if err != nil || s.isPartial {
			return err
		}
	}
	return nil
}

func (q *purgeQueue) saveSample(bucket uint64, sample purgeSample) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if s := q.buckets[bucket]; s != nil {
		s.sample = sample
	}
}
