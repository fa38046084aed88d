package scrub

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	// The delay between repair attempts starts at minRepairBackoff and doubles up to
	// maxRepairBackoff.
	minRepairBackoff, maxRepairBackoff = time.Second, time.Minute
	// minRepairPause is the minimum time between passes over the damaged items, so that a
	// frequently read corrupt item cannot keep a CPU busy.
	minRepairPause = 50 * time.Millisecond
	// quarantinePageSize is the number of quarantined items that one call to Quarantine.List returns.
	quarantinePageSize = 256
)

var (
	errNoOtherOwner  = errors.New("the item cannot be repaired because no other node owns a replica of it")
	errUnknownBucket = errors.New("the item belongs to a bucket that is unknown to this node")
)

// RunRepairLoop quarantines corrupt records and repairs their items from the other owners,
// until ctx is done.
func (s *Scrubber) RunRepairLoop(ctx context.Context) {
	backoff, next := minRepairBackoff, s.opts.Clock.WallTime()
	lastLogged := 0
	for {
		if s.quarantineCorrupt(ctx) > 0 || !s.opts.Clock.WallTime().Before(next) {
			remaining, err := s.repairAllDamaged(ctx)
			if ctx.Err() != nil {
				return
			}
			s.numAwaitingRepair.Store(int64(remaining))
			if remaining != lastLogged && remaining > 0 {
				s.opts.Logger.Error("quarantined items are excluded from quorums until they are repaired",
					"items", remaining, "last_error", err)
			}
			if lastLogged = remaining; remaining == 0 {
				backoff = minRepairBackoff
			}
			next = s.opts.Clock.WallTime().Add(backoff)
			backoff = min(2*backoff, maxRepairBackoff)
		}
		if !s.waitForRepairWork(ctx, &backoff, &next) {
			return
		}
	}
}

// waitForRepairWork blocks until the store finds corruption, a retry is due, or TriggerRepair is
// called. It updates the backoff state and returns false if ctx is done.
func (s *Scrubber) waitForRepairWork(ctx context.Context, backoff *time.Duration, next *time.Time) bool {
	if !workers.Sleep(ctx, minRepairPause) {
		return false
	}
	var retryCh <-chan time.Time
	if s.numAwaitingRepair.Load() > 0 {
		timer := time.NewTimer(max(next.Sub(s.opts.Clock.WallTime()), 0))
		defer timer.Stop()
		retryCh = timer.C
	}
	select {
	case <-ctx.Done():
		return false
	case <-s.opts.Store.Quarantine().CorruptionDetected():
	case <-retryCh:
		*next = time.Time{}
	case <-s.repairWake:
		*backoff, *next = minRepairBackoff, time.Time{}
	}
	return true
}

// quarantineCorrupt quarantines the records that the store has found corrupt and returns their
// number.
func (s *Scrubber) quarantineCorrupt(ctx context.Context) (numQuarantined int) {
	q := s.opts.Store.Quarantine()
	quarantined, err := q.AddCorruptRecords(ctx, q.TakeCorruptKeys())
	for _, key := range quarantined {
		s.numQuarantined.Add(1)
		s.opts.Logger.Error("quarantined a corrupt record", "key", storage.LoggedKey(key))
	}
	if err != nil && ctx.Err() == nil {
		retrylog.Log(s.opts.Logger, slog.LevelError, "failed to quarantine a corrupt record; will retry", "error", err)
	}
	return len(quarantined)
}

// repairAllDamaged tries to repair every quarantined item. It returns the number of unrepaired
// items and the last error.
func (s *Scrubber) repairAllDamaged(ctx context.Context) (remaining int, lastErr error) {
	for after := (*storage.Key)(nil); ; {
		page, err := s.opts.Store.Quarantine().List(after, quarantinePageSize)
		if err != nil {
			return remaining + 1, err
		}
		for i := range page {
			repaired, err := s.repairItem(ctx, page[i])
			if ctx.Err() != nil {
				return remaining, ctx.Err()
			}
			if err != nil {
				remaining, lastErr = remaining+1, err
				s.opts.Logger.Debug("failed to repair a quarantined item; will retry",
					"key", storage.LoggedKey(storage.AppendKey(nil, page[i])), "error", err)
			} else if repaired {
				s.numRepaired.Add(1)
				s.opts.Logger.Info("repaired a quarantined item",
					"key", storage.LoggedKey(storage.AppendKey(nil, page[i])))
			}
		}
		if len(page) < quarantinePageSize {
			return remaining, lastErr
		}
		after = &page[len(page)-1]
	}
}

