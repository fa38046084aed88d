package causal

import (
	"math"
	"slices"
)

// Without compaction, a causal history would grow by one request ID per overwrite and by one actor
// per coordinator restart. This file bounds both; see docs/internals/causality.md.
//
// This history compaction is unrelated to LSM compaction. Its state is stored in the version
// vector, under reserved actors that never create a version. Vectors are joined by maximum, which
// is the correct merge rule for each of these entries, and older releases preserve them as ordinary
// entries.
const (
	// evictionHorizonActor is the reserved actor whose vector entry holds the timestamp of the
	// newest request ID that was evicted from the history while it could still be retried.
	evictionHorizonActor Actor = math.MaxUint64 - iota
	// The vector entries of checkpointTimeActor and checkpointCutoffActor hold a compaction
	// checkpoint: a time T and a cutoff X, respectively. The checkpoint asserts that every write up
	// to X was replaced no later than T.
	checkpointTimeActor
	checkpointCutoffActor
)

const (
	// maxHistoryEntries limits the combined number of vector entries and request IDs in a history.
	// Sharing one limit keeps the size of a hot item constant while its vector grows.
	maxHistoryEntries = 128
	// minRequestIDs is the number of request IDs that a history may keep regardless of the length
	// of its vector.
	minRequestIDs = 64
	// checkpointMinActors is the minimum vector length that justifies the space for a checkpoint.
	checkpointMinActors = 8
)

// Reserved reports whether a is one of the pseudo-actors whose version vector entries hold
// compaction state. No version may be created with such an actor.
func (a Actor) Reserved() bool { return a >= checkpointCutoffActor }

// vectorEntry returns the vector's HLC for a, or zero.
func (p Past) vectorEntry(a Actor) HLC {
	if i, found := slices.BinarySearchFunc(p.vector, a, compareActor); found {
		return p.vector[i].HLC
	}
	return 0
}

// withVectorEntry returns p with the vector's HLC for a set to h. Zero removes the entry.
func (p Past) withVectorEntry(a Actor, h HLC) Past {
	switch i, found := slices.BinarySearchFunc(p.vector, a, compareActor); {
	case p.vectorEntry(a) == h:
	case h == 0:
		p.vector = slices.Concat(p.vector[:i], p.vector[i+1:])
	case found:
		p.vector = slices.Concat(p.vector[:i], []Dot{{a, h}}, p.vector[i+1:])
	default:
		p.vector = slices.Concat(p.vector[:i], []Dot{{a, h}}, p.vector[i:])
	}
	return p
}

// EvictionHorizon returns the time, in Unix milliseconds, up to which request IDs may have been
// evicted from p within their retry window. It returns zero if none was evicted.
func (p Past) EvictionHorizon() int64 { return p.vectorEntry(evictionHorizonActor).Millis() }

// EvictionHorizon returns the latest [Past.EvictionHorizon] of the versions, in Unix milliseconds.
// [State.FindRequest] may miss a request ID from that time or earlier, because the ID may have been
// evicted.
func (s State) EvictionHorizon() (ms int64) {
	for i := range s.Versions {
		ms = max(ms, s.Versions[i].Past.EvictionHorizon())
	}
	return ms
}

// MayHaveEvictedIDs reports whether p holds so many request IDs that older ones may have been
// evicted. Unlike [Past.EvictionHorizon], it also covers IDs that can no longer be retried.
func (p Past) MayHaveEvictedIDs() bool { return len(p.requestIDs) >= minRequestIDs }

// LatestExcept returns the highest HLC in the vector among the actors other than a.
func (p Past) LatestExcept(a Actor) (h HLC) {
	for _, d := range p.vector {
		if d.Actor != a && !d.Actor.Reserved() {
			h = max(h, d.HLC)
		}
	}
	return h
}

