package causal

import (
	"cmp"
	"errors"
	"time"
)

// A set, or a delete without a context, must replace every write that was acknowledged before it began. In a Siblings
// bucket, it can do so without reading a quorum first:
//
//  1. Its optimistic version replaces what the coordinator has stored.
//  2. Each owner confirms that it held nothing else. Every acknowledged write is on one owner of any majority, so the
//     set succeeds once a majority has confirmed.
//  3. Otherwise, the set needs a completion, which replaces what a quorum read finds beside it.
//
// A retry cannot know whether the optimistic version was confirmed, so it makes the completion too.
// See docs/internals/write-path.md.

// Basis says where the context of a write comes from.
type Basis uint8

const (
	// GivenContext is the basis of every write but a set or delete that may have an optimistic attempt.
	GivenContext Basis = iota
	// StoredState makes the write replace the state from which it is minted.
	StoredState
	// PartialRead means that Write.Context comes from a read that may have missed acknowledged writes.
	PartialRead
	// MajorityRead means that Write.Context comes from a read of a majority of the owners.
	MajorityRead
)

// ErrReadFirst means that an attempt of a set has had no effect, and needs a new quorum read.
var ErrReadFirst = errors.New("causal: the write must read the item first")

// ErrCompletionBlocked means that a completion has had no effect, because it could replace a write that began later.
var ErrCompletionBlocked = errors.New("causal: the item has a sibling that this attempt may not replace")

const (
	// contentionMillis is how long the sets of an item read it first after another node has written it.
	contentionMillis = 1000
	// maxOptimisticMarks leaves room for the marks of completions.
	maxOptimisticMarks = MaxMarks / 8
)

// InvitesOptimism reports whether a set that writer a mints from s at time h will probably be confirmed.
func (s State) InvitesOptimism(a Actor, h HLC) bool {
	since := h.Millis() - contentionMillis
	for i := range s.Versions {
		v := &s.Versions[i]
		if v.Dot.Actor != a && v.Dot.HLC.Millis() > since || v.Past.LatestExcept(a).Millis() > since {
			return false
		}
	}
	return len(s.Marks) < maxOptimisticMarks
}

// IsOptimistic reports whether v may have been minted without a read.
func (v *Version) IsOptimistic() bool { return v.Past.vectorEntry(optimisticActor) >= v.Dot.HLC }

// hasReadMajority reports whether v has replaced all that was acknowledged at a majority before its write began.
func (v *Version) hasReadMajority() bool { return v.Past.vectorEntry(majorityReadActor) == v.Dot.HLC }

// Confirms reports whether a replica that holds s may confirm the set whose state is written.
//
// Request IDs do not count, and histories do. A version that the set replaces may have replaced more than the coordinator
// knows of, and only this replica would pass that on.
func (s State) Confirms(written State) bool {
	if len(written.Versions) != 1 || !written.Versions[0].IsOptimistic() {
		return false
	}
	set := &written.Versions[0]
	for i := range s.Versions {
		held := &s.Versions[i]
		isSuccessor := held.Dot.Actor == set.Dot.Actor && held.Past.Covers(set.Dot) // batches can overtake each other
		if held.Dot != set.Dot && !isSuccessor && !set.Past.Covers(held.Dot) {
			return false
		}
		for _, d := range held.Past.vector {
			// The coordinator has every write of its own and those below the GC threshold, or what has replaced them.
			if d.Actor != set.Dot.Actor && !d.Actor.Reserved() && d.HLC > written.PurgeLevel && !set.Past.Covers(d) {
				return false
			}
		}
	}
	return true
}

// Completion is what an attempt has learned in order to complete a set.
type Completion struct {
	// Read is the context of a quorum read. The completion replaces nothing else.
	Read Past
	// IsProven is set if the set's call was still open after that read. See [Proof].
	IsProven bool
	// Stored is the dot under which this attempt has stored the set, or zero.
	Stored Dot
	// StoredAt, if not zero, is the coordinator's clock after a majority of the owners had acknowledged Stored. Their
	// replies have advanced it past every write that was acknowledged before the set began.
	StoredAt HLC
	// HasWaited is set once concurrent sets have had the time to make their own completions.
	HasWaited bool
}

// isHeir reports whether v is certainly a version of the set with the given ID, or has replaced one.
func (c *Completion) isHeir(v *Version, id RequestID) bool {
	return v.RequestID == id || v.Past.HasRequestID(id) || c.Stored != Dot{} && (v.Dot == c.Stored || v.Past.Covers(c.Stored))
}

// mayBeHeir is like isHeir for a set that has been replaced, but also true if v may have forgotten the set.
func (c *Completion) mayBeHeir(v *Version, id RequestID) bool {
	return c.isHeir(v, id) || c.Stored == Dot{} && v.Past.EvictionHorizon() >= id.Millis()
}

// heirs describes the versions that are or may have replaced a set.
type heirs struct {
	newest *Version
	count  int
	// optimisticMillis is the Unix time up to which an attempt of the set may have been optimistic. It is zero if the heirs
	// descend from an attempt that has read the item.
	optimisticMillis int64
}

func (c *Completion) findHeirs(s State, id RequestID) (found heirs) {
	if own, _ := s.FindRequest(id); own != nil && !own.IsOptimistic() {
		return heirs{own, 1, 0}
	} else if own != nil {
		return heirs{own, 1, own.Past.vectorEntry(optimisticActor).Millis()}
	}
	for i := range s.Versions {
		if v := &s.Versions[i]; c.mayBeHeir(v, id) {
			found = heirs{v, found.count + 1, max(found.optimisticMillis, v.Past.vectorEntry(optimisticActor).Millis())}
		}
	}
	if found.optimisticMillis < id.Millis() { // no version is older than its request ID
		found.optimisticMillis = 0
	}
	return found
}

