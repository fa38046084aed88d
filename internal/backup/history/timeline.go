package history

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// rangesOfItem returns the ranges that contain an item. Each is widened to the whole ring, because it
// holds everything that a cut of that item needs.
func rangesOfItem(ranges []backupRange, key string) []backupRange {
	leaf := binary.BigEndian.Uint16([]byte(key))
	ranges = slices.DeleteFunc(ranges, func(r backupRange) bool { return leaf < r.FirstLeaf || leaf > r.LastLeaf })
	for i := range ranges {
		ranges[i].FirstLeaf, ranges[i].LastLeaf = 0, archive.NumLeaves-1
	}
	return ranges
}

// TimelineSorter is a Sorter that can be read. It calls end after the last value of each key.
type TimelineSorter interface {
	Sorter
	ForEachSorted(ctx context.Context, value func([]byte) error, end func(key []byte) error) error
}

// Timeline holds the successive states of one item. Cuts that start from the same full backup differ only in
// how much log they replay, so one read of the last cut yields all the earlier ones too.
type Timeline struct {
	cut        *ConsistentCut
	first      causal.HLC
	sorter     TimelineSorter // the cut's versions, keyed by the first boundary that includes them
	rejections rejectionFilter
}

// ReadTimeline reads a cut of one item (see Bucket.ItemKey) into an empty sorter. The timeline starts at the
// segment boundary first, which must not precede the end of the cut's full backup.
func (c *ConsistentCut) ReadTimeline(ctx context.Context, first causal.HLC, sorter TimelineSorter) (*Timeline, error) {
	t := &Timeline{cut: c, first: first, sorter: sorter}
	t.rejections.items = make(map[string]*itemRejections)
	return t, c.ForEachItem(ctx, func(key []byte, s causal.State) error {
		// The cut knows only the rejections that follow it.
		t.rejections.add(key, s, c.at)
		for i := range s.Versions {
			part := causal.State{Versions: s.Versions[i : i+1]}.WithWatermarksFrom(s)
			at := min(max(BoundaryAtOrAfter(LastChange(part)), first), c.at)
			if err := SortVersions(sorter, binary.BigEndian.AppendUint64(nil, uint64(at)), nil, part); err != nil {
				return err
			}
		}
		return nil
	})
}

// ForEachState calls visit with each merged state, and the first and last segment boundary at which the item
// had it. The calls cover the timeline in order.
func (t *Timeline) ForEachState(
	ctx context.Context, p causal.Policy, visit func(first, last causal.HLC, s causal.State) error,
) error {
	var merger Merger
	var state causal.State
	var expired expiredValue
	since, key := t.first, []byte(t.cut.bucket.ItemKey)
	add := t.rejections.filter(false, func(_ []byte, part causal.State) error {
		merger.Add(p, part)
		expired.observe(part)
		return nil
	})
	err := t.sorter.ForEachSorted(ctx, func(encoded []byte) error {
		part, err := causal.DecodeState(slices.Clone(encoded))
		if err != nil {
			return err
		}
		return add(key, part)
	}, func(boundary []byte) (err error) {
		at := causal.HLC(binary.BigEndian.Uint64(boundary))
		if at > since {
			err = visit(since, at.Boundary(), state)
		}
		merged := merger // Take resets its receiver
		since, state = at, expired.restore(merged.Take())
		return err
	})
	if err != nil {
		return err
	}
	return visit(since, t.cut.at, state)
}

// expiredValue undoes the tombstone that replaces an expired value of a linearizable item when a client
// accesses it (see causal.RecordRejection). That tombstone keeps the value's dot, so a timeline dates it at
// the write, where it would hide the value for its whole life. The value still expires on time.
type expiredValue struct {
	lastExpiring  causal.Version
	lastTombstone causal.Dot
	replaced      causal.Version // the latest value that has such a tombstone
}

// observe must receive the item's versions in the order of their dots.
func (e *expiredValue) observe(part causal.State) {
	if part.Ballot().IsZero() {
		return
	}
	switch v := part.Versions[0]; {
	case v.Tombstone:
		e.lastTombstone = v.Dot
	case v.ExpiresAt != 0 && !v.ValueDiscarded:
		e.lastExpiring = v
	}
	if e.lastExpiring.Dot == e.lastTombstone {
		e.replaced = e.lastExpiring
	}
}

// restore returns s with the value that its tombstone has replaced, if any.
func (e *expiredValue) restore(s causal.State) causal.State {
	if e.replaced.ExpiresAt == 0 || len(s.Versions) != 1 || !s.Versions[0].Tombstone || s.Versions[0].Dot != e.replaced.Dot {
		return s
	}
	v := s.Versions[0]
	v.Tombstone, v.Value, v.ExpiresAt = false, e.replaced.Value, e.replaced.ExpiresAt
	s.Versions = []causal.Version{v}
	return s
}

// LastChange returns the time of the latest write, touch or lock change in s.
func LastChange(s causal.State) causal.HLC {
	last := s.Transaction().Changed
	for i := range s.Versions {
		last = max(last, s.Versions[i].Dot.HLC, s.Versions[i].Touched)
	}
	return last
}

// BoundaryAtOrAfter returns the first segment boundary whose cut includes the time t.
func BoundaryAtOrAfter(t causal.HLC) causal.HLC { return causal.NewHLC(t.Millis()+1000, 0).Boundary() }

// Earlier plans a cut like c at an earlier time.
func (c *ConsistentCut) Earlier(ctx context.Context, at causal.HLC) (*ConsistentCut, error) {
	return c.history.planCut(ctx, c.bucket, at, c.logStart, c.allowGaps)
}
