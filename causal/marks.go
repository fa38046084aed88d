package causal

import "slices"

// A retry on another coordinator can give one write a second dot. Later histories may cover only one
// of the dots, so only the request ID shows that the other copy was replaced too. Histories evict IDs by
// count, which would bring that copy back. A retry therefore marks its ID on a quorum before it creates
// a version, and a state never loses a marked ID from its histories. See docs/internals/retries.md.
//
// Marks travel with states, and digests cover them, so repair spreads them. Backup archives omit them (see
// TrimMarks), because the archived histories already hold the IDs that the marks have preserved.

// MaxMarks is the number of marks at which a replica adds no more to an item. A merge never drops a
// mark, so an item can have this many for each replica that was cut off from the others.
const MaxMarks = 256

// UsesMarks reports whether retries mark their request IDs under the policy.
func (p Policy) UsesMarks() bool { return p == Siblings || p == AddWins }

// IsEmpty reports whether s has neither versions nor marks, and therefore needs no record.
func (s State) IsEmpty() bool { return len(s.Versions) == 0 && len(s.Marks) == 0 }

// IsMarked reports whether s has a mark for id.
func (s State) IsMarked(id RequestID) bool { return Past{requestIDs: s.Marks}.HasRequestID(id) }

// WithMarks returns s with additional marks, which may be in any order.
func (s State) WithMarks(ids ...RequestID) State {
	s.Marks = unionOfIDs(s.Marks, NewPast(nil, ids).requestIDs)
	return s
}

// MarksMissingFrom returns the marks of s that sent lacks although it has replaced their writes. A causal
// context must not be made from sent until a quorum has these marks, because it may evict their IDs.
func (s State) MarksMissingFrom(sent State) (missing []RequestID) {
	for _, id := range marksAfter(s.Marks, PurgeBefore(sent.PurgeLevel, 0)) {
		if !sent.IsMarked(id) && sent.hasReplaced(id) {
			missing = append(missing, id)
		}
	}
	return missing
}

// hasReplaced reports whether a causal history in s holds id.
func (s State) hasReplaced(id RequestID) bool {
	for i := range s.Versions {
		if s.Versions[i].Past.HasRequestID(id) {
			return true
		}
	}
	return false
}

// appendMarksForDigest appends the marks, and the part of each history that a version can inherit. What a version
// has inherited depends on the states that its replica has merged, so only a repair makes the replicas agree.
func (s State) appendMarksForDigest(b []byte) []byte {
	b = appendRequestIDs(b, s.Marks)
	for i := range s.Versions {
		past := s.Versions[i].Past
		b = AppendPast(b, Past{vector: past.vector, requestIDs: intersectionOfIDs(past.requestIDs, s.Marks)})
	}
	return b
}

// markTimestamp returns the purge cutoff from which a mark is released. The GC threshold has then passed
// the end of the ID's retry window, so every owner has merged every copy of the write.
func markTimestamp(id RequestID) HLC { return NewHLC(id.Millis()+1, 0) }

// marksAfter returns the marks that a purge up to cutoff keeps.
func marksAfter(marks []RequestID, cutoff HLC) []RequestID {
	for i, id := range marks {
		if markTimestamp(id) > cutoff {
			return marks[i:]
		}
	}
	return nil
}

// inheritHistories completes the merge of a and b, whose surviving versions and marks are in merged. A
// survivor inherits the marked IDs from the history of each version that it replaces, as if its writer's
// context had not evicted them. It then replaces the remaining copies of those writes. It also inherits the
// version vector, because the attempts of a write without a context can replace different versions.
//
// A separate set of replaced IDs would be simpler, but could drop both of two writes whose attempts have
// read each other. Here, a version disappears only in favor of one that stays.
func inheritHistories(merged, a, b State) []Version {
	dropped := slices.Concat(droppedVersions(a, merged), droppedVersions(b, merged))
	survivors := merged.Versions
	for i := len(survivors) - 1; i >= 0; i-- {
		heir, inherited := survivors[i], false
		for heir.inheritFrom(dropped) {
			inherited = true
		}
		if !inherited {
			continue
		}
		before := State{Versions: survivors, Marks: merged.Marks}
		survivors = slices.Clone(survivors)
		survivors[i] = heir
		survivors = slices.DeleteFunc(survivors, func(v Version) bool { return heir.Replaces(&v) })
		if len(survivors) < len(before.Versions) {
			dropped = append(dropped, droppedVersions(before, State{Versions: survivors, Marks: merged.Marks})...)
			i = len(survivors) // start over, because there is more to inherit
		}
	}
	return survivors
}

