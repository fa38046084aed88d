package model

import "github.com/starling-db/starling/causal"

// round is the watermark round in progress. Its leader is not modeled: a leader has no state to
// lose, and a new round may begin at any time.
type round struct {
	active          bool
	number          int
	start           causal.HLC
	closedBy        bitSet
	processIDs      [numNodes]int
	syncedPairs     bitSet     // indexes into pairs
	minLowWatermark causal.HLC // among the owners that closed the timestamp
}

func (w *world) watermarkOf(g causal.HLC) causal.HLC { return subMillis(g, maxRequestTime) }

// startRound begins a round at the leader's current clock reading, abandoning any earlier round.
func (w *world) startRound(leader int) {
	n := &w.nodes[leader]
	if !isOwner(leader) || !n.up || n.memory.rebuilding {
		return
	}
	g := w.nextTimestamp(leader, 0)
	if w.watermarkOf(g) <= w.watermark {
		return
	}
	w.setClock(leader, g)
	w.round = round{active: true, number: w.round.number + 1, start: g, minLowWatermark: causal.MaxHLC}
	w.log("%s starts a round at %v, T = %v", nodeNames[leader], g, w.watermarkOf(g))
}

// closeTimestamp makes node i promise, if it can, to accept no new writes up to the round's
// watermark T.
func (w *world) closeTimestamp(i int) {
	r, n := &w.round, &w.nodes[i]
	if !r.active || r.closedBy.has(i) || !w.canCloseTimestamp(i) {
		return
	}
	if n.up {
		if w.rules.CloseAdvancesClock && n.clock < r.start {
			w.setClock(i, r.start)
		}
		n.memory.closedTimestamp = max(n.memory.closedTimestamp, w.watermarkOf(r.start))
		n.disk.closedTimestamp = n.memory.closedTimestamp
	}
	if isOwner(i) {
		r.minLowWatermark = min(r.minLowWatermark, n.memory.lowWatermark)
	}
	r.closedBy |= 1 << i
	r.processIDs[i] = n.processID
	w.log("%s attests, up %v", nodeNames[i], n.up)
}

func (w *world) canCloseTimestamp(i int) bool {
	n := &w.nodes[i]
	if !n.up {
		return !w.rules.AllNodesCloseTimestamp
	}
	for _, h := range n.memory.hints {
		for _, v := range h.versions {
			if w.rules.HintsBlockClose && v.Dot.HLC <= w.watermarkOf(w.round.start) {
				return false
			}
		}
	}
	if !isOwner(i) {
		return true
	}
	if n.memory.rebuilding {
		return !w.rules.NoCloseWhileRebuilding
	}
	return n.memory.lowWatermark >= w.watermark || w.rules.LaggingOwnerCloses
}

// commitRound advances the watermark to the round's timestamp if all nodes closed that timestamp,
// all owner pairs completed anti-entropy, and no participant restarted.
func (w *world) commitRound() {
	r := &w.round
	pairsDone := r.syncedPairs == 1<<len(ownerPairs)-1 || !w.rules.RepairAllPairs && r.syncedPairs != 0
	if !r.active || r.closedBy != allNodes || !pairsDone {
		return
	}
	r.active = false
	for i := range w.nodes {
		if w.rules.AbortRoundOnRestart && w.nodes[i].processID != r.processIDs[i] {
			w.stats.AbortedRounds++
			w.log("the round is void: %s is another process", nodeNames[i])
			return
		}
	}
	if w.rules.GCAtLowestWatermark {
		w.gcThreshold = max(w.gcThreshold, r.minLowWatermark)
	} else {
		w.gcThreshold = w.watermark
	}
	w.watermark = w.watermarkOf(r.start)
	w.lastRoundProcessIDs = r.processIDs
	w.stats.Rounds++
	w.log("the round commits: watermark %v, purge level %v", w.watermark, w.gcThreshold)
}

// raiseLowWatermark delivers the result of the last committed round to owner i.
func (w *world) raiseLowWatermark(i int) {
	n := &w.nodes[i]
	if !isOwner(i) || !n.up || n.memory.lowWatermark >= w.watermark {
		return
	}
	if !w.rules.WatermarkNotFromGossip {
		n.memory.rebuilding = false // weakened rule: learning the watermark suffices
	} else if n.memory.rebuilding && w.rules.NoCloseWhileRebuilding ||
		n.processID != w.lastRoundProcessIDs[i] && w.rules.OnlyParticipantsAdvance {
		return
	}
	n.memory.rebuilding = false
	n.memory.gcThreshold = max(n.memory.gcThreshold, w.gcThreshold)
	w.setLowWatermark(i, w.watermark)
	w.log("%s raises its floor to %v", nodeNames[i], w.watermark)
}

// purge runs tombstone GC on owner i.
func (w *world) purge(i int) {
	n := &w.nodes[i]
	if !isOwner(i) || !n.up || n.memory.rebuilding {
		return
	}
	level := w.localGCThreshold(i)
	changed := false
	for item := range numItems {
		changed = w.purgeItem(&n.memory.data[item], level) || changed
	}
	if !changed {
		return
	}
	w.log("%s purges up to %v", nodeNames[i], level)
	if !w.mode.ackBeforeSync {
		w.sync(i)
	}
}

// localGCThreshold returns the timestamp up to which owner i may garbage-collect.
func (w *world) localGCThreshold(i int) causal.HLC {
	n := &w.nodes[i]
	level := n.memory.gcThreshold
	switch {
	case !w.rules.PurgeByWatermark:
		level = subMillis(w.wallClock(i), gcGracePeriod)
	case !w.rules.PurgeBelowPrevious:
		level = min(w.watermark, n.memory.lowWatermark)
	}
	if w.rules.PurgeMargin {
		level = subMillis(level, retryWindow+maxClockOffset)
	}
	return level
}

func (w *world) purgeItem(r *record, level causal.HLC) (changed bool) {
	var kept []causal.Version
	for _, v := range r.versions {
		n := writeIndexOf(v.RequestID)
		switch {
		case v.Tombstone && v.Dot.HLC <= level:
			w.purgedTombstones |= 1 << n
			w.superseded |= w.writes[n].ancestors
			w.stats.PurgedTombstones++
			changed = true
			continue
		case v.Past.IsZero():
		case v.Dot.HLC <= level:
			v.Past = causal.Past{}
			w.superseded |= w.writes[n].ancestors
			w.stats.PurgedHistories++
			changed = true
		case !w.rules.PurgeWholeHistory:
			if p := trimCausalHistory(v.Past, level); !p.Equal(v.Past) {
				v.Past, changed = p, true
				w.superseded |= w.writes[n].ancestors
			}
		}
		kept = append(kept, v)
	}
	r.versions = kept
	return changed
}

// trimCausalHistory drops the vector entries at or below level, and the request IDs. It replaces
// whole-history GC when PurgeWholeHistory is disabled.
func trimCausalHistory(p causal.Past, level causal.HLC) causal.Past {
	var vector []causal.Dot
	for _, d := range p.Vector() {
		if d.HLC > level {
			vector = append(vector, d)
		}
	}
	return causal.NewPast(vector, nil)
}
