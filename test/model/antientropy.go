package model

import "github.com/starling-db/starling/causal"

// exchange is an anti-entropy session in which two owners merge all items, one at a time.
type exchange struct {
	active        bool
	nextItem      int
	processIDs    [2]int
	lowWatermarks [2]causal.HLC // captured at the start, because the synced data may not cover later ones
	roundNumber   int           // number of the round that the session counts for, or 0
}

// exchangeItem merges the next item of pair p, starting a session if necessary. If half is set, the
// state is sent in one direction only and the session aborts.
func (w *world) exchangeItem(p int, half bool) {
	e := &w.exchanges[p]
	a, b := ownerPairs[p][0], ownerPairs[p][1]
	x, y := &w.nodes[a], &w.nodes[b]
	if !x.up || !y.up {
		e.active = false
		return
	}
	if process := [2]int{x.processID, y.processID}; !e.active || e.processIDs != process {
		*e = exchange{
			active: true, processIDs: process,
			lowWatermarks: [2]causal.HLC{w.offeredWatermark(a), w.offeredWatermark(b)},
		}
		if w.round.active && (w.round.closedBy == allNodes || !w.rules.RepairAfterClose) {
			e.roundNumber = w.round.number
		}
	}
	item := e.nextItem
	toA, toB := w.stateToSend(b, item), w.stateToSend(a, item)
	w.receive(a, w.record(a, item), w.replicaWatermarks(a), toA)
	if !half {
		w.receive(b, w.record(b, item), w.replicaWatermarks(b), toB)
	}
	if len(toA.Versions)+len(toB.Versions) > 0 {
		w.log("exchange %s-%s item %d half %v; %v and %v",
			nodeNames[a], nodeNames[b], item, half, w.record(a, item).versions, w.record(b, item).versions)
	}
	if half {
		e.active = false
		return
	}
	e.nextItem++
	if e.nextItem == numItems || e.nextItem == 1 && !w.rules.RepairAllItems {
		w.finishExchange(p)
	}
	e.active = e.nextItem < numItems
}

// offeredWatermark returns the low watermark that a peer may adopt after merging all items from
// owner i. It is zero while i is rebuilding.
func (w *world) offeredWatermark(i int) causal.HLC {
	if n := &w.nodes[i]; !n.memory.rebuilding {
		return n.memory.lowWatermark
	}
	return 0
}

// finishExchange completes the anti-entropy session of pair p. Each owner may then finish its
// rebuild or adopt the other's low watermark, and the session may count toward the current round.
func (w *world) finishExchange(p int) {
	e := &w.exchanges[p]
	a, b := ownerPairs[p][0], ownerPairs[p][1]
	fromA, fromB := !w.nodes[a].memory.rebuilding, !w.nodes[b].memory.rebuilding
	w.onFullSync(a, b, e.lowWatermarks[1], fromB)
	w.onFullSync(b, a, e.lowWatermarks[0], fromA)
	if w.round.active && e.roundNumber == w.round.number {
		w.round.syncedPairs |= 1 << p
		w.log("      pair %s-%s counts for the round", nodeNames[a], nodeNames[b])
	}
}

// onFullSync lets owner i adopt the low watermark of a source whose items it has all merged. The
// source had every write up to that watermark or a successor, so i now does too. A rebuilding
// source contributes data but no watermark.
func (w *world) onFullSync(i, from int, lowWatermark causal.HLC, complete bool) {
	n := &w.nodes[i]
	if !n.memory.rebuilding {
		if complete && lowWatermark > n.memory.lowWatermark {
			w.setLowWatermark(i, lowWatermark)
			w.log("      %s takes the floor %v from %s", nodeNames[i], lowWatermark, nodeNames[from])
		}
		return
	}
	if level := w.nodes[from].memory.gcThreshold; complete && level > n.memory.gcThreshold &&
		w.rules.RebuildAtOneGCThreshold {
		n.syncedFrom, n.syncedWatermark, n.syncedFromComplete = 0, 0, false
		n.memory.gcThreshold = level
		return
	}
	n.syncedFrom |= 1 << from
	if complete {
		n.syncedWatermark, n.syncedFromComplete = max(n.syncedWatermark, lowWatermark), true
	}
	all := n.syncedFrom == allOwners&^(1<<i) || !w.rules.RebuildFromAll
	if !all || !n.syncedFromComplete {
		return
	}
	n.memory.rebuilding = false
	w.setLowWatermark(i, n.syncedWatermark)
	w.stats.Rebuilds++
	w.log("      %s is rebuilt, floor %v", nodeNames[i], n.memory.lowWatermark)
}

// setLowWatermark persists node i's low watermark after the data that it covers.
func (w *world) setLowWatermark(i int, lowWatermark causal.HLC) {
	n := &w.nodes[i]
	n.memory.lowWatermark = lowWatermark
	if !w.rules.SyncDataBeforeWatermark {
		n.disk.lowWatermark, n.disk.rebuilding = lowWatermark, n.memory.rebuilding
		return
	}
	w.sync(i)
}
