package ring

import (
	"bytes"
	"fmt"
	"math"
)

// Begin starts a rebalance to the layout next. It returns a joint epoch, in which both the old and
// the new layout are active. e must be stable, meaning that no rebalance is in progress. resizes
// lists the buckets whose replication changes.
//
// The new layout must have a higher version than the current one, and the same number of partitions
// or a multiple of it. The version of an aborted layout may be reused. The parts of a split
// partition inherit its ownership history, so a split alone moves no data.
//
// Begin does not consider bucket settings; use [Epoch.Preview] to see the effect on buckets. Errors
// from Begin, Commit, Abort and Follows wrap [ErrInvalidTransition].
func (e *Epoch) Begin(next *Layout, resizes ...Resize) (*Epoch, error) {
	switch {
	case e.Joint():
		return nil, e.transitionErrorf("a rebalance to layout %d is in progress; commit or abort it first",
			e.Next.version)
	case next == nil:
		return nil, e.transitionErrorf("no target ring layout was given; plan a layout first")
	case next.version <= e.Base.version:
		return nil, e.transitionErrorf("layout %d is not newer than the current layout %d; create a new plan with a higher layout version",
			next.version, e.Base.version)
	case next.Partitions() < e.Base.Partitions():
		return nil, e.transitionErrorf("partition count cannot decrease from %d to %d",
			e.Base.Partitions(), next.Partitions())
	case e.Number == math.MaxUint64:
		return nil, e.transitionErrorf("the maximum ring epoch number has been reached")
	}
	parts := next.Partitions() / e.Base.Partitions()
	j := &Epoch{Number: e.Number + 1, Base: e.Base, Next: next}
	j.ownerHistory = e.ownerHistory.beginRebalance(parts, MaxReplicas, j.numHistoryCells())
	if err := j.beginDedicatedGroups(e, resizes); err != nil {
		return nil, err
	}
	compare := compareLayouts(e.Base, next)
	for p := range j.Partitions() {
		differs := compare.ownersDifferByN(j.basePartition(p), p)
		for i, d := range differs {
			if d {
				j.markMoved(p*MaxReplicas+i, j.Number)
			}
		}
		for i := range j.dedicatedGroups {
			switch c := &j.dedicatedGroups[i]; {
			case c.Changes():
			case c.Centers == nil && differs[c.N-1],
				c.Centers != nil && compare.setsDiffer(c.base.ownerIndexes(j.basePartition(p)), c.next.ownerIndexes(p)):
				c.markMoved(p, j.Number)
			}
		}
	}
	return j, nil
}

// Commit returns the epoch that completes the rebalance in progress. Its only layout is the
// rebalance's target, e.Next. Use [Epoch.MayCommit] to check that committing is safe.
func (e *Epoch) Commit() (*Epoch, error) {
	if err := e.validateCommitOrAbort(); err != nil {
		return nil, err
	}
	next := &Epoch{Number: e.Number + 1, Base: e.Next}
	next.ownerHistory = e.ownerHistory.commitRebalance(e.numHistoryCells(), next.Number)
	for _, c := range e.dedicatedGroups {
		c.N, c.Centers, c.base, c.next = c.Next, c.NextCenters, c.next, placement{}
		c.ownerHistory = c.ownerHistory.commitRebalance(e.Partitions(), next.Number)
		next.dedicatedGroups = append(next.dedicatedGroups, c)
	}
	return next, nil
}

// Abort returns the epoch that cancels the rebalance in progress. Its only layout is the old one,
// e.Base. Aborting is always safe. It undoes any partition split. A bucket that was being resized
// returns to its previous replication factor but keeps its own replication group.
func (e *Epoch) Abort() (*Epoch, error) {
	if err := e.validateCommitOrAbort(); err != nil {
		return nil, err
	}
	next, parts := &Epoch{Number: e.Number + 1, Base: e.Base}, e.Next.Partitions()/e.Base.Partitions()
	next.ownerHistory = e.ownerHistory.abortRebalance(parts, MaxReplicas, e.numHistoryCells(), next.Number)
	for _, c := range e.dedicatedGroups {
		c.Next, c.NextCenters, c.next = c.N, c.Centers, placement{}
		c.ownerHistory = c.ownerHistory.abortRebalance(parts, 1, e.Partitions(), next.Number)
		next.dedicatedGroups = append(next.dedicatedGroups, c)
	}
	return next, nil
}

func (e *Epoch) validateCommitOrAbort() error {
	switch {
	case !e.Joint():
		return e.transitionErrorf("no rebalance is in progress, so there is nothing to commit or abort")
	case e.Number == math.MaxUint64:
		return e.transitionErrorf("the maximum ring epoch number has been reached")
	}
	return nil
}

// numHistoryCells returns the number of entries in each table of e.ownerHistory: one per partition
// and replication factor.
func (e *Epoch) numHistoryCells() int { return e.Partitions() * MaxReplicas }

// Follows returns an error unless next is a valid successor of e, meaning exactly the result of
// [Epoch.Begin], [Epoch.Commit] or [Epoch.Abort]. Call it before accepting a decoded epoch. It does
// not detect a premature commit; see [Epoch.MayCommit].
func (e *Epoch) Follows(next *Epoch) error {
	switch {
	case e.Number == math.MaxUint64 || next.Number != e.Number+1:
		return e.transitionErrorf("epoch number %d does not directly follow the current epoch number", next.Number)
	case next.Joint() == e.Joint():
		return e.transitionErrorf("stable epochs and joint (rebalancing) epochs must alternate")
	}
	want, err := e.successor(next)
	if err != nil {
		return err
	}
	// The encoding is canonical, so equal epochs have equal bytes.
	if !bytes.Equal(AppendEpoch(nil, next), AppendEpoch(nil, want)) {
		return e.transitionErrorf("the ownership history of the new epoch is inconsistent; propose an epoch returned by Begin, Commit or Abort")
	}
	return nil
}

// successor returns the valid successor of e that has the same layouts as next.
func (e *Epoch) successor(next *Epoch) (*Epoch, error) {
	switch {
	case next.Joint() && next.Base.Equal(e.Base):
		return e.Begin(next.Next, e.ResizesTo(next)...)
	case !next.Joint() && next.Base.Equal(e.Next):
		return e.Commit()
	case !next.Joint() && next.Base.Equal(e.Base):
		return e.Abort()
	}
	return nil, e.transitionErrorf("the proposal is based on layout %d, which is not the current layout; create a new proposal from the current epoch",
		next.Base.version)
}

func (e *Epoch) transitionErrorf(format string, args ...any) error {
	return fmt.Errorf("%w from epoch %d: %s", ErrInvalidTransition, e.Number, fmt.Sprintf(format, args...))
}
