package storage

import (
	"hash/maphash"
	"slices"

	"github.com/starling-db/starling/causal"
)

// An element is an item of a set or map (causal.AddWins). Clients see neither its siblings nor its
// request IDs and cannot resolve them, so neither may cause a write to be rejected.

// contextToShrinkElement extends the context of w for an element that would exceed its limits. A
// put then replaces all values, which it would hide from readers anyway. A delete then replaces all
// tombstones, but still no value that it has not seen.
func contextToShrinkElement(state causal.State, w *causal.Write) causal.Past {
	sameKind := slices.DeleteFunc(slices.Clone(state.Versions), func(v causal.Version) bool {
		return v.Tombstone != w.Tombstone
	})
	return w.Context.Join(causal.State{Versions: sameKind}.Context())
}

var elementSeed = maphash.MakeSeed()

// elementLogKey identifies an element in the requestLog. Other items are identified by their actor,
// which only a coordinator has.
func elementLogKey(k *Key) causal.Actor {
	return causal.Actor(maphash.Comparable(elementSeed, [3]uint64{
		k.Bucket, maphash.Bytes(elementSeed, k.Partition), maphash.Bytes(elementSeed, k.Sort),
	}))
}

// addElement records the request IDs of the versions that this node has created or received for a
// hot element. Every replica logs them, because a retry that is not recognized is applied again.
func (l *requestLog) addElement(k *Key, before, written causal.State) {
	wasHot := before.EvictionHorizon() != 0
	if !wasHot && written.EvictionHorizon() == 0 {
		return
	}
	key := elementLogKey(k)
	l.mu.Lock()
	defer l.mu.Unlock()
	item := l.items[key]
	if item == nil || !wasHot {
		item = l.track(key, before)
	}
	for i := range written.Versions {
		l.push(item, written.Versions[i].RequestID)
	}
	l.trim(written.MaxHLC().Millis() - causal.RetryWindow.Milliseconds())
}

// addMerge records the request IDs of a replicated write, if its item is a hot element.
func (l *requestLog) addMerge(m *MergeRequest, before causal.State) {
	if m.Policy == causal.AddWins && !m.Background {
		l.addElement(&m.Key, before, m.State)
	}
}

// hasElementRequest reports whether state reflects a request whose ID it has evicted.
func (l *requestLog) hasElementRequest(k *Key, state causal.State, id causal.RequestID) bool {
	if id.IsZero() || id.Millis() > state.EvictionHorizon() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	item := l.items[elementLogKey(k)]
	if item == nil {
		return false
	}
	_, logged := item.ids[id]
	return logged
}
