package causal

import (
	"errors"
	"slices"
	"time"
)

// An expired version is hidden only from readers. It remains in states, digests and contexts until
// a later write replaces it. Replica equality therefore never depends on the current time, and only
// the clock of a read's coordinator decides whether a version has expired.
//
// Any later write replaces an expired version, even if the writer has not read it. Otherwise, rewriting an
// expired item would always leave a sibling. Reads likewise omit an expired sibling, although they return a
// concurrent delete as a sibling, because an expiration is not a write. A write that is recognized as a
// retry creates no version, so it keeps the expiration time of its first attempt.
//
// A replica that has missed a touch takes a live version for an expired one. A write that may not replace
// concurrent versions therefore has its coordinator read a quorum first. See [ExpiryCheck].

// ExpiryCheck says whether a quorum read has confirmed the expiration times in the state from which a write is minted.
type ExpiryCheck uint8

const (
	// ExpiryUnchecked means that the coordinator has not read the item.
	ExpiryUnchecked ExpiryCheck = iota
	// ExpiryConfirmed means that the state includes a quorum read.
	ExpiryConfirmed
	// ExpiryUnknown means that the read has failed. The expired versions then stay, as hidden siblings.
	ExpiryUnknown
)

// ErrExpiryCheckNeeded means that a write has had no effect, because it needs an [ExpiryCheck].
var ErrExpiryCheckNeeded = errors.New("causal: the write would replace a version whose TTL may have been extended")

// NeedsExpiryCheck reports whether [Mint] would let w replace a version of s only because this replica takes it for
// expired at h.
func (s State) NeedsExpiryCheck(p Policy, h HLC, w *Write) bool {
	replacesAll := w.Basis != GivenContext || p == LastWriteWins || p == AddWins && !w.Tombstone && w.Context.IsZero()
	if replacesAll || w.Expiry != ExpiryUnchecked {
		return false
	}
	for i := range s.Versions {
		if v := &s.Versions[i]; v.Expired(h) && !w.Context.Covers(v.Dot) && !w.Context.HasRequestID(v.RequestID) {
			return true
		}
	}
	return false
}

// MaxTTL is the longest time to live, 100 years of 365 days. For a longer lifetime, use no TTL.
const MaxTTL = 100 * 365 * 24 * time.Hour

// IsValidTTL reports whether ms is a valid TTL in milliseconds, from 1 to [MaxTTL]. A millisecond
// is the resolution of an HLC.
func IsValidTTL(ms int64) bool { return ms >= 1 && ms <= MaxTTL.Milliseconds() }

// expirationTime returns the physical time of h plus ttl, rounded up to a millisecond and capped at
// MaxHLC. It returns zero, meaning never, if ttl is not positive.
func expirationTime(h HLC, ttl time.Duration) HLC {
	if ttl <= 0 {
		return 0
	}
	ms := int64(ttl / time.Millisecond)
	if ttl%time.Millisecond > 0 {
		ms++
	}
	if ms > maxHLCMillis-h.Millis() {
		return MaxHLC
	}
	return NewHLC(h.Millis()+ms, 0)
}

// Expired reports whether v has expired at the given time, so that reads must omit it. Tombstones
// and locked items do not expire. A copy whose value was discarded has expired at any time.
func (v *Version) Expired(now HLC) bool { return v.ValueDiscarded || v.ttlEndedBy(now) }

// ttlEndedBy is like Expired, but gives the same result for copies with and without the value.
func (v *Version) ttlEndedBy(now HLC) bool {
	return v.ExpiresAt != 0 && v.ExpiresAt <= now && !v.Tombstone && v.transactionMeta().Lock == nil
}

// historyReplacingUnread returns a causal history for the versions that a write replaces although its
// context does not cover their dots. They have expired at the given time, unless that is zero, or are other
// attempts of writes that the client has read. It skips versions without a request ID.
//
// The history normally includes such a version's dot as well as its request ID, because request
// IDs can be evicted later. However, a dot also covers all earlier versions from the same writer
// (Actor). If such an earlier sibling must survive, the history includes only the request ID.
func (s State) historyReplacingUnread(now HLC, context Past) Past {
	var history Past
	for i := range s.Versions {
		v := &s.Versions[i]
		isOtherAttempt := !context.Covers(v.Dot) && context.HasRequestID(v.RequestID)
		if (now == 0 || !v.Expired(now)) && !isOtherAttempt || v.RequestID.IsZero() {
			continue
		}
		var dots []Dot
		if !slices.ContainsFunc(s.Versions[:i], func(o Version) bool {
			return o.Dot.Actor == v.Dot.Actor && !history.Covers(o.Dot) && !context.Covers(o.Dot)
		}) {
			dots = []Dot{v.Dot}
		} else if isOtherAttempt { // its mark may have been released
			// The client's context names an attempt that lost the merge to v, and a purge may have released
			// the mark on their request ID. Covering v's dot would also cover a sibling that must survive,
			// so only the ID can replace v. This entry keeps the ID from being evicted.
			dots = []Dot{{pinActor(v.RequestID), v.Dot.HLC}}
		}
		history = history.Join(v.Past).Join(NewPast(dots, []RequestID{v.RequestID}))
	}
	return history
}

// LiveAt reports whether some version is neither a tombstone nor expired at the given time.
func (s State) LiveAt(now HLC) bool {
	for i := range s.Versions {
		if v := &s.Versions[i]; !v.Tombstone && !v.Expired(now) {
			return true
		}
	}
	return false
}
