package model

import (
	"math/bits"

	"github.com/starling-db/starling/causal"
)

type messageKind uint8

const (
	writeMessage messageKind = iota
	repairMessage
	hintMessage
)

// message is an item's state in transit. It may be delayed, duplicated or dropped.
type message struct {
	kind       messageKind
	from, to   int
	receiverID int // receiver's node ID; a replacement node does not get the message
	item       int
	state      causal.State
	attempt    int
	hintFor    int // the owner that a fallback stores the write for, or -1
}

// newPut creates a write and makes its first attempt. Its request ID has the coordinator's time.
func (w *world) newPut(coordinator, item int, t readContext, tombstone bool, reach bitSet) {
	if len(w.writes) >= maxWrites || !w.nodes[coordinator].up {
		return
	}
	n := len(w.writes)
	w.writes = append(w.writes, write{
		item: item, context: t.context, ancestors: t.coveredWrites, tombstone: tombstone,
		id: requestID(n), issuedAt: w.nextTimestamp(coordinator, 0),
	})
	w.attemptWrite(n, coordinator, reach)
}

// attemptWrite makes one attempt of write n: it creates the version unless the coordinator already
// knows it, and replicates it. reach is the set of owners that the coordinator can reach.
func (w *world) attemptWrite(n, coordinator int, reach bitSet) {
	wr, c := &w.writes[n], &w.nodes[coordinator]
	r := w.record(coordinator, wr.item)
	s := causal.State{Versions: r.versions}
	_, known := s.FindRequest(wr.id)
	if !known && !w.createVersion(n, coordinator, r) {
		return
	}
	k := len(w.attempts)
	w.attempts = append(w.attempts, attempt{
		write: n, coordinator: coordinator, processID: c.processID,
		ackDeadline: w.now + requestTimeout, localCopyOwner: coordinator,
	})
	w.log("put w%d item %d at %s, reaches %v, known %v; %s has %v",
		n, wr.item, nodeNames[coordinator], reach, known, nodeNames[coordinator], r.versions)
	counts := isOwner(coordinator)
	fallback := numOwners
	for p := range numOwners {
		switch {
		case p == coordinator:
		case reach.has(p):
			w.send(message{kind: writeMessage, from: coordinator, to: p, item: wr.item, attempt: k, hintFor: -1})
		case !isOwner(coordinator) && !counts:
			counts = true
			r.hintTargets |= 1 << p
			w.attempts[k].localCopyOwner = p
		case !w.mode.sloppy:
			w.storeHint(coordinator, wr.item, p)
		default:
			if fallback == coordinator {
				fallback++
			}
			if fallback < numNodes {
				w.send(message{
					kind: writeMessage, from: coordinator, to: fallback, item: wr.item, attempt: k, hintFor: p,
				})
				fallback++
			}
		}
	}
	if !isOwner(coordinator) && r.hintTargets == 0 {
		*r = record{} // all owners were reached, so no hint is needed
	}
	w.countLocalCopy(k, counts)
}

// createVersion adds write n to the coordinator's record r. It returns false if the write's retry
// window has passed.
func (w *world) createVersion(n, coordinator int, r *record) bool {
	wr, c := &w.writes[n], &w.nodes[coordinator]
	s := causal.State{
		Versions: r.versions, Floor: c.memory.lowWatermark,
		PurgeLevel: min(c.memory.gcThreshold, c.memory.lowWatermark),
	}
	h := w.nextTimestamp(coordinator, max(s.MaxHLC(), wr.context.MaxHLC()))
	if w.rules.EnforceRetryWindow {
		if h > addMillis(wr.issuedAt, retryWindow) {
			w.stats.RejectedWrites++
			return false
		}
		h = max(h, wr.issuedAt)
	}
	if r.actor == 0 {
		w.lastActor++
		r.actor = w.lastActor
	}
	w.setClock(coordinator, h)
	merged, _ := causal.Mint(causal.Siblings, s, r.actor, h, causal.Write{
		Context: wr.context, RequestID: wr.id, Tombstone: wr.tombstone,
	})
	r.versions = merged.Versions
	return true
}

// storeHint stores a hint for an unreachable owner on the coordinator of a strict write. The hint
// does not count toward the quorum.
func (w *world) storeHint(coordinator, item, target int) {
	h := &w.nodes[coordinator].memory.hints[item]
	if isOwner(coordinator) {
		w.receive(coordinator, h, causal.State{}, causal.State{Versions: w.record(coordinator, item).versions})
	}
	h.hintTargets |= 1 << target
}

// countLocalCopy syncs the coordinator's copy and counts it toward the quorum, as the mode
// dictates.
func (w *world) countLocalCopy(k int, counts bool) {
	a := &w.attempts[k]
	if !counts && !w.rules.FallbackReplacesOneOwner {
		counts = true // weakened rule: count a copy that replaces no owner
	}
	switch {
	case w.mode.ackBeforeSync && counts:
		w.acknowledge(k, a.localCopyOwner)
	case w.mode.ackBeforeSync:
	case w.mode.sendBeforeSync:
		a.awaitsLocalSync = counts
	default:
		a.awaitsLocalSync = counts
		w.sync(a.coordinator)
	}
}

