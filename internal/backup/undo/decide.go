package undo

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"slices"

	"github.com/starling-db/starling/causal"
)

// The possible outcomes of undoing one item. They are part of the API, and are also the names of
// the undo task's counters.
const (
	outcomeWouldRevert     = "would-revert" // the item needs reverting; final only in a dry run
	outcomeReverted        = "reverted"
	outcomeAlreadyReverted = "already-reverted"
	// outcomeOverwroteWrite means that the revert replaced a concurrent last-write-wins write.
	outcomeOverwroteWrite = "overwrote"
	outcomeSkipped        = "skipped"
	outcomeFailed         = "failed"
)

// The reasons to skip an item. They are part of the API.
const (
	reasonWrittenSince = "written-since" // the item has a later or unarchived write
	reasonFenced       = "fenced"        // the item's fencing token is higher than the undo's
	reasonIsLease      = "lease"         // the item stores a lease; see isLease
	reasonRenewed      = "renewed"       // only the TTL has changed, and the old TTL has ended
)

// reasonExpired marks a revert that deletes an item although it existed at the start of the window,
// because its old values have expired. It is part of the API, and also names a counter of the task.
const reasonExpired = "expired"

// revertRules holds the parameters of an undo that determine whether and how each item is reverted.
type revertRules struct {
	// The undo reverts the writes in the time window (from, to].
	windowStart, windowEnd causal.HLC
	// fencingToken is the operator's fencing token, or 0.
	fencingToken causal.HLC
	policy       causal.Policy // the bucket's conflict policy
}

// itemHistory is the archived history of an item that was written in the undo's time window.
type itemHistory struct {
	key causal.ItemKey
	// stateAtStart and stateAtEnd are the states at the start and at the end of the window.
	stateAtStart, stateAtEnd causal.State
	// writtenAfterWindow is set if the log after the window contains a client's write.
	writtenAfterWindow bool
	// writtenInWindow is set if a client wrote the item in the window. transactional is set if such
	// a write may have been part of a transaction.
	writtenInWindow, transactional bool
	// revertedTo lists the values that undos wrote to a linearizable item after the window.
	revertedTo []valueDigest
}

// valueDigest identifies the value of a linearizable item. It is zero if the item has none.
type valueDigest [sha256.Size]byte

func digestOf(s causal.State) valueDigest {
	if !s.Live() {
		return valueDigest{}
	}
	return sha256.Sum256(s.Versions[0].Value)
}

// decision is the action to take for an item. If outcome is outcomeWouldRevert, the item's current
// versions must be replaced with those in the versions field. If that field is empty, the item must
// be deleted.
type decision struct {
	outcome, reason string           // an outcome constant, and why the item was skipped, deleted or failed
	versions        []causal.Version // old versions to write back
	fencingToken    causal.HLC       // fencing token to send with those writes
}

// changeKind returns "created", "updated" or "deleted" for an item, or "" if the undo's time window
// had no visible effect. It checks TTLs in both it.stateAtStart and it.stateAtEnd as of the end of
// the window, so that an expiration does not count as a change.
func (r revertRules) changeKind(it *itemHistory) string {
	after := visibleVersions(it.stateAtEnd, r.windowEnd)
	switch {
	case sameSiblings(after, visibleVersions(it.stateAtStart, r.windowEnd),
		func(*causal.Version) bool { return false }):
		return ""
	case len(after) == 0:
		return "deleted"
	case !it.stateAtStart.LiveAt(r.windowStart):
		return "created"
	}
	return "updated"
}