// MayBeUnconfirmed reports whether the write with the given ID, which s reflects, may need a completion.
func (s State) MayBeUnconfirmed(id RequestID) bool {
	return new(Completion).findHeirs(s, id).optimisticMillis != 0
}

// Missed returns the versions of s that the set with the given ID has yet to replace. s must include the read. offset is the
// maximum clock offset. The error is ErrCompletionBlocked if it is not safe to replace them.
func (c *Completion) Missed(s State, id RequestID, offset time.Duration) (missed []Version, _ error) {
	heirs := c.findHeirs(s, id)
	if heirs.optimisticMillis == 0 {
		return nil, nil
	}
	// A timestamp can be one offset ahead of its node's clock, and that clock one more ahead of another.
	margin, isLive := 2*offset.Milliseconds(), heirs.newest.RequestID == id
	latestMillis := cmp.Or(c.StoredAt.Millis(), heirs.optimisticMillis+margin) // of a write that has preceded the set
	for _, v := range s.Versions {
		if !isLive && v.Past.vectorEntry(displacedActor(id)) != 0 && v.RequestID.Millis() <= latestMillis {
			return nil, ErrCompletionBlocked // it has replaced the set on behalf of another, and may be the earlier write
		}
		wasRead := c.Read.Covers(v.Dot) || c.Read.HasRequestID(v.RequestID)
		isOnlyHeir := heirs.count == 1 && v.Dot == heirs.newest.Dot
		if !wasRead || isOnlyHeir || c.isHeir(&v, id) || v.RequestID.Millis() > latestMillis {
			continue
		}
		if !isLive && c.mayBeHeir(&v, id) { // with a slow clock in the request ID, it may also precede the set
			return nil, ErrCompletionBlocked
		}
		// A recent version may have been written after the set's call had returned, so it needs a proof.
		isRecent := max(v.Dot.HLC, v.Touched).Millis() >= id.Millis()-margin
		if isRecent && (!c.IsProven || !isLive && !c.mayLoseToHeir(&v)) {
			return nil, ErrCompletionBlocked
		}
		missed = append(missed, v)
	}
	if len(missed) > 0 && !isLive && len(s.Marks) >= MaxMarks && !s.IsMarked(id) {
		return nil, ErrCompletionBlocked
	}
	return missed, nil
}

// mayLoseToHeir reports whether an heir may take over a recent version, although that could have been written after the heir
// was acknowledged. A set that has read a majority cannot have been, or it would be an heir itself. For any other version,
// only the first attempt takes that risk, which ends at StoredAt. An optimistic set first gets the time to prevail.
func (c *Completion) mayLoseToHeir(v *Version) bool {
	return v.hasReadMajority() || c.StoredAt != 0 && (c.HasWaited || !v.IsOptimistic())
}

// Takeovers returns a dot for each completion in which an heir in s has taken over the missed versions. The heir keeps its
// own dot, so only these dots tell s from the earlier state. A history covers them like those of replaced versions.
func (s State) Takeovers() (pins []Dot) {
	for _, id := range s.Marks {
		pin := Dot{Actor: pinActor(id)}
		for i := range s.Versions {
			pin.HLC = max(pin.HLC, s.Versions[i].Past.vectorEntry(pin.Actor))
		}
		if pin.HLC != 0 {
			pins = append(pins, pin)
		}
	}
	return pins
}

// displacedActor returns the writer ID of the vector entry which says that an heir has taken over an optimistic set.
func displacedActor(id RequestID) Actor { return pinActor(id) ^ 1 }

// Complete returns s after the set w has replaced the versions that Missed has returned.
//
// If the set's own version is live, it gets a second dot, with the writer a and the timestamp h, which are as in [Mint].
// The caller must have made a lookup after the read, which marks the request ID and finds every acknowledged heir. If the set
// has been replaced, a second dot would undo that. The newest heir then takes over the missed versions, as it would have
// inherited them from a second dot, and the returned version is zero.
func (c *Completion) Complete(s State, missed []Version, a Actor, h HLC, w Write) (State, Version) {
	var dots []Dot
	var ids []RequestID
	for _, v := range missed { // historyReplacingUnread adds each dot that covers no other version
		if ids = append(ids, v.RequestID); v.RequestID.IsZero() {
			dots = append(dots, v.Dot)
		}
	}
	context := NewPast(dots, ids)
	if len(s.Marks) < MaxMarks {
		s = s.WithMarks(w.RequestID) // merges now pass histories on, and repairs compare them
	}
	heir := *c.findHeirs(s, w.RequestID).newest
	if heir.RequestID != w.RequestID {
		// A pin stands for that second dot. Its timestamp shows backups that the item has changed.
		notes := []Dot{{pinActor(w.RequestID), h}}
		for _, v := range missed {
			if v.IsOptimistic() {
				notes = append(notes, Dot{displacedActor(v.RequestID), h})
			}
		}
		legacy := context.Join(s.historyReplacingUnread(0, context)).Join(NewPast(notes, []RequestID{w.RequestID}))
		heir.Past = heir.Past.Join(legacy.withVectorEntry(majorityReadActor, 0).excluding(heir.Dot, heir.RequestID))
		return Merge(Siblings, s.WithoutWatermarks(), State{Versions: []Version{heir}}).WithWatermarksFrom(s), Version{}
	}
	w.Context = heir.Past.Join(context)
	if w.TTL != 0 && heir.Touched == 0 {
		w.TTL = time.Duration(max(heir.ExpiresAt.Millis()-h.Millis(), 1)) * time.Millisecond
	}
	return Mint(Siblings, s, a, h, w)
}
