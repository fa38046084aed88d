package metadata

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// maxHistoryEntries is the maximum number of epoch changes that the cluster metadata retains.
const maxHistoryEntries = 64

// EpochChange is an entry in the ring history. It describes the transition to one epoch.
type EpochChange struct {
	Number uint64 // the number of the new epoch
	// Kind indicates whether the epoch began, committed or aborted a rebalance.
	Kind peerpb.EpochChange_Kind
	// FromLayoutVersion and ToLayoutVersion are the versions of the ring layout before and after
	// the rebalance.
	FromLayoutVersion, ToLayoutVersion uint64
	// InstalledAt is the earliest known HLC timestamp at which a node installed the epoch.
	InstalledAt uint64
	// Added, Removed and Changed list the affected nodes if the epoch began a rebalance. They are
	// read-only.
	Added, Removed, Changed []ring.NodeID
	// NewPartitionCount is the new partition count, or 0 if the count is unchanged.
	NewPartitionCount int
	// ResizedBuckets lists the buckets whose replication changes, identified by ID only. It is
	// read-only.
	ResizedBuckets []*pb.ResizedBucket
	// RemovedDatacenters lists the datacenters that have no members after the rebalance. It is
	// read-only.
	RemovedDatacenters []string
	// Automatic is true if self-healing began or aborted the rebalance.
	Automatic bool
}

// InstallEpoch adds a committed epoch to the cluster metadata. It persists the epoch, publishes it
// and then notifies subscribers. Installing the current epoch or an older one has no effect. It
// returns a *ConflictError if e contradicts this node's epoch: the two have the same number but
// differ, or the newer epoch cannot be a successor of the older.
func (m *Manager) InstallEpoch(ctx context.Context, e *ring.Epoch) error {
	_, err := m.update(ctx, func(cur *Document) (*Document, error) {
		if !cur.Bootstrapped() {
			return nil, ErrNotBootstrapped
		}
		// A clock failure must not prevent installing the epoch. The timestamp is needed only for
		// the history entry, which can be merged from other nodes.
		if !m.opts.ClockConfirmed() {
			return cur.withEpoch(e, 0)
		}
		at, err := m.opts.Clock.NowAfter(0)
		if err != nil {
			m.log.Warn("failed to get a timestamp for the ring history", "epoch", e.Number, "error", err)
		}
		return cur.withEpoch(e, uint64(at))
	})
	if err != nil {
		return fmt.Errorf("failed to install ring epoch %d: %w", e.Number, err)
	}
	return nil
}

// withEpoch returns a copy of d with e as its epoch. If e is not newer than d's epoch, it returns d
// itself. at is the HLC timestamp to record in the ring history, or 0 if unknown.
func (d *Document) withEpoch(e *ring.Epoch, at uint64) (*Document, error) {
	out := &Document{wire: shallowCopy(d.wire)}
	next := &Document{
		epoch: e, wire: &peerpb.ClusterDocument{Epochs: map[uint64][]byte{e.Number: ring.AppendEpoch(nil, e)}},
	}
	if err := mergeEpochs(out, d, next); err != nil {
		return nil, err
	}
	if out.epoch == d.epoch {
		return d, nil
	}
	if change := newEpochChange(d.epoch, e, at); change != nil {
		change.Automatic = d.isAutomaticStep(e, change.GetKind())
		out.wire.History = mergeHistory(d.wire.GetHistory(), map[uint64]*peerpb.EpochChange{e.Number: change})
	}
	out.wire.BucketDefaults = d.defaultsAfter(e)
	out.wire.Departed = mergeDepartures(d.wire.GetDeparted(), d.departuresAt(e))
	out.wire.Staged = dropObsoleteStaged(d.wire.GetStaged(), e.Base.Version())
	out.wire.SelfHealing = mergeHealing(d.wire.GetSelfHealing(), nil, out)
	return out, out.computeEncoding(d)
}