// repairItem merges a damaged item's replicas from all other owners and stores the result. It
// reports whether the item was repaired.
func (s *Scrubber) repairItem(ctx context.Context, key storage.Key) (bool, error) {
	snap := s.opts.Metadata.Snapshot()
	b, ok := snap.BucketByID(key.Bucket)
	if !ok || !snap.Bootstrapped() {
		// If the bucket was dropped, this error does not persist, because deleting a bucket's data
		// also deletes its quarantined items.
		return false, errUnknownBucket
	}
	m := storage.RepairRequest{Key: key, Policy: b.Policy}
	item := causal.ItemKey{Bucket: key.Bucket, Partition: key.Partition, Sort: key.Sort}
	if uint64(ring.TokenOf(key.Bucket, key.Partition)) != key.Token {
		// The key itself is corrupt: its ring token is not the hash of its partition key. No
		// request can address this record, so ask the store to drop it.
		m.DropIfHandedOff = true
		return s.opts.Store.Quarantine().Repair(ctx, m)
	}
	// During a rebalance, use both the current and the future owners.
	owners := snap.Epoch.ActiveOwners(snap.Epoch.PartitionOf(ring.Token(key.Token)), b.ReplicationGroup)
	others := slices.DeleteFunc(slices.Clone(owners), func(id ring.NodeID) bool { return id == s.opts.Self })
	m.DropIfHandedOff = len(others) == len(owners)
	if len(others) == 0 {
		return false, errNoOtherOwner
	}
	ctx, cancel := context.WithTimeout(ctx, s.opts.RequestTimeout)
	defer cancel()
	var err error
	if m.DropIfHandedOff { // the record may hold the only copy of a write, which the owners must get first
		if m.State, err = s.opts.Store.Quarantine().State(ctx, key); err != nil {
			return false, err
		}
	}
	if m.State, err = s.convergeOwners(ctx, item, b, snap.Epoch.Number, others, m.State); err != nil {
		return false, err
	}
	return s.opts.Store.Quarantine().Repair(ctx, m)
}

// convergeOwners reads an item from all the given owners and returns the merge of their states and
// local. It also writes that state to each owner whose copy differs. These writes take the place of
// hinted handoff: this node may have had hints for those owners, but cannot deliver them because its
// own record is corrupt.
func (s *Scrubber) convergeOwners(
	ctx context.Context, item causal.ItemKey, b *metadata.Bucket, epoch uint64, owners []ring.NodeID, local causal.State,
) (causal.State, error) {
	for _, id := range owners {
		if !s.opts.Members.FullyHealthy(id) {
			return causal.State{}, fmt.Errorf("node %s is not up", s.opts.Members.Name(id))
		}
	}
	merged := local
	replies := make([]coordinator.ReadReply, len(owners))
	err := s.callOwners(owners, "read from", func(i int, done func(error)) {
		// Read even from an owner that is rebuilding, because it may hold the only other copy of a
		// write. Waiting for its rebuild would deadlock: the rebuild cannot finish until this node
		// has repaired the item.
		s.opts.Replicas.ReadRemote(ctx, owners[i],
			coordinator.ReadRequest{Item: item, Group: b.ReplicationGroup, Epoch: epoch},
			true, func(r coordinator.ReadReply, err error) {
				replies[i] = r
				done(err)
			})
	})
	if err != nil {
		return merged, err
	}
	for _, r := range replies {
		merged = causal.MergeKeepingTouches(b.Policy, merged, r.State)
	}
	return merged, s.callOwners(owners, "write to", func(i int, done func(error)) {
		if replies[i].Digest == merged.Digest() {
			done(nil)
			return
		}
		s.opts.Replicas.Write(ctx, owners[i], coordinator.WriteRequest{
			Item: item, Group: b.ReplicationGroup, Policy: b.Policy, State: merged, Sync: true, Epoch: epoch,
		}, done)
	})
}

// callOwners starts one asynchronous request per node and waits for all of them; each must complete
// by its own deadline. It returns the first error in the order of ids.
func (s *Scrubber) callOwners(ids []ring.NodeID, action string, start func(i int, done func(error))) error {
	type result struct {
		i   int // index of the node in ids
		err error
	}
	results := make(chan result, len(ids))
	for i := range ids {
		start(i, func(err error) { results <- result{i, err} })
	}
	errs := make([]error, len(ids))
	for range ids {
		a := <-results
		errs[a.i] = a.err
	}
	for i, err := range errs {
		if err != nil {
			return fmt.Errorf("failed to %s node %s: %w", action, s.opts.Members.Name(ids[i]), err)
		}
	}
	return nil
}
