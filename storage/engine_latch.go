package storage

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/starling-db/starling/internal/base/invariants"
)

// stripeCount is the number of latches (striped locks) that guard the items, a power of two. With
// 1,024 stripes, 64 concurrent writers occasionally collide. The wait is short, because a write
// normally releases its latch before the fsync.
const stripeCount = 1024

// stripe serializes changes to the items whose tokens map to it, and tracks their last commit.
type stripe struct {
	// latch is a lock, implemented as a channel of capacity 1 so that a context can cancel the
	// wait.
	latch chan struct{}
	// releasedAt is the value of readClock when the latch was last released. All stripes share that
	// clock. See beginRead.
	releasedAt atomic.Uint64
	readClock  *atomic.Uint64
	// lastSyncCommit is the stripe's last commit that requested an fsync; it may not be durable
	// yet. It is set before the commit is applied, so a reader that sees the write also sees the
	// commit. Commits finish in log order, so waiting for the last one covers all earlier ones.
	lastSyncCommit atomic.Pointer[inFlightCommit]
	// hasUnsyncedWrite is set if the last write to the stripe was not synced. It is guarded by
	// latch.
	hasUnsyncedWrite bool
	// leafWrites is a seqlock for the stripe's Merkle leaves. It is odd while they may differ from
	// their items. See LeafMark.
	leafWrites atomic.Uint64
	// newestUnvoted is at least the ballot number of every record that is stored without a Paxos vote. It is raised
	// before such a record becomes visible.
	newestUnvoted atomic.Uint64
}

// stripes holds the item stripes, followed by metaStripe and quarantineStripe.
type stripes [stripeCount + 2]stripe

const (
	// metaStripe serializes changes to metadata and system records.
	metaStripe = stripeCount
	// quarantineStripe serializes quarantines. Its latch is acquired after that of the item.
	quarantineStripe = stripeCount + 1
)

func newStripes() *stripes {
	s, readClock := new(stripes), new(atomic.Uint64)
	for i := range s {
		s[i].latch = make(chan struct{}, 1)
		s[i].readClock = readClock
	}
	return s
}

// stripeIndex maps a token to a stripe by the low bits of its Merkle leaf number, so one latch
// serializes all changes to a leaf. Using the high bits would map a whole partition to the same few
// stripes.
func stripeIndex(token uint64) int { return LeafOf(token) % stripeCount }

// lock acquires the latches of the given stripes. To prevent deadlock, indexes must be strictly
// ascending.
func (s *stripes) lock(ctx context.Context, indexes ...int) error {
	if invariants.Enabled {
		assertLockOrder(indexes)
	}
	for n, i := range indexes {
		select {
		case s[i].latch <- struct{}{}:
			continue
		default:
		}
		select {
		case s[i].latch <- struct{}{}:
		case <-ctx.Done():
			s.unlock(indexes[:n]...)
			return ctx.Err()
		}
	}
	return nil
}

func (s *stripes) unlock(indexes ...int) {
	for _, i := range indexes {
		s[i].releasedAt.Store(s[i].readClock.Load())
		<-s[i].latch
	}
}

// beginRead advances the read clock and returns its value. A read that starts afterward sees all
// completed changes to a stripe for as long as the stripe's releasedAt is below that value.
func (s *stripes) beginRead() uint64 { return s[0].readClock.Add(1) }

// sortedStripes returns the distinct stripes of n tokens in the order that lock requires.
func sortedStripes(n int, token func(int) uint64) []int {
	indexes := make([]int, n)
	for i := range indexes {
		indexes[i] = stripeIndex(token(i))
	}
	slices.Sort(indexes)
	return slices.Compact(indexes)
}
