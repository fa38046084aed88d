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
// Watermark rounds and backups treat a touch like a new write. A TTL extension therefore reaches every
// owner before the value can be purged, and a shortened TTL reaches the backup archive before the purge. A
// touch never resurrects a deleted value, in a merge or in a restore.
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
		if v.IsTouchedBy(only, h) {
			v.Touched, v.ExpiresAt, last = max(h, v.earlyTouchStamp()+1), expirationTime(h, ttl), v
		}
	}
	if last != nil {
		s.Versions = versions
	}
	return s, last
}

// IsTouchedBy reports whether [Touch] changes v, given the same dots and time.
func (v *Version) IsTouchedBy(only []Dot, h HLC) bool {
	return !v.Tombstone && !v.Expired(h) && (len(only) == 0 || slices.Contains(only, v.Dot))
}

// earlyTouchStamp returns the lowest value of Touched that the encoding allows for v, which is the
// timestamp after its dot.
//
// If a write was retried, a client may touch the first attempt before the second exists. The second attempt
// wins the merge and inherits a touch that is older than its own dot. Such a touch is stored with this
// substitute timestamp. Its true time goes into the version vector under inheritedTouchActor.
func (v *Version) earlyTouchStamp() HLC { return v.Dot.HLC + 1 }

// touchTime returns the time at which v's touch was made. Without the true times, two early touches would tie, and
// the result of merging them would depend on the order.
func (v *Version) touchTime() HLC {
	if v.Touched == v.earlyTouchStamp() {
		return cmp.Or(v.Past.vectorEntry(inheritedTouchActor), v.Touched)
	}
	return v.Touched
}

// compareTTLUpdates orders two copies of one version by their last TTL update. Two nodes can update
// the TTL at the same HLC, so the expiration time breaks ties.
func compareTTLUpdates(a, b *Version) int {
	if a.Touched == 0 && b.Touched == 0 {
		return 0
	}
	return cmp.Or(cmp.Compare(a.touchTime(), b.touchTime()), cmp.Compare(a.ExpiresAt, b.ExpiresAt))
}

// absorb gives v the later TTL update of the two copies of one version, and the value if only other
// has it. A touch must never move without the value, because it may revive a copy that discarded it.
func (v *Version) absorb(other *Version) {
	if compareTTLUpdates(v, other) < 0 {
		v.Touched, v.ExpiresAt = other.Touched, other.ExpiresAt
	}
	if h := other.Past.vectorEntry(inheritedTouchActor); h > v.Past.vectorEntry(inheritedTouchActor) {
		v.Past = v.Past.withVectorEntry(inheritedTouchActor, h)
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

// inheritTouches returns vs after each has absorbed the other attempts of its write in from. The attempt with
// the highest dot wins a merge, but a client may have touched another one before the winner even existed.
func inheritTouches(vs, from []Version) []Version {
	lacksValue := State{Versions: vs}.HasDiscardedValue()
	for i := range from {
		loser := &from[i]
		if loser.Touched == 0 && !lacksValue || loser.Tombstone || indexOfDot(vs, loser.Dot) >= 0 {
			continue
		}
		at := slices.IndexFunc(vs, func(v Version) bool { return v.IsSameWrite(loser) && !v.Tombstone && v.Paxos == nil })
		if at < 0 {
			continue
		}
		asWinner := Version{Dot: vs[at].Dot, ExpiresAt: loser.ExpiresAt, Value: loser.Value, ValueDiscarded: loser.ValueDiscarded}
		if h := loser.touchTime(); h != 0 && asWinner.Dot.HLC < MaxHLC {
			asWinner.Touched = max(h, asWinner.earlyTouchStamp())
			asWinner.Past = Past{}.withVectorEntry(inheritedTouchActor, h)
		}
		if !vs[at].hasAbsorbed(&asWinner) || !vs[at].Past.includes(asWinner.Past) {
			vs = slices.Clone(vs)
			vs[at].absorb(&asWinner)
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