// acknowledge counts owner toward the quorum of attempt k, at most once. It has no effect after the
// coordinator's process has ended or the deadline has passed.
func (w *world) acknowledge(k, owner int) {
	a := &w.attempts[k]
	c := &w.nodes[a.coordinator]
	if !c.up || c.processID != a.processID || w.now > a.ackDeadline {
		return
	}
	a.ackedOwners |= 1 << owner
	if wr := &w.writes[a.write]; bits.OnesCount64(uint64(a.ackedOwners)) >= w.mode.writeQuorum && !wr.acked {
		wr.acked = true
		w.stats.AckedWrites++
		w.log("      w%d is acknowledged", a.write)
	}
}

func (w *world) send(m message) {
	m.receiverID = w.nodes[m.to].id
	if m.kind == writeMessage {
		m.state = w.stateToSend(m.from, m.item)
	}
	w.messages = append(w.messages, m)
}

// stateToSend returns the state that node i replicates for an item.
func (w *world) stateToSend(i, item int) causal.State {
	s := w.state(i, item)
	if !w.rules.ReplicateWholeStates && len(s.Versions) > 0 {
		return causal.State{Versions: s.Versions[len(s.Versions)-1:]}
	}
	return s
}

// deliver applies m at its receiver. If lostAck is set, the acknowledgement is dropped.
func (w *world) deliver(m message, lostAck bool) {
	n := &w.nodes[m.to]
	if !n.up || n.id != m.receiverID {
		return
	}
	r := w.record(m.to, m.item)
	if m.kind == writeMessage && w.isWriteTooOld(m, r) {
		w.stats.RejectedWrites++
		w.log("%s refuses w%d: at or below its floor %v or attestation %v",
			nodeNames[m.to], w.attempts[m.attempt].write, n.memory.lowWatermark, n.memory.closedTimestamp)
		return
	}
	w.receive(m.to, r, w.replicaWatermarks(m.to), m.state)
	if !isOwner(m.to) && m.hintFor >= 0 {
		r.hintTargets |= 1 << m.hintFor
	}
	w.log("%s gets %s of item %d from %s: %v floor %v; has %v",
		nodeNames[m.to], [...]string{"write", "repair", "hint"}[m.kind], m.item, nodeNames[m.from],
		m.state.Versions, m.state.Floor, r.versions)
	if !w.mode.ackBeforeSync || m.kind == hintMessage {
		w.sync(m.to)
	}
	switch {
	case lostAck:
	case m.kind == writeMessage && m.hintFor >= 0:
		w.acknowledge(m.attempt, m.hintFor)
	case m.kind == writeMessage:
		w.acknowledge(m.attempt, m.to)
	case m.kind == hintMessage:
		w.ackHint(m)
	}
}

// isWriteTooOld reports whether m's write is new to the receiver and at or below its low watermark or
// closed timestamp.
func (w *world) isWriteTooOld(m message, r *record) bool {
	n := &w.nodes[m.to]
	var limit causal.HLC
	if isOwner(m.to) && !n.memory.rebuilding {
		limit = n.memory.lowWatermark
	}
	if w.rules.RejectClosedTimestamps {
		limit = max(limit, n.memory.closedTimestamp)
	}
	if !w.rules.RejectBelowWatermark {
		limit = 0
	}
	id := w.writes[w.attempts[m.attempt].write].id
	for _, v := range m.state.Versions {
		if v.RequestID == id && v.Dot.HLC <= limit && !containsDot(r.versions, v.Dot) {
			return true
		}
	}
	return false
}

// sendHint sends a hint to the first of its target owners, searching from start.
func (w *world) sendHint(from, item, start int) {
	n := &w.nodes[from]
	for k := range numOwners {
		p := (start + k) % numOwners
		if h := &n.memory.hints[item]; n.up && h.hintTargets.has(p) {
			s := causal.State{Versions: h.versions}
			if !isOwner(from) {
				s = w.stateToSend(from, item)
			}
			w.send(message{kind: hintMessage, from: from, to: p, item: item, state: s, hintFor: -1})
			return
		}
	}
}

// ackHint removes m's receiver from the hint's targets, unless the hint has changed since m was
// sent.
func (w *world) ackHint(m message) {
	n := &w.nodes[m.from]
	h := &n.memory.hints[m.item]
	if !n.up || !h.hintTargets.has(m.to) || w.rules.KeepHintUntilSynced && !sameDots(h.versions, m.state.Versions) {
		return
	}
	h.hintTargets &^= 1 << m.to
	if h.hintTargets == 0 {
		actor := h.actor
		*h = record{}
		if !w.rules.RetireActorWithHint {
			h.actor = actor
		}
		w.log("      %s drops its hint of item %d", nodeNames[m.from], m.item)
	}
	w.sync(m.from)
}
