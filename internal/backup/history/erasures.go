package history

import (
	"context"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/storage"
)

// Items leave this package through Bucket.decodeObjects or ForEachChange, and no other way. Both list the
// bucket's erasure records when they begin to read, and fail if they cannot. A reader therefore honors every
// erasure that was recorded before it began, however old its plan is.

// ListErasures returns the records that can apply to the bucket's selected items, or nil if there are none.
func (b Bucket) ListErasures(ctx context.Context, s *store.Store, k archive.Key) (*archive.Erasures, error) {
	type listing struct{ prefix, after string }
	folder := archive.ErasureFolder(b.ID)
	listings := []listing{{prefix: folder}}
	if item, err := storage.DecodeRangeKey(b.ID, []byte(b.ItemKey)); err == nil {
		// A read of one item skips the records of other single keys, whose length is 00000.
		own := k.NewErasure(b.ID, archive.Selection{Key: item.Partition}, 0)
		listings = []listing{{prefix: own.NamePrefix()}, {prefix: folder, after: folder + "00001"}}
	}
	var records []archive.Erasure
	for _, l := range listings {
		for entry, err := range s.List(ctx, l.prefix, l.after) {
			if err != nil {
				return nil, fmt.Errorf("failed to list the erasure records: %w", err)
			}
			if e, ok := k.ParseErasureName(entry.Name); ok {
				records = append(records, e)
			}
		}
	}
	return k.IndexErasures(records), nil
}

// erasureCutoff returns the time up to which an item is erased, or 0. erasures may be nil.
func erasureCutoff(erasures *archive.Erasures, item archive.Item) (causal.HLC, error) {
	if erasures == nil {
		return 0, nil
	}
	key, err := storage.DecodeRangeKey(item.Bucket, item.Key)
	if err != nil {
		return 0, err
	}
	return erasures.Cutoff(key.Partition), nil
}

// isDeletedCounter reports whether v records the delete of a counter. No other value expires that early.
func isDeletedCounter(v causal.Version) bool { return !v.ValueDiscarded && v.Expired(1) }

// eraseState is like State.Erase, but keeps the versions that record the delete of a counter. They show no value,
// and cancel the old totals that a writer sends again with its next increment.
func eraseState(s causal.State, cutoff causal.HLC) causal.State {
	if !slices.ContainsFunc(s.Versions, isDeletedCounter) {
		return s.Erase(cutoff)
	}
	s.Versions = slices.DeleteFunc(slices.Clone(s.Versions), func(v causal.Version) bool {
		return v.IsErasedBy(cutoff) && !isDeletedCounter(v)
	})
	return s
}

// EraseChange returns the encoded state that a change feed may deliver for an entry of the log, or nil if it
// must skip the entry. erasures may be nil.
func EraseChange(erasures *archive.Erasures, item archive.Item) ([]byte, error) {
	cutoff, err := erasureCutoff(erasures, item)
	if cutoff == 0 || err != nil {
		return item.State, err
	}
	s, err := causal.DecodeState(item.State)
	if err != nil || len(s.Versions) == 0 {
		return item.State, err
	}
	if s = EraseForFeed(s, cutoff); len(s.Versions) == 0 {
		return nil, nil
	}
	return causal.AppendState(nil, s), nil
}

// EraseForFeed returns what a change feed may deliver of a state, given the cutoff of its item.
func EraseForFeed(s causal.State, cutoff causal.HLC) causal.State {
	if len(s.Versions) == 0 || !s.Versions[len(s.Versions)-1].IsErasedBy(cutoff) {
		return eraseState(s, cutoff)
	}
	s = s.WithoutLock()
	newest := s.Versions[len(s.Versions)-1]
	if newest.IsPlaceholder() || s.LiveAt(causal.MaxHLC) {
		return causal.State{} // the erasure deletes the item, and the feed delivers that delete
	}
	// The item was deleted, or can expire before the erasure reaches it, so the erasure may have nothing to delete. A
	// consumer that lags behind would keep its copy forever, so it gets a delete that is dated just after the cutoff.
	deleted := causal.Version{
		Dot:       causal.Dot{Actor: newest.Dot.Actor, HLC: max(newest.Dot.HLC, cutoff.Next())},
		RequestID: newest.RequestID, Tombstone: true, Paxos: newest.Paxos,
	}
	if isDeletedCounter(newest) { // it must stay decodable; feeds never send an expired value
		deleted.Tombstone, deleted.Value, deleted.ExpiresAt = false, newest.Value, newest.ExpiresAt
	}
	return causal.State{Versions: []causal.Version{deleted}}
}
