package storage

import "github.com/starling-db/starling/causal"

// WriteClass determines how much free disk space a write must leave. As the disk fills up, the
// classes stop in this order: ClassDeferrable, ClassGrowing, ClassRecovery, ClassShrinking. Purges,
// drops and metadata are never rejected.
//
// A write that does not grow its item gets a later class automatically (see classOfChange).
type WriteClass uint8

const (
	// ClassGrowing is for clients' writes, and for the hints and anti-entropy that deliver them. The
	// disk counts as full while this class is rejected.
	ClassGrowing WriteClass = iota
	// ClassDeferrable is for work that can wait: restores, index builds, full backups and streaming
	// for a planned change.
	ClassDeferrable
	// ClassRecovery is for work that lets the cluster free space or answer a read: streaming and
	// handover to owners that stay, read repair and the completion of transactions.
	ClassRecovery
	// ClassShrinking is for writes that remove values. They need a bound too, because they take space
	// until a compaction frees more.
	ClassShrinking

	numWriteClasses = iota
)

// writeClasses gives the free space that each class must leave, in eighths of the disk reserve.
var writeClasses = [numWriteClasses]struct {
	reserveEighths uint64
	leavesBallast  bool // the class also leaves space to recreate a missing ballast file
}{
	ClassDeferrable: {12, true},
	ClassGrowing:    {8, true},
	ClassRecovery:   {4, false},
	ClassShrinking:  {2, false},
}

// orLater returns whichever of the two classes is rejected later.
func (c WriteClass) orLater(other WriteClass) WriteClass {
	if writeClasses[other].reserveEighths < writeClasses[c].reserveEighths {
		return other
	}
	return c
}

// classOfChange returns the class that a change of an item's state deserves for its effect alone. Only
// values count. A tombstone or a longer causal history can make a record slightly larger, but no item
// could be removed without them.
func classOfChange(before, after causal.State) WriteClass {
	switch {
	case after.Shrinks(before):
		return ClassShrinking
	case after.Grows(before):
		return ClassGrowing
	}
	return ClassRecovery // the change frees nothing, so it must leave space for those that do
}

// admitItem accounts for the write of an item's new record, or rejects it with *DiskFullError.
func (t *itemTable) admitItem(it *itemUpdate, class WriteClass) error {
	space := t.engine.space
	err := space.admit(class, it.newSize(), 0)
	if err == nil {
		return nil
	}
	if err := t.loadForComparison(it); err != nil {
		return err
	}
	if earned := classOfChange(it.old.state, it.new.state); earned != ClassGrowing {
		err = space.admit(class.orLater(earned), it.newSize(), 0)
	}
	return space.countRejection(class, err)
}

// admitPut is admitItem for the version that p has created. A client's new value must shrink the item
// to use the reserve. Overwrites of equal size would exhaust it faster than compactions restore it.
func (t *itemTable) admitPut(it *itemUpdate, p *PutRequest) error {
	if p.Write.Tombstone || p.TTLUpdate.IsTouch() {
		return t.admitItem(it, ClassRecovery)
	}
	if p.MustNotGrow {
		if err := t.loadForComparison(it); err != nil {
			return err
		}
		before, after := it.old.state, it.new.state
		if after.Grows(before) || p.QuotaCoversIndexes && t.indexes.Grows(it.key, before, after) {
			return ErrMustNotGrow
		}
	}
	space := t.engine.space
	err := space.admit(ClassGrowing, it.newSize(), 0)
	if err == nil && p.MustShrink {
		err = ErrMustShrink
	}
	if err == nil {
		return nil
	}
	if err := t.loadForComparison(it); err != nil {
		return err
	}
	if it.new.state.ValueBytes() < it.old.state.ValueBytes() {
		err = space.admit(ClassShrinking, it.newSize(), 0)
	}
	return space.countRejection(ClassGrowing, err)
}

// loadForComparison reads the old values of an item that was loaded without them.
func (t *itemTable) loadForComparison(it *itemUpdate) error {
	if !it.old.isSummary && !it.oldRecordInferred {
		return nil
	}
	next := it.new.state
	err := t.loadOldValues(it)
	it.new.state = next
	return err
}
