package watermark

import (
	"context"
	"maps"
	"slices"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Guard is the lock on a node's watermarks. It is separate from Table to avoid a dependency cycle:
// Table needs the cluster metadata manager, and the manager calls Guard.PrepareEpochChange.
type Guard struct {
	self        ring.NodeID
	store       *storage.Store
	clock       *causal.Clock
	shutdownCtx context.Context // context for writes to the store; canceled at shutdown
	sem         chan struct{}   // the lock itself; an update holds it until its fsync completes
}

// NewGuard returns the Guard for the watermarks in store. The Guard uses the given context for its
// writes to the store, so canceling the context stops them.
func NewGuard(stopping context.Context, self ring.NodeID, store *storage.Store, clock *causal.Clock) *Guard {
	return &Guard{self: self, store: store, clock: clock, shutdownCtx: stopping, sem: make(chan struct{}, 1)}
}

// Lock blocks watermark updates until release is called. Acquiring the lock may wait for
// another holder's disk I/O.
func (g *Guard) Lock() (release func()) {
	g.sem <- struct{}{}
	return func() { <-g.sem }
}

// PrepareEpochChange updates the watermarks for a new epoch. from is nil if it is the node's first epoch.
// linearGroups lists the replication groups that have linearizable buckets.
//
// Call it before storing the epoch, and call the returned function once the epoch is in effect.
// Watermarks are locked until then.
func (g *Guard) PrepareEpochChange(from, to *ring.Epoch, linearGroups []int) (done func(), err error) {
	newGroups, voided := newGroupsByOld(from, to), partitionsWithVoidVotes(from, to, g.self, linearGroups)
	if len(newGroups)+len(voided) == 0 {
		return func() {}, nil
	}
	release := g.Lock()
	if len(newGroups) > 0 {
		err = g.inheritGroupState(from, newGroups)
	}
	if err == nil {
		err = g.voidVotes(PartitionBits(to), voided)
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// newGroupsByOld maps each existing replication group to the new groups that its buckets move to. When a bucket's
// replication factor changes, the bucket moves to a new group. The new group inherits the old
// group's watermarks and completed range transfers. Without the watermarks, purged data could
// reappear, and a rebuilding replica would count toward quorums.
func newGroupsByOld(from, to *ring.Epoch) map[int][]int {
	if from == nil {
		return nil
	}
	newGroups := make(map[int][]int)
	for c := from.Columns() + 1; c <= to.Columns(); c++ { // ring.Epoch calls a replication group a column
		resized, _ := to.Resized(c)
		if resized.Shared() || resized.Made > from.Columns() {
			continue // this node has never stored data of the group's buckets
		}
		newGroups[resized.Made] = append(newGroups[resized.Made], c)
	}
	return newGroups
}

// inheritGroupState copies watermarks and completed range transfers from old replication groups to
// new ones. newGroups maps each old group to its new groups. If a new group already has state, that
// state is left over from an earlier attempt and is replaced.
func (g *Guard) inheritGroupState(from *ring.Epoch, newGroups map[int][]int) error {
	bits := PartitionBits(from)
	watermarks := make(map[antientropy.GroupPartition]storage.Watermarks)
	for _, c := range g.store.WatermarkStore().AllForPartitionBits(bits) {
		if c.Group > from.Columns() {
			part := antientropy.GroupPartition{Group: c.Group, Partition: c.Partition}
			if _, copied := watermarks[part]; !copied {
				watermarks[part] = storage.Watermarks{Group: c.Group, Partition: c.Partition}
			}
		}
		for _, group := range newGroups[c.Group] {
			c.Group = group
			watermarks[antientropy.GroupPartition{Group: group, Partition: c.Partition}] = c
		}
	}
	if err := g.store.WatermarkStore().Set(g.shutdownCtx, bits, slices.Collect(maps.Values(watermarks))); err != nil {
		return err
	}
	complete, err := g.store.TransferLog().Completed()
	if err != nil {
		return err
	}
	var markers []storage.CompletedTransfer
	var stale []storage.Transfer
	for _, m := range complete {
		if m.Group > from.Columns() {
			stale = append(stale, m.Transfer)
		}
		for _, group := range newGroups[m.Group] {
			m.Group = group
			markers = append(markers, m)
		}
	}
	if err := g.store.TransferLog().Delete(g.shutdownCtx, stale...); err != nil || len(markers) == 0 {
		return err
	}
	return g.store.TransferLog().MarkComplete(g.shutdownCtx, markers...)
}
