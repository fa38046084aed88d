package causal

import (
	"slices"
	"testing"
	"time"
)

// hotItem is an item that one writer overwrites once a millisecond.
type hotItem struct {
	State
	nowMillis int
}

func (it *hotItem) write(a Actor, w Write) Version {
	it.nowMillis++
	w.RequestID = testRequestID(it.nowMillis)
	var v Version
	it.State, v = Mint(Siblings, it.State, a, NewHLC(int64(it.nowMillis), 0), w)
	return v
}

func (it *hotItem) overwrite(a Actor) Version {
	return it.write(a, Write{Context: it.BoundedContext()})
}

// An item's causal history stops growing under repeated overwrites. Each request ID is either still
// in the history or at or below EvictionHorizon, so a retry never looks like a new write.
func TestHistoryIsBounded(t *testing.T) {
	var it hotItem
	var size int
	for i := 1; i <= 2000; i++ {
		it.overwrite(Actor(1 + i/50))
		checkCanonical(t, it.State)
		if got := it.Versions[0].Past.Size(); i == 200 {
			size = got
		} else if i > 200 && got != size {
			t.Fatalf("history has %d bytes after %d writes, and had %d after 200", got, i, size)
		}
		for n := 1; n <= i; n++ {
			_, known := it.FindRequest(testRequestID(n))
			if known == (int64(n) <= it.EvictionHorizon()) || !known && i-n <= minHistoryRequestIDs {
				t.Fatalf("after %d writes: request %d known = %t, horizon %d", i, n, known, it.EvictionHorizon())
			}
		}
	}
}

func TestHorizonEndsWithRetryWindow(t *testing.T) {
	var it hotItem
	for range 2 * maxHistoryEntries {
		it.overwrite(1)
	}
	it.nowMillis += int(RetryWindow.Milliseconds())
	if it.overwrite(1); it.EvictionHorizon() != 0 {
		t.Errorf("horizon is %d, want none", it.EvictionHorizon())
	}
}

func TestLargeHistoryShrinks(t *testing.T) {
	var it hotItem
	for range 1000 { // releases 0.1 and 0.2 stored the whole context as the history
		context := it.Context()
		it.write(1, Write{Context: context})
		it.Versions[0].Past = context
	}
	old := it.Context()
	if n := len(old.Replaced()); n != 1000 {
		t.Fatalf("the unbounded context has %d request ids, want 1000", n)
	}
	if size := it.BoundedContext().Size(); size > 4<<10 {
		t.Errorf("the bounded context has %d bytes", size)
	}
	if it.write(2, Write{Context: old}); len(it.Versions) != 1 || it.Size() > 4<<10 {
		t.Errorf("a write with the old context leaves %d versions in %d bytes", len(it.Versions), it.Size())
	}
}

// An expired value that a write replaced must not reappear from a replica that removed its TTL.
func TestExpiredVersionStaysReplaced(t *testing.T) {
	var it hotItem
	expiring := it.write(1, Write{TTL: 2 * time.Millisecond})
	persisted, _ := Touch(it.State, nil, expiring.Dot.HLC+1, 0)
	it.nowMillis += 2
	it.write(2, Write{})
	for range 2 * maxHistoryEntries {
		it.overwrite(2)
	}
	if got := Merge(Siblings, it.State, persisted); got.Has(expiring.Dot) {
		t.Errorf("the replaced value reappears: %s", describeState(got))
	}
}

// The version vector cannot cover an expired version without also covering an earlier, live sibling
// from the same actor. A write therefore replaces the expired version by request ID, and must keep
// that ID even when the history is full.
func TestExpiredVersionOfHotItemIsReplaced(t *testing.T) {
	var it hotItem
	for range 2 * maxHistoryEntries {
		it.overwrite(1)
	}
	late := Write{Context: it.Context(), RequestID: RequestID{5: 1, 6: 0x70, 15: 1}, TTL: time.Millisecond}
	it.write(2, Write{})
	it.State, _ = Mint(Siblings, it.State, 2, NewHLC(int64(it.nowMillis), 1), late)
	it.nowMillis++
	if it.write(3, Write{}); len(it.Versions) != 2 {
		t.Errorf("the item has %d versions, want the sibling and the new one", len(it.Versions))
	}
}

func TestPruneVector(t *testing.T) {
	const actors = 2 * minActorsForPruning
	afterWindow := func(h HLC) HLC { return NewHLC(h.Millis()+RetryWindow.Milliseconds()+2, 0) }
	// build returns an item that has just recorded a checkpoint, the version before it, and the checkpoint.
	build := func() (it *hotItem, replaced Version, checkpoint HLC) {
		it = new(hotItem)
		for a := range Actor(actors) {
			replaced = it.overwrite(a + 1)
		}
		it.Floor = replaced.Dot.HLC
		checkpoint = it.overwrite(100).Dot.HLC
		it.nowMillis += 2 + int(RetryWindow.Milliseconds())
		return it, replaced, checkpoint
	}

	t.Run("not before all owners have the replacement", func(t *testing.T) {
		it, replaced, checkpoint := build()
		it.Floor, it.PurgeLevel = checkpoint-1, checkpoint-1
		for range 2 * maxHistoryEntries { // until no request id covers the replaced version
			it.overwrite(100)
		}
		lagging := State{Versions: []Version{replaced}, Floor: it.Floor}
		if got := Merge(Siblings, it.State, lagging); len(got.Versions) != 1 {
			t.Errorf("a replaced version reappears: %s", describeState(got))
		}
	})
	t.Run("afterwards", func(t *testing.T) {
		it, replaced, checkpoint := build()
		it.Floor, it.PurgeLevel = afterWindow(checkpoint), afterWindow(checkpoint)
		vector := slices.DeleteFunc(slices.Clone(it.overwrite(100).Past.Vector()), func(d Dot) bool { return d.Actor.Reserved() })
		if len(vector) != 1 || vector[0].Actor != 100 {
			t.Errorf("the vector is %v, want actor 100 alone", vector)
		}
		if got := Merge(Siblings, it.State, stateOf(replaced)); len(got.Versions) != 1 {
			t.Errorf("a stale copy reappears: %s", describeState(got))
		}
	})
	t.Run("not if a crash lost the checkpoint", func(t *testing.T) {
		it, replaced, checkpoint := build()
		context := NewPast(it.Context().Vector(), nil)
		it.State = State{Versions: []Version{replaced}, Floor: afterWindow(checkpoint), PurgeLevel: afterWindow(checkpoint)}
		if it.write(101, Write{Context: context}); len(it.Versions) != 1 {
			t.Errorf("a replaced version survives: %s", describeState(it.State))
		}
	})
	t.Run("not past a sibling", func(t *testing.T) {
		it := new(hotItem)
		sibling := it.write(50, Write{})
		var last Version
		for a := range Actor(actors) {
			it.Floor = NewHLC(int64(it.nowMillis), 0)
			last = it.write(a+1, Write{Context: contextOf(last)})
		}
		level := afterWindow(last.Dot.HLC)
		it.nowMillis, it.Floor, it.PurgeLevel = int(level.Millis()), level, level
		it.overwrite(100)
		if v := it.overwrite(100); !v.Past.Covers(sibling.Dot) {
			t.Errorf("the vector %v lacks a sibling that was replaced above the threshold", v.Past.Vector())
		}
	})
}