// droppedVersion is a version that a merge has dropped, with the part of its history that it passes on.
type droppedVersion struct {
	*Version
	legacy Past
}

// droppedVersions returns the versions of s that merged lacks.
//
// A version does not pass on its own ID. A vector entry can cover its dot by accident, if the writer had
// another attempt of the same write in its place, and that one must survive.
func droppedVersions(s, merged State) (out []droppedVersion) {
	for i := range s.Versions {
		v := &s.Versions[i]
		if merged.Has(v.Dot) {
			continue
		}
		prunable := v.Past.vectorEntry(checkpointCutoffActor) // inheriting these entries would undo their pruning
		out = append(out, droppedVersion{v, Past{
			vector: slices.DeleteFunc(slices.Clone(v.Past.vector), func(d Dot) bool {
				return d.Actor.Reserved() && d.Actor != optimisticActor || d.HLC <= prunable
			}),
			requestIDs: slices.DeleteFunc(slices.Clone(v.Past.requestIDs), func(id RequestID) bool {
				return !merged.IsMarked(id) && v.Past.vectorEntry(pinActor(id)) == 0 // a pinned ID stands for a dot
			}),
		}})
	}
	return out
}

// inheritFrom adds the legacies of the versions that v replaces to its history, and reports whether that grew.
func (v *Version) inheritFrom(dropped []droppedVersion) bool {
	before := v.Past
	for _, d := range dropped {
		if v.Replaces(d.Version) {
			v.Past = v.Past.Join(d.legacy.excluding(v.Dot, v.RequestID))
			v.inheritHorizon(d.Past)
		}
	}
	return !before.includes(v.Past)
}

// inheritHorizon raises v's eviction horizon above the IDs that are lost with the history of a version that
// v replaces. Otherwise, a lookup would rule out a write that only that version had replaced.
func (v *Version) inheritHorizon(lost Past) {
	horizon := lost.EvictionHorizon()
	for _, id := range slices.Backward(lost.requestIDs) {
		if id != v.RequestID && !v.Past.HasRequestID(id) {
			horizon = max(horizon, id.Millis())
			break
		}
	}
	if horizon > v.Past.EvictionHorizon() && horizon >= retryWindowStart(v.Dot.HLC) {
		v.Past = v.Past.withVectorEntry(evictionHorizonActor, NewHLC(horizon, 0))
	}
}

// unionOfIDs joins two sorted lists. If one includes the other, the result shares its memory.
func unionOfIDs(a, b []RequestID) []RequestID {
	switch {
	case requestIDsInclude(a, b):
		return a
	case requestIDsInclude(b, a):
		return b
	}
	out := make([]RequestID, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		switch order := a[0].Compare(b[0]); {
		case order < 0:
			out, a = append(out, a[0]), a[1:]
		case order > 0:
			out, b = append(out, b[0]), b[1:]
		default:
			a = a[1:]
		}
	}
	return append(append(out, a...), b...)
}

// appendMissingIDs appends the elements of ids that known lacks. Both lists must be sorted.
func appendMissingIDs(dst, ids, known []RequestID) []RequestID {
	for _, id := range ids {
		for len(known) > 0 && known[0] != id && known[0].Compare(id) < 0 {
			known = known[1:]
		}
		if len(known) > 0 && known[0] == id {
			known = known[1:]
		} else {
			dst = append(dst, id)
		}
	}
	return dst
}

// intersectionOfIDs returns the IDs that are in both sorted lists.
func intersectionOfIDs(a, b []RequestID) (out []RequestID) {
	for len(a) > 0 && len(b) > 0 {
		switch order := a[0].Compare(b[0]); {
		case order < 0:
			a = a[1:]
		case order > 0:
			b = b[1:]
		default:
			out, a, b = append(out, a[0]), a[1:], b[1:]
		}
	}
	return out
}