// decide chooses the action for an item by comparing its archived states with its current state in
// the cluster (the live argument).
func (r revertRules) decide(it *itemHistory, live causal.State, now causal.HLC) decision {
	want := r.wantedVersions(it.stateAtStart, live, now)
	have := visibleVersions(live, now)
	isOwnRevert := func(v *causal.Version) bool { return isRevert(it.key, v) }
	// A revert is a write of old data, so it uses the fencing token that the data was written with.
	fence, highest := fencingToken(it.stateAtStart), max(fencingToken(live), fencingToken(it.stateAtEnd))
	if highest != 0 {
		fence = max(fence, r.fencingToken)
	}
	isUnchanged := sameSiblings(have, want, isOwnRevert)
	hasClientVersion := slices.ContainsFunc(have, func(v causal.Version) bool { return !isOwnRevert(&v) })
	hasLaterWrite := it.writtenAfterWindow ||
		r.hasLaterWrite(it.key, live) && !r.committedInWindow(it, writerTxnAttemptID(live))
	switch {
	case hasLaterWrite && slices.Contains(it.revertedTo, digestOf(it.stateAtStart)):
		// An earlier run reverted the item, and a client has written it since. The item must not keep a
		// repeated undo from reverting the rest of its transaction.
		return decision{outcome: outcomeAlreadyReverted}
	case hasLaterWrite && it.transactional && !r.isLaterRevert(it.key, live):
		// Even if the later writes happen to have produced the old value, they build on the transaction's.
		return decision{outcome: outcomeSkipped, reason: reasonWrittenSince}
	case sameSiblings(have, visibleVersions(it.stateAtStart, now), isOwnRevert), isUnchanged && !hasClientVersion:
		return decision{outcome: outcomeAlreadyReverted}
	case isLease(it.stateAtStart) || isLease(it.stateAtEnd):
		return decision{outcome: outcomeSkipped, reason: reasonIsLease}
	case hasLaterWrite, r.hasUnarchivedValue(it, live),
		len(live.Versions) == 0 && it.stateAtEnd.LiveAt(now): // deleted, and the tombstone was purged
		return decision{outcome: outcomeSkipped, reason: reasonWrittenSince}
	case fence < highest:
		return decision{outcome: outcomeSkipped, reason: reasonFenced}
	case isUnchanged:
		return decision{outcome: outcomeSkipped, reason: reasonRenewed}
	case len(want) == 0 && it.stateAtStart.LiveAt(r.windowStart):
		return decision{outcome: outcomeWouldRevert, reason: reasonExpired, fencingToken: fence}
	}
	// Keep the order in an add-wins bucket, where the write order decides which value is visible.
	if r.policy != causal.AddWins {
		sortInRevertOrder(want, live)
	}
	return decision{outcome: outcomeWouldRevert, versions: want, fencingToken: fence}
}

// wantedVersions returns the versions that an item should have after its revert. Values keep their
// original expiration time, so a value that would have expired by now is not brought back. If the item
// still has such a value, a client has renewed it, and it keeps its current expiration time.
func (r revertRules) wantedVersions(atStart, live causal.State, now causal.HLC) []causal.Version {
	// A current value that an unexpired old version accounts for is not a renewal.
	unexpired := visibleVersions(atStart, now)
	candidates := slices.DeleteFunc(visibleVersions(live, now), func(v causal.Version) bool {
		return v.Tombstone || slices.ContainsFunc(unexpired, func(old causal.Version) bool { return sameValue(&old, &v) })
	})
	versions := slices.Clone(atStart.Versions)
	for i, old := range versions {
		if !old.Expired(now) || old.ExpiresAt <= r.windowStart {
			continue
		}
		if k := slices.IndexFunc(candidates, func(v causal.Version) bool { return sameValue(&old, &v) }); k >= 0 {
			versions[i] = candidates[k]
			candidates = slices.Delete(candidates, k, k+1)
		}
	}
	return visibleVersions(causal.State{Versions: versions}, now)
}

// sameValue reports whether an archived version held the value of a live one. A version that was
// archived after it had expired may lack its value, and then only its dot identifies it.
func sameValue(archived, live *causal.Version) bool {
	if archived.ValueDiscarded {
		return archived.Dot == live.Dot
	}
	return !archived.Tombstone && bytes.Equal(archived.Value, live.Value)
}

// sortInRevertOrder orders the versions that a revert will write back: first the values that the item
// still has, then other values, then tombstones. A revert writes the versions one by one, and its
// first write replaces all current siblings. If the revert is interrupted, only the versions
// written so far survive, so this order is the least likely to lose a value that the item has now.
func sortInRevertOrder(versions []causal.Version, live causal.State) {
	rank := func(v causal.Version) int {
		switch {
		case v.Tombstone:
			return 2
		case slices.ContainsFunc(live.Versions,
			func(l causal.Version) bool { return !l.Tombstone && bytes.Equal(l.Value, v.Value) }):
			return 0
		}
		return 1
	}
	slices.SortStableFunc(versions, func(a, b causal.Version) int { return rank(a) - rank(b) })
}

// hasWriteInWindow reports whether a version of s was written, or touched (given a new TTL), in the
// undo's time window.
//
// If the window ends within a second, a later write in that second hides one in the window from the log.
// The hidden write then shows only among the request IDs that the later one replaced.
func (r revertRules) hasWriteInWindow(s causal.State) bool {
	in := func(h causal.HLC) bool { return r.windowStart < h && h <= r.windowEnd }
	inLastSecond := func(id causal.RequestID) bool {
		sent := causal.NewHLC(id.Millis(), 0)
		return in(sent) && sent > r.windowEnd.Next().Boundary()
	}
	return slices.ContainsFunc(s.Versions, func(v causal.Version) bool {
		return !v.IsPlaceholder() && (in(v.Dot.HLC) || in(v.Touched) ||
			v.Dot.HLC > r.windowEnd && slices.ContainsFunc(v.Past.Replaced(), inLastSecond))
	})
}

// isLaterRevert reports whether an undo wrote the linearizable state s after the undo's time window.
func (r revertRules) isLaterRevert(key causal.ItemKey, s causal.State) bool {
	return len(s.Versions) > 0 && s.Versions[0].Dot.HLC > r.windowEnd && isRevert(key, &s.Versions[0])
}