// BoundedContext is like [State.Context], but evicts the oldest request IDs that exceed the history
// size limit.
func (s State) BoundedContext() Past {
	return s.Context().evictRequestIDs(func(id RequestID) bool {
		return slices.ContainsFunc(s.Versions, func(v Version) bool { return v.RequestID == id })
	})
}

// compact bounds the size of p, the history of a new version with timestamp h that is written to s.
func (p Past) compact(s State, h HLC) Past {
	p = p.pruneByCheckpoint(s).addCheckpoint(s, h)
	// Expired versions and duplicates of a retried write may be covered only by request ID. Such an
	// ID is the only evidence that the stored version was replaced, so it is never evicted.
	p = p.evictRequestIDs(func(id RequestID) bool {
		return slices.ContainsFunc(s.Versions, func(v Version) bool { return v.RequestID == id && !p.Covers(v.Dot) })
	})
	if p.EvictionHorizon() < retryWindowStart(h) {
		p = p.withVectorEntry(evictionHorizonActor, 0) // the evicted IDs can no longer be retried
	}
	return p
}

// evictRequestIDs removes the oldest request IDs that exceed the history size limit, except those
// for which pinned returns true. It raises [Past.EvictionHorizon] to the timestamp of the newest
// removed ID.
func (p Past) evictRequestIDs(pinned func(RequestID) bool) Past {
	numEntries := len(p.vector)
	if p.vectorEntry(evictionHorizonActor) == 0 {
		numEntries++
	}
	excess := len(p.requestIDs) - max(maxHistoryEntries-numEntries, minRequestIDs)
	if excess <= 0 {
		return p
	}
	var retained []RequestID
	horizon := p.EvictionHorizon()
	for _, id := range p.requestIDs[:excess] {
		if pinned(id) {
			retained = append(retained, id)
		} else {
			horizon = max(horizon, id.Millis())
		}
	}
	p.requestIDs = slices.Concat(retained, p.requestIDs[excess:])
	return p.withVectorEntry(evictionHorizonActor, NewHLC(horizon, 0))
}

// pruneByCheckpoint removes p's compaction checkpoint (see checkpointTimeActor) and the version
// vector entries up to the checkpoint's cutoff. It does so only once the tombstone GC threshold of
// s has passed the checkpoint, which proves that every owner has seen the replacing writes.
func (p Past) pruneByCheckpoint(s State) Past {
	checkpoint := p.vectorEntry(checkpointTimeActor)
	if checkpoint == 0 || checkpoint > PurgeBefore(s.PurgeLevel, 0) {
		return p
	}
	replaced := p.vectorEntry(checkpointCutoffActor)
	if len(s.Versions) > 0 {
		// Keep the entries at or after the oldest stored version. A crash can lose the version that
		// recorded the checkpoint, but keep the versions that it replaced.
		replaced = min(replaced, s.Versions[0].Dot.HLC-1)
	}
	p.vector = slices.DeleteFunc(slices.Clone(p.vector), func(d Dot) bool {
		return d.Actor == checkpointTimeActor || d.Actor == checkpointCutoffActor || !d.Actor.Reserved() &&
			d.HLC <= replaced
	})
	return p
}

// addCheckpoint adds a compaction checkpoint (see checkpointTimeActor) at h, so that
// pruneByCheckpoint can later remove old vector entries. It does so only if the vector is long and
// has no checkpoint yet. Every write up to the low watermark of s is either in s or already
// replaced. The checkpoint's cutoff is therefore that watermark, lowered to stay below any version
// of s that p does not cover.
func (p Past) addCheckpoint(s State, h HLC) Past {
	if len(p.vector) < checkpointMinActors || p.vectorEntry(checkpointTimeActor) != 0 {
		return p
	}
	replaced := s.Floor
	for i := range s.Versions {
		if d := s.Versions[i].Dot; !p.Covers(d) {
			replaced = min(replaced, d.HLC-1)
		}
	}
	if replaced == 0 {
		return p
	}
	return p.withVectorEntry(checkpointCutoffActor, replaced).withVectorEntry(checkpointTimeActor, h)
}
