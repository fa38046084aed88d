package model

import "github.com/starling-db/starling/causal"

// read merges the item's copies on the given nodes and saves the causal context for later writes.
// If repair is set, it sends the merged state to the owners that responded.
func (w *world) read(item int, from bitSet, repair bool) {
	var s causal.State
	answered, ownerAnswered := bitSet(0), false
	for i := range numNodes {
		n := &w.nodes[i]
		if !from.has(i) || !n.up || isOwner(i) && n.memory.rebuilding && w.rules.NoReadsWhileRebuilding {
			continue
		}
		s = w.merge(s, w.state(i, item))
		answered |= 1 << i
		ownerAnswered = ownerAnswered || isOwner(i)
	}
	if answered == 0 {
		return
	}
	t := readContext{context: s.Context()}
	if !w.rules.RememberRequestIDs {
		t.context = causal.NewPast(t.context.Vector(), nil)
	}
	for _, v := range s.Versions {
		n := writeIndexOf(v.RequestID)
		t.coveredWrites |= w.writes[n].ancestors | 1<<n
	}
	w.log("read item %d from %v: %v", item, answered, s.Versions)
	w.readContexts[item] = append(w.readContexts[item], t)
	if ownerAnswered {
		checker{w}.checkRead(item, s)
	}
	for i := range numOwners {
		if repair && answered.has(i) {
			w.send(message{kind: repairMessage, from: i, to: i, item: item, state: s, hintFor: -1})
		}
	}
}
