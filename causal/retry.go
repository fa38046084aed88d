package causal

import (
	"errors"
	"slices"
)

// Attempt says whether another attempt of a write may have taken effect.
type Attempt uint8

const (
	// FirstAttempt means that no earlier attempt can take effect.
	FirstAttempt Attempt = iota
	// SuspectedRetry means that the client does not say, and that the request ID is not fresh.
	SuspectedRetry
	// DeclaredRetry means that an earlier attempt has an unknown outcome.
	DeclaredRetry
)

// MarkLimit returns the number of marks on an item at which the attempt gets none. Most suspected
// retries are slow first attempts, which must leave space for the real ones.
func (a Attempt) MarkLimit() int {
	if a == DeclaredRetry {
		return MaxMarks
	}
	return MaxMarks / 4
}

// ErrLookupNeeded means that a write may not create a version until its coordinator has asked the
// replicas about its request ID.
var ErrLookupNeeded = errors.New("causal: another attempt of the write may have taken effect")

// Lookup is the answer of one replica, or of a quorum, to the question of whether a write was applied.
// The values are part of the peer protocol.
type Lookup uint8

const (
	// LookupNone means that the question was not asked, or that the replica's release ignores it.
	LookupNone Lookup = iota
	// LookupUnseen means that the replica has never received the write.
	LookupUnseen
	// LookupApplied means that the replica's state holds the write or one that replaced it.
	LookupApplied
	// LookupInconclusive means that the replica may have forgotten the write.
	LookupInconclusive
	// LookupTooManyMarks means that the write is unseen, but that the item has [MaxMarks].
	LookupTooManyMarks
)

// MayHaveForgotten reports whether s may reflect the write with the given ID although
// [State.FindRequest] does not find it.
func (p Policy) MayHaveForgotten(s State, id RequestID) bool {
	if id.IsZero() {
		return false
	}
	if p == LastWriteWins {
		// A merge discards the loser without a trace, but no version is older than its request ID.
		return len(s.Versions) > 0 && id.Millis() <= s.Versions[0].Dot.HLC.Millis()
	}
	return id.Millis() <= s.EvictionHorizon()
}

// Evictions returns the time, in Unix milliseconds, up to which history may have evicted request IDs, or
// zero. It also returns the oldest of the IDs that every history keeps. A replica that has never seen that
// ID may have missed the evicted ones too.
func (p Policy) Evictions(history Past) (upToMillis int64, oldestKept RequestID) {
	if history.MayHaveEvictedIDs() {
		oldestKept = history.requestIDs[len(history.requestIDs)-minHistoryRequestIDs]
	}
	if p == LastWriteWins {
		return oldestKept.Millis(), oldestKept
	}
	return history.EvictionHorizon(), oldestKept
}

// AppendForgotten appends the request IDs that earlier has and s lacks, unless they are too old for a retry.
// s must be the result of a merge with earlier, or of a write to it.
func (s State) AppendForgotten(dst []RequestID, earlier State) []RequestID {
	if len(s.Versions) == 0 {
		return dst
	}
	newest := &s.Versions[len(s.Versions)-1]
	add := func(id RequestID) {
		if !id.IsZero() && id.Millis() >= retryWindowStart(newest.Dot.HLC) {
			if _, known := s.FindRequest(id); !known {
				dst = append(dst, id)
			}
		}
	}
	var checked []RequestID
	for i := range earlier.Versions {
		v := &earlier.Versions[i]
		if s.Has(v.Dot) {
			continue
		}
		add(v.RequestID)
		if slices.Equal(v.Past.requestIDs, checked) { // writes that shared a read have the same history
			continue
		}
		checked = v.Past.requestIDs
		kept := newest.Past.requestIDs // usually almost the same list, which saves the searches
		for _, id := range v.Past.requestIDs {
			for len(kept) > 0 && kept[0] != id && kept[0].Compare(id) < 0 {
				kept = kept[1:]
			}
			if len(kept) > 0 && kept[0] == id {
				kept = kept[1:]
			} else {
				add(id)
			}
		}
	}
	return dst
}

// WithOverwritten returns the state that acknowledges a write which was applied and has left no trace in s. Under
// LastWriteWins, it may have lost a merge on one replica only. The quorum must then learn its ID, or a lookup
// could miss it and let another attempt overwrite later writes.
func (p Policy) WithOverwritten(s State, ids ...RequestID) State {
	if p == LastWriteWins && len(s.Versions) == 1 {
		s, _ = s.withReplacedByLast(ids...)
	}
	return s
}

// withReplacedByLast adds request IDs to the history of the last version of s. ok is false if that history is full.
func (s State) withReplacedByLast(ids ...RequestID) (_ State, ok bool) {
	last := len(s.Versions) - 1
	history := s.Versions[last].Past
	if len(history.requestIDs) >= maxLWWRequestIDs+MaxMarks {
		return s, false
	}
	if slices.ContainsFunc(ids, func(id RequestID) bool { return !history.HasRequestID(id) }) {
		s.Versions = slices.Clone(s.Versions)
		s.Versions[last].Past = history.Join(NewPast(nil, ids))
	}
	return s, true
}
