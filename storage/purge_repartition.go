package storage

import (
	"errors"

	"github.com/starling-db/starling/causal"
)

// repartition converts the table to 2^bits partitions. When a partition is split, each part
// inherits its watermarks. When partitions are merged, mergePartitions combines theirs.
func (t *watermarkTable) repartition(bits int) *watermarkTable {
	if t.partitionBits == bits {
		return t
	}
	next := &watermarkTable{partitionBits: bits, byPartition: make(map[[2]int]Watermarks)}
	for _, c := range t.byPartition {
		if merged := c.Partition >> max(t.partitionBits-bits, 0); bits < t.partitionBits {
			if _, done := next.byPartition[[2]int{c.Group, merged}]; !done {
				next.set(t.mergePartitions(c.Group, merged, t.partitionBits-bits))
			}
			continue
		}
		first := c.Partition << (bits - t.partitionBits)
		for i := range 1 << (bits - t.partitionBits) {
			c.Partition = first + i
			next.set(c)
		}
	}
	return next
}

// mergePartitions returns the watermarks of a partition formed from 2^shift smaller ones. The low
// watermark is the minimum over the parts, because all of them have reached it. The GC threshold is
// the maximum, because any part may have purged that far. If the threshold exceeds the low
// watermark, the lagging parts must catch up, so the partition is marked as rebuilding.
func (t *watermarkTable) mergePartitions(group, merged, shift int) Watermarks {
	out := Watermarks{Group: group, Partition: merged, LowWatermark: ^causal.HLC(0)}
	out.Settled = out.LowWatermark
	for i := range 1 << shift {
		part := t.byPartition[[2]int{group, merged<<shift + i}]
		out.LowWatermark = min(out.LowWatermark, part.LowWatermark)
		out.GCThreshold = max(out.GCThreshold, part.GCThreshold)
		out.Settled, out.Void = min(out.Settled, part.Settled), max(out.Void, part.Void)
		out.Rebuilding = out.Rebuilding || part.Rebuilding
	}
	if out.Rebuilding || out.GCThreshold > out.LowWatermark {
		out.LowWatermark, out.Settled, out.Rebuilding = 0, 0, true
	}
	return out
}

// stageRepartition adds changes to b that replace all stored watermarks after the number of
// partitions has changed. It does nothing if old == next.
func stageRepartition(b *batch, old, next *watermarkTable) error {
	if old == next {
		return nil
	}
	for _, c := range old.list() {
		err := errors.Join(b.Delete(watermarkKey(old.partitionBits, c), nil), b.Delete(standingKey(old.partitionBits, c), nil))
		if err != nil {
			return err
		}
	}
	for _, c := range next.list() {
		if err := errors.Join(stageWatermarks(b, next.partitionBits, c), stageStanding(b, next.partitionBits, c)); err != nil {
			return err
		}
	}
	return nil
}
