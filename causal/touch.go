package causal

import (
	"cmp"
	"slices"
	"time"
)

// A touch is a write that changes a version's expiration time without creating a version. It sets
// the version's Touched and ExpiresAt fields, and the latest touch wins a merge. A write that
// replaces the version also replaces its touches, so a touch cannot undo a delete, hide a put or
// create a sibling.
//
// Merge ignores Touched when it decides whether a version was purged. Otherwise, touching a stale
// copy would move a deleted value above the GC threshold and resurrect it. See
// docs/internals/causality.md.

// TTLUpdate describes a write that depends on the item's current values. There are two kinds. A
// touch changes only the expiration time of the current values. A put that keeps the TTL writes a
// new value with the current expiration time.
type TTLUpdate struct {
	// ReadState is the state that the coordinator read from the replicas. The read is needed
	// because the coordinator's local copy may be stale.
	ReadState State
	// If TouchOnly is true, the write only applies its TTL to the live versions; a nonempty
	// OnlyDots limits it to the versions with those dots. If TouchOnly is false, the write is a put
	// whose TTL comes from [State.RemainingTTL].
	TouchOnly bool
	OnlyDots  []Dot
}

// IsTouch reports whether r, which may be nil, describes a touch: a write that changes only the
// expiration time.
func (r *TTLUpdate) IsTouch() bool { return r != nil && r.TouchOnly }

// Touch changes the expiration time of the versions of s that are live at time h. They then expire
// at h plus ttl, or never if ttl is 0. If a nonempty list of dots is given, Touch changes only the
// versions with those dots. It returns the new state and the last version that it changed. If it
// changed none, it returns s and nil.
//
// h must be above s.MaxHLC(), and s must not be an item of a linearizable bucket.
func Touch(s State, only []Dot, h HLC, ttl time.Duration) (State, *Version) {
	versions := slices.Clone(s.Versions)
	var last *Version
	for i := range versions {
		v := &versions[i]
		if v.Tombstone || v.Expired(h) || len(only) > 0 && !slices.Contains(only, v.Dot) {
			continue
		}
		v.Touched, v.ExpiresAt, last = h, expirationTime(h, ttl), v
	}
	if last != nil {
		s.Versions = versions
	}
	return s, last
}

// compareTTLUpdates orders two copies of one version by their last TTL update. Two nodes can update
// the TTL at the same HLC, so the expiration time breaks ties.
func compareTTLUpdates(a, b *Version) int {
	if a.Touched == 0 && b.Touched == 0 {
		return 0
	}
	return cmp.Or(cmp.Compare(a.Touched, b.Touched), cmp.Compare(a.ExpiresAt, b.ExpiresAt))
}

// absorb gives v the later TTL update of the two copies of one version, and the value if only other
// has it. A touch must never move without the value, because it may revive a copy that discarded it.
func (v *Version) absorb(other *Version) {
	if compareTTLUpdates(v, other) < 0 {
		v.Touched, v.ExpiresAt = other.Touched, other.ExpiresAt
	}
	if v.ValueDiscarded && !other.ValueDiscarded {
		v.Value, v.ValueDiscarded = other.Value, false
	}
}

// hasAbsorbed reports whether v.absorb(other) would change nothing.
func (v *Version) hasAbsorbed(other *Version) bool {
	return compareTTLUpdates(v, other) >= 0 && (!v.ValueDiscarded || other.ValueDiscarded)
}

// IsSameWrite reports whether v and o are copies of one version, or attempts of one write.
func (v *Version) IsSameWrite(o *Version) bool {
	return v.Dot == o.Dot || v.RequestID == o.RequestID && !v.RequestID.IsZero()
}

// inheritTouches returns vs with the touches that other attempts of their writes have in from. The attempt with
// the highest dot wins a merge, but a client may have touched another one before the winner even existed.
func inheritTouches(vs, from []Version) []Version {
	for i := range from {
		if from[i].Touched == 0 || indexOfDot(vs, from[i].Dot) >= 0 {
			continue
		}
		loser := from[i]
		at := slices.IndexFunc(vs, func(v Version) bool { return v.IsSameWrite(&loser) && !v.Tombstone })
		if at < 0 {
			continue
		}
		// The format requires a touch to follow its version's dot. Moving all earlier touches to one timestamp would
		// lose their order, so each gets one tick for each millisecond since the request. The whole retry window
		// then fits in a millisecond.
		ticks := min(max(loser.Touched.Millis()-loser.RequestID.Millis(), 0), RetryWindow.Milliseconds())
		loser.Touched = max(loser.Touched, vs[at].Dot.HLC+1+HLC(ticks))
		if loser.Touched > vs[at].Dot.HLC && !vs[at].hasAbsorbed(&loser) { // the sum can overflow
			vs = slices.Clone(vs)
			vs[at].absorb(&loser)
		}
	}
	return vs
}

// WithTouches returns s with the TTL updates (see [Touch]) found in the given versions. A version
// of s is updated if the list holds a version of the same write with a later TTL update. Unlike
// [Merge], WithTouches never adds or removes a version. The copies must include their values, which
// replace any that s has discarded.
func (s State) WithTouches(copies []Version) State {
	if len(copies) > 0 {
		s.Versions = slices.Clone(s.Versions)
	}
	for i := range copies {
		if at := indexOfDot(s.Versions, copies[i].Dot); at >= 0 {
			s.Versions[at].absorb(&copies[i])
		}
	}
	s.Versions = inheritTouches(s.Versions, copies)
	return s
}

// LastTouched returns the time of the latest TTL update (see [Touch]) of any version, or zero.
func (s State) LastTouched() (h HLC) {
	for i := range s.Versions {
		h = max(h, s.Versions[i].Touched)
	}
	return h
}

// RemainingTTL returns the time from h until the last live value of s expires, or 0 if some live
// value never expires. A write at h with this TTL keeps the item's expiration time. If s has no
// live value at h, RemainingTTL returns the given initial TTL.
func (s State) RemainingTTL(h HLC, initial time.Duration) time.Duration {
	var latestExpiry HLC
	for i := range s.Versions {
		switch v := &s.Versions[i]; {
		case v.Tombstone || v.Expired(h):
		case v.ExpiresAt == 0:
			return 0
		default:
			latestExpiry = max(latestExpiry, v.ExpiresAt)
		}
	}
	if latestExpiry == 0 {
		return initial
	}
	return time.Duration(min(max(latestExpiry.Millis()-h.Millis(), 1), MaxTTL.Milliseconds())) * time.Millisecond
}
