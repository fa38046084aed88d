package model

import (
	"slices"

	"github.com/starling-db/starling/causal"
)

// The model has one partition with three owners, two fallbacks and three items.
const (
	numOwners = 3
	numNodes  = 5
	numItems  = 3
)

// Durations, in ticks of one HLC millisecond. They are short so that a run of a hundred steps
// exceeds them many times; only their relative order matters.
const (
	requestTimeout = 6  // request timeout, unaffected by clock skew
	maxRequestTime = 8  // safety margin of a round; shorter than retryWindow
	retryWindow    = 16 // validity of a request ID
	maxClockOffset = 4  // clock offset that GC allows for; actual skew is much larger
	clockBoundLead = 6  // how far the durable clock bound leads the clock
	gcGracePeriod  = 20 // grace period of wall-clock GC, if PurgeByWatermark is off
)

var nodeNames = [numNodes]string{"A", "B", "C", "F", "G"}

// ownerPairs are all pairs of owners.
var ownerPairs = [3][2]int{{0, 1}, {0, 2}, {1, 2}}

func isOwner(i int) bool { return i < numOwners }

// bitSet is a bit set of node or write indexes.
type bitSet uint64

func (s bitSet) has(i int) bool { return s>>uint(i)&1 == 1 }

const allOwners, allNodes = bitSet(1<<numOwners - 1), bitSet(1<<numNodes - 1)

func subMillis(h causal.HLC, ms int) causal.HLC {
	if m := h.Millis() - int64(ms); m > 0 {
		return causal.NewHLC(m, h.Counter())
	}
	return 0
}

func addMillis(h causal.HLC, ms int) causal.HLC {
	return causal.NewHLC(h.Millis()+int64(ms), h.Counter())
}

// record is a node's copy of one item. Versions are immutable, so a copied record is a snapshot.
type record struct {
	versions    []causal.Version
	actor       causal.Actor // zero until the record creates a version
	hintTargets bitSet       // for a hint, the owners that it must be delivered to
}

// nodeState is a node's persistent state.
type nodeState struct {
	data            [numItems]record // used only by owners
	hints           [numItems]record
	lowWatermark    causal.HLC
	gcThreshold     causal.HLC // learned from peers while rebuilding
	clockBound      causal.HLC // upper bound of the clock; synced before use
	closedTimestamp causal.HLC // the node rejects new writes up to this timestamp
	rebuilding      bool
	numSyncs        int // number of syncs so far
}

// watermarks holds the watermark and GC threshold that a node learns from its peers.
type watermarks struct{ watermark, gcThreshold causal.HLC }

// node is one owner or fallback. A crash copies disk to memory, and a sync copies memory to disk. A
// sync covers the whole node, because a write-ahead log is durable up to a position.
type node struct {
	up        bool
	id        int // changes when the node is wiped
	processID int
	clockSkew int
	clock     causal.HLC
	memory    nodeState
	disk      nodeState
	snapshot  *nodeState
	// Rebuild progress, which a restart resets: the owners that were fully synced from, and the
	// highest low watermark among them.
	syncedFrom         bitSet
	syncedWatermark    causal.HLC
	syncedFromComplete bool // at least one source was not rebuilding
}

// record returns node i's copy of an item: the data on an owner, or the hint on a fallback.
func (w *world) record(i, item int) *record {
	if isOwner(i) {
		return &w.nodes[i].memory.data[item]
	}
	return &w.nodes[i].memory.hints[item]
}

// replicaWatermarks returns the low watermark and GC threshold that node i uses in merges. A
// rebuilding owner has no low watermark, but knows the GC threshold of its peers.
func (w *world) replicaWatermarks(i int) causal.State {
	n := &w.nodes[i]
	marks := causal.State{Floor: n.memory.lowWatermark, PurgeLevel: n.memory.gcThreshold}
	switch {
	case !w.rules.WatermarksInMerges:
		return causal.State{}
	case !isOwner(i) && w.rules.FallbackHasNoWatermarks:
		return causal.State{}
	case !isOwner(i):
		return causal.State{Floor: w.watermark, PurgeLevel: w.gcThreshold}
	case n.memory.rebuilding && !w.rules.RebuildRejectsPurged:
		marks.PurgeLevel = 0
	}
	return marks
}

// state returns node i's versions of an item, with its replica watermarks.
func (w *world) state(i, item int) causal.State {
	s := causal.State{Versions: w.record(i, item).versions}
	if w.nodes[i].memory.rebuilding {
		return s // a rebuilding replica reports no watermarks
	}
	return s.WithWatermarksFrom(w.replicaWatermarks(i))
}

// receive merges s into record r of node i. Watermarks apply to a whole replica, so the merged
// watermarks of one item are discarded. Data below the GC threshold is collected immediately.
func (w *world) receive(i int, r *record, own, s causal.State) {
	n := &w.nodes[i]
	if !w.rules.WatermarksInMerges {
		s = s.WithoutWatermarks()
	}
	for _, v := range s.Versions {
		n.clock = max(n.clock, v.Dot.HLC)
	}
	r.versions = w.merge(causal.State{Versions: r.versions}.WithWatermarksFrom(own), s).Versions
	if level := w.localGCThreshold(i); level > 0 && isOwner(i) && !n.memory.rebuilding {
		w.purgeItem(r, level)
	}
}

// merge calls causal.Merge. If WatermarkProtectsVersions is disabled, it ignores the low watermarks, so a
// version is dropped whenever the other replica lacks it and has a GC threshold that covers it.
func (w *world) merge(a, b causal.State) causal.State {
	floor := max(a.Floor, b.Floor)
	if !w.rules.WatermarkProtectsVersions {
		a.Floor, b.Floor = 0, 0
	}
	s := causal.Merge(causal.Siblings, a, b)
	s.Floor = floor
	return s
}

func (w *world) wallClock(i int) causal.HLC {
	return causal.NewHLC(int64(w.now+w.nodes[i].clockSkew), 0)
}

// nextTimestamp returns node i's next clock reading above after, without advancing the clock.
func (w *world) nextTimestamp(i int, after causal.HLC) causal.HLC {
	return max(max(w.nodes[i].clock, after).Next(), w.wallClock(i))
}

// setClock advances node i's clock to h, and persists a new clock bound if h exceeds the old one.
func (w *world) setClock(i int, h causal.HLC) {
	n := &w.nodes[i]
	n.clock = max(n.clock, h)
	if h > n.disk.clockBound {
		n.disk.clockBound = addMillis(h, clockBoundLead)
		n.memory.clockBound = n.disk.clockBound
	}
}

// sync persists node i's state and acknowledges its local copies of the writes that it coordinates.
func (w *world) sync(i int) {
	n := &w.nodes[i]
	bound := n.disk.clockBound
	n.memory.numSyncs++
	n.disk = n.memory
	n.disk.clockBound = bound
	for k := range w.attempts {
		if a := &w.attempts[k]; a.awaitsLocalSync && a.coordinator == i && a.processID == n.processID {
			a.awaitsLocalSync = false
			w.acknowledge(k, a.localCopyOwner)
		}
	}
}

func containsDot(vs []causal.Version, d causal.Dot) bool {
	return slices.ContainsFunc(vs, func(v causal.Version) bool { return v.Dot == d })
}

func sameDots(a, b []causal.Version) bool {
	return slices.EqualFunc(a, b, func(x, y causal.Version) bool { return x.Dot == y.Dot })
}