// hasLaterWrite reports whether a client wrote a version of s, or changed its TTL, after the undo's
// time window.
func (r revertRules) hasLaterWrite(key causal.ItemKey, s causal.State) bool {
	return slices.ContainsFunc(s.Versions, func(v causal.Version) bool {
		if v.IsPlaceholder() {
			return false // not a write: it only records a transaction lock or a rejected request
		}
		return max(v.Dot.HLC, v.Touched) > r.windowEnd && !isRevert(key, &v)
	})
}

// hasUnarchivedValue reports whether the live item has a value that was written before the undo's
// window but is missing from the archived state at the window's start. An example is a write from
// the minority side of a network partition.
func (r revertRules) hasUnarchivedValue(it *itemHistory, live causal.State) bool {
	return slices.ContainsFunc(visibleVersions(live, r.windowStart), func(v causal.Version) bool {
		return !v.Tombstone && v.Dot.HLC <= r.windowStart && !it.stateAtStart.Has(v.Dot)
	})
}

// visibleVersions returns the versions that a read at the time now would return.
func visibleVersions(s causal.State, now causal.HLC) []causal.Version {
	if !s.LiveAt(now) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.Versions), func(v causal.Version) bool { return v.Expired(now) })
}

// sameSiblings reports whether two sets of siblings have equal values and expiration times. It
// tolerates a small difference in expiration time if an undo wrote the version, as reported by
// isOwnRevert. An undo sends a TTL rather than an absolute time, so the write's latency shifts the
// expiration.
func sameSiblings(have, want []causal.Version, isOwnRevert func(*causal.Version) bool) bool {
	if len(have) != len(want) {
		return false
	}
	unmatched := slices.Clone(want)
	for _, h := range have {
		i := slices.IndexFunc(unmatched, func(w causal.Version) bool {
			skew := h.ExpiresAt.Time().Sub(w.ExpiresAt.Time())
			return h.Tombstone == w.Tombstone && bytes.Equal(h.Value, w.Value) &&
				(h.ExpiresAt == w.ExpiresAt || skew.Abs() <= causal.RetryWindow && isOwnRevert(&h))
		})
		if i < 0 {
			return false
		}
		unmatched = slices.Delete(unmatched, i, i+1)
	}
	return true
}

// fencingToken returns the fencing token that is stored with a linearizable item, or 0 if it has
// none.
func fencingToken(s causal.State) causal.HLC {
	if len(s.Versions) == 0 || s.Versions[0].Paxos == nil {
		return 0
	}
	return s.Versions[0].Paxos.FencingToken
}

// isLease reports whether s holds a lease record (see package lease). An undo skips these records:
// restoring one would return the lease to a former holder, and deleting one would let a second
// holder acquire the lease.
func isLease(s causal.State) bool {
	if len(s.Versions) == 0 || s.Versions[0].Paxos == nil || s.Versions[0].ExpiresAt == 0 {
		return false
	}
	var record struct{ Holder, TTL string }
	return json.Unmarshal(s.Versions[0].Value, &record) == nil && record.Holder != "" && record.TTL != ""
}

// nonceBytes is the number of random bytes in a revert's request ID. The ID consists of a 6-byte
// timestamp, these bytes, and a checksum (see markRevertID).
const nonceBytes = 4

// markRevertID marks a random request ID as belonging to an undo. It replaces the last 6 bytes with
// a checksum of the other bytes and the item's key. By recomputing the checksum, any node can tell
// an undo's writes from a client's. An undo therefore needs no checkpoint to resume, and can be
// repeated with a wider time window.
func markRevertID(key causal.ItemKey, id causal.RequestID) causal.RequestID {
	const prefixLen = 6 + nonceBytes
	b := binary.BigEndian.AppendUint64(slices.Clone(id[:prefixLen]), key.Bucket)
	sum := sha256.Sum256(slices.Concat(b, key.Partition, key.Sort))
	copy(id[prefixLen:], sum[:])
	return id
}

// isRevert reports whether an undo wrote v, and no client has changed its TTL since.
func isRevert(key causal.ItemKey, v *causal.Version) bool {
	return v.Touched == 0 && markRevertID(key, v.RequestID) == v.RequestID
}

// overwroteUnseenWrite reports whether a revert in a last-write-wins bucket overwrote a concurrent
// client write. It compares the revert's causal history, which lists the writes that the revert
// replaced, with the state that the undo read beforehand. A replaced write that is absent from that
// state is one that the undo never saw.
func (r revertRules) overwroteUnseenWrite(key causal.ItemKey, read causal.State, history causal.Past) bool {
	return slices.ContainsFunc(history.Replaced(), func(id causal.RequestID) bool {
		_, seen := read.FindRequest(id)
		return !seen && id.Millis() > r.windowEnd.Millis() && markRevertID(key, id) != id
	})
}