// mergeEpochs stores the newer of a's and b's epochs in out. It returns a *ConflictError if two
// epochs with the same number differ, or if the newer cannot descend from the older.
func mergeEpochs(out, a, b *Document) error {
	older, newer := a, b
	if a.epoch != nil && (b.epoch == nil || b.epoch.Number <= a.epoch.Number) {
		older, newer = b, a
	}
	out.epoch, out.wire.Epochs = newer.epoch, newer.wire.GetEpochs()
	if older.epoch == nil {
		return nil
	}
	n := newer.epoch.Number
	if x, y := older.wire.GetEpochs()[n], newer.wire.GetEpochs()[n]; older.epoch.Number == n && !bytes.Equal(x, y) {
		have, got := len(a.wire.GetEpochs()[n]), len(b.wire.GetEpochs()[n])
		return &ConflictError{fmt.Sprintf("epoch %d", n),
			fmt.Sprintf("one value (%d bytes)", have), fmt.Sprintf("a different value (%d bytes)", got)}
	}
	if reason := epochSuccessionProblem(older.epoch, newer.epoch); reason != "" {
		return &ConflictError{"the ring history", fmt.Sprintf("at epoch %d", a.epoch.Number),
			fmt.Sprintf("at the incompatible epoch %d (%s)", b.epoch.Number, reason)}
	}
	return nil
}

// epochSuccessionProblem checks that two ring epochs can belong to the same history. It describes
// the contradiction, or returns "" if there is none. It requires older.Number <= newer.Number.
//
// If the epochs are not consecutive, only their current (Base) layouts are checked. The layout
// version and the partition count must not decrease, and layouts with equal versions must be equal.
func epochSuccessionProblem(older, newer *ring.Epoch) string {
	switch {
	case newer.Number == older.Number:
		return ""
	case newer.Number == older.Number+1:
		if err := older.Follows(newer); err != nil {
			return err.Error()
		}
	case newer.Base.Version() < older.Base.Version() || newer.Base.Partitions() < older.Base.Partitions():
		return fmt.Sprintf("the later ring epoch (layout version %d, %d partitions) has an older layout or fewer partitions than the earlier epoch (layout version %d, %d partitions)",
			newer.Base.Version(), newer.Base.Partitions(), older.Base.Version(), older.Base.Partitions())
	case newer.Base.Version() == older.Base.Version() && !newer.Base.Equal(older.Base):
		return fmt.Sprintf("the two ring epochs have different definitions of layout version %d", newer.Base.Version())
	}
	return ""
}

// dropOldEpochs removes all but the newest epoch. The document must not be shared yet.
func (d *Document) dropOldEpochs() {
	n := d.epoch.Number
	d.wire.Epochs = map[uint64][]byte{n: d.wire.GetEpochs()[n]}
}

// newEpochChange returns the history entry for the transition from prev to e. It returns nil if
// prev is not e's direct predecessor or the timestamp is unknown.
func newEpochChange(prev, e *ring.Epoch, at uint64) *peerpb.EpochChange {
	if prev == nil || at == 0 || e.Number != prev.Number+1 {
		return nil
	}
	c := &peerpb.EpochChange{Kind: peerpb.EpochChange_KIND_BEGUN, FromVersion: prev.Base.Version(), AtHlc: at}
	if e.Joint() {
		c.ToVersion = e.Next.Version()
		fillRebalanceDiff(c, e)
		return c
	}
	c.ToVersion = prev.Next.Version()
	if c.Kind = peerpb.EpochChange_KIND_COMMITTED; e.Base.Equal(prev.Base) {
		c.Kind = peerpb.EpochChange_KIND_ABORTED
	}
	return c
}

// fillRebalanceDiff records in c the node, partition and bucket changes of the rebalance that epoch
// e begins.
func fillRebalanceDiff(c *peerpb.EpochChange, e *ring.Epoch) {
	for _, m := range e.Next.Members() {
		switch old, ok := e.Base.Member(m.ID); {
		case !ok:
			c.Added = append(c.Added, m.ID[:])
		case old != m:
			c.Changed = append(c.Changed, m.ID[:])
		}
	}
	for _, m := range e.Base.Members() {
		if !isMember(e.Next, m.ID) {
			c.Removed = append(c.Removed, m.ID[:])
		}
	}
	for _, name := range e.Base.Datacenters() {
		if e.Next.NodesIn(name) == 0 {
			c.RemovedDatacenters = append(c.RemovedDatacenters, name)
		}
	}
	if n := e.Next.Partitions(); n != e.Base.Partitions() {
		c.Partitions = uint32(n)
	}
	for group := ring.MaxReplicas + 1; group <= e.Columns(); group++ {
		if b, _ := e.Resized(group); b.Changes() {
			c.Buckets = append(c.Buckets, &pb.ResizedBucket{
				BucketId: b.Bucket, From: uint32(b.N), To: uint32(b.Next),
				FromDatacenters: b.Centers, ToDatacenters: b.NextCenters,
			})
		}
	}
}

// mergeHistory returns the union of two ring histories, limited to the newest maxHistoryEntries
// epochs. An entry is dropped only when that many newer entries exist, so the result does not
// depend on the merge order.
func mergeHistory(a, b map[uint64]*peerpb.EpochChange) map[uint64]*peerpb.EpochChange {
	out := mergeMaps(a, b, func(x, y *peerpb.EpochChange) int {
		return cmp.Or(cmp.Compare(y.GetAtHlc(), x.GetAtHlc()), compareMessages(x, y))
	})
	if excess := len(out) - maxHistoryEntries; excess > 0 {
		first := slices.Sorted(maps.Keys(out))[excess]
		maps.DeleteFunc(out, func(n uint64, _ *peerpb.EpochChange) bool { return n < first })
	}
	return out
}

// checkHistory validates the document's ring history.
func checkHistory(d *peerpb.ClusterDocument) error {
	if n := len(d.GetHistory()); n > maxHistoryEntries {
		return malformedErrorf("too many ring history entries: %d (maximum %d)", n, maxHistoryEntries)
	}
	for n, c := range d.GetHistory() {
		kind := c.GetKind()
		known := kind == peerpb.EpochChange_KIND_BEGUN || kind == peerpb.EpochChange_KIND_COMMITTED ||
			kind == peerpb.EpochChange_KIND_ABORTED
		tooLarge := len(c.GetAdded())+len(c.GetRemoved())+len(c.GetChanged()) > 2*maxNodes ||
			len(c.GetBuckets()) > MaxBuckets || len(c.GetRemovedDatacenters()) > maxNodes
		if n == 0 || !known || tooLarge || c.GetToVersion() <= c.GetFromVersion() || c.GetAtHlc() == 0 {
			return malformedErrorf("invalid ring history entry for epoch %d", n)
		}
		for newest := range d.GetEpochs() {
			if n > newest {
				return malformedErrorf("the ring history contains epoch %d, but the newest epoch is %d", n, newest)
			}
		}
	}
	return nil
}

// history returns the ring history, oldest first.
func (d *Document) history() []EpochChange {
	var out []EpochChange
	for _, n := range slices.Sorted(maps.Keys(d.wire.GetHistory())) {
		c := d.wire.GetHistory()[n]
		out = append(out, EpochChange{
			Number: n, Kind: c.GetKind(), FromLayoutVersion: c.GetFromVersion(),
			ToLayoutVersion: c.GetToVersion(), InstalledAt: c.GetAtHlc(),
			Added: nodeIDs(c.GetAdded()), Removed: nodeIDs(c.GetRemoved()),
			Changed: nodeIDs(c.GetChanged()), NewPartitionCount: int(c.GetPartitions()), ResizedBuckets: c.GetBuckets(),
			RemovedDatacenters: c.GetRemovedDatacenters(), Automatic: c.GetAutomatic(),
		})
	}
	return out
}
