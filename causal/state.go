package causal

import (
	"encoding/binary"
	"encoding/hex"

	"github.com/spaolacci/murmur3"

	"github.com/starling-db/starling/internal/base/bufpool"
)

// Version is a value or a tombstone, together with its causal history.
type Version struct {
	Dot  Dot  // unique ID of the version: its writer ID and timestamp
	Past Past // causal history: the writes that this version replaces
	// RequestID identifies the write across retries. If it is zero, retries are not deduplicated.
	RequestID RequestID
	// Tombstone marks a delete. A tombstone has no value.
	Tombstone bool
	// ValueDiscarded marks an expired version whose value was removed to free space (see
	// [Policy.DiscardValues]). Such a copy is expired at all times.
	ValueDiscarded bool
	// ExpiresAt is the time from which reads omit the version, or zero if it never expires.
	ExpiresAt HLC
	// Touched is the timestamp of the latest touch, a write that changes only ExpiresAt (see
	// [Touch]). It is zero if the version was never touched, and otherwise later than Dot.HLC.
	Touched HLC
	// Value is shared between all copies of the version and never modified.
	Value []byte
	// Paxos holds the CASPaxos metadata. It is set only for versions of linearizable items.
	Paxos *PaxosMeta
}

// replacesWithoutTiebreak reports whether v's causal history includes o, or v is a later attempt of
// the same request. Unlike Replaces, it can be true in both directions.
func (v *Version) replacesWithoutTiebreak(o *Version) bool {
	if v.Past.Covers(o.Dot) {
		return true
	}
	if o.RequestID.IsZero() {
		return false
	}
	if v.RequestID == o.RequestID {
		return v.Dot.Compare(o.Dot) > 0
	}
	return v.Past.HasRequestID(o.RequestID)
}

// Replaces reports whether v replaces o. That is the case if v's causal history covers o's dot or
// request ID. It is also the case if both versions have the same request ID and v has the higher
// dot.
//
// Two versions can cover each other only if a client used one request ID for two writes with
// different contexts. The higher dot then wins, because dropping both would turn a client bug into
// data loss.
func (v *Version) Replaces(o *Version) bool {
	if v.Dot == o.Dot || !v.replacesWithoutTiebreak(o) {
		return false
	}
	return v.Dot.Compare(o.Dot) > 0 || !o.replacesWithoutTiebreak(v)
}

// State is a replica's state of one item. It is canonical: the versions are sorted by dot, and none
// replaces another. A State is immutable by convention, and the zero value represents an item that
// was never written.
type State struct {
	Versions []Version // the item's concurrent versions (siblings)
	// Marks holds the sorted request IDs of retried writes, which may have several dots. Merges never
	// evict these IDs from the histories. A state can have marks and no versions.
	Marks []RequestID
	// Floor is the low watermark: every write up to this timestamp is in Versions or has been
	// replaced. Zero guarantees nothing.
	Floor HLC
	// PurgeLevel is the tombstone GC threshold. If a write up to this timestamp was deleted or
	// overwritten, the replica may have purged the evidence (the tombstone or causal history).
	// PurgeLevel is at most Floor.
	PurgeLevel HLC
}

// WithoutWatermarks returns s without its low watermark and GC threshold, which describe a replica
// rather than the item.
func (s State) WithoutWatermarks() State { return State{Versions: s.Versions, Marks: s.Marks} }

// WithWatermarksFrom returns s with the low watermark and GC threshold of src.
func (s State) WithWatermarksFrom(src State) State {
	s.Floor, s.PurgeLevel = src.Floor, src.PurgeLevel
	return s
}

// Context returns the causal context for a client that has read the values of all versions. It is
// the join of their dots, histories and request IDs.
func (s State) Context() Past {
	if len(s.Versions) == 1 && s.Versions[0].Paxos != nil { // linearizable: only the last write matters
		v := &s.Versions[0]
		if v.Tombstone {
			return NewPast([]Dot{noValueDot, v.Dot}, []RequestID{v.RequestID})
		}
		return NewPast([]Dot{v.Dot}, []RequestID{v.RequestID})
	}
	if len(s.Versions) == 0 {
		return Past{}
	}
	return s.Versions[0].Past.Join(historyBeyondFirst(s.Versions, true))
}

// historyBeyondFirst returns what the causal histories of vs add to that of vs[0]. If includeOwnWrites
// is true, the result also includes the dot and request ID of each version. Siblings usually share
// most of their history, so the result is much smaller than the join of all histories.
func historyBeyondFirst(vs []Version, includeOwnWrites bool) Past {
	first := vs[0].Past
	var vector []Dot
	var replaced []RequestID
	for i := range vs {
		// Writes that shared a read have the same history.
		if p := vs[i].Past; i > 0 && !p.Equal(vs[i-1].Past) {
			if !vectorIncludes(first.vector, p.vector) {
				vector = append(vector, p.vector...)
			}
			replaced = appendMissingIDs(replaced, p.requestIDs, first.requestIDs)
		}
		if includeOwnWrites {
			vector = append(vector, vs[i].Dot)
			replaced = append(replaced, vs[i].RequestID)
		}
	}
	return normalizePast(vector, replaced)
}

// FindRequest reports whether s has a record of the write with the given request ID. v is the
// write's version, or nil if the write has been replaced or is unknown. The zero ID is never known.
func (s State) FindRequest(id RequestID) (v *Version, known bool) {
	if id.IsZero() {
		return nil, false
	}
	for i := range s.Versions {
		if s.Versions[i].RequestID == id {
			return &s.Versions[i], true
		}
	}
	return nil, s.hasReplaced(id)
}

// OverwriteContext returns the context for a write that should replace all versions in s. s is the
// result of a read, and id is the write's request ID.
//
// If s already knows id, the write is a retry, and must not replace writes made after its first
// attempt. The result is then only the history of the first attempt's version, or of the version
// that replaced it. The retry's coordinator may have missed the first attempt, and then creates the
// version again. With the full context of s, that version would overwrite the later writes.
func (s State) OverwriteContext(id RequestID) Past {
	v, known := s.FindRequest(id)
	switch {
	case !known:
		return s.Context()
	case v != nil:
		return v.Past
	}
	for i := range s.Versions {
		if s.Versions[i].Past.HasRequestID(id) {
			return s.Versions[i].Past
		}
	}
	return Past{}
}

// Has reports whether s contains a version with dot d.
func (s State) Has(d Dot) bool { return indexOfDot(s.Versions, d) >= 0 }

// OldestWriteMissingFrom returns the timestamp of the oldest version or touch that s has and other lacks, or zero. It
// ignores the writes up to the low watermark of s, which have reached all owners before.
func (s State) OldestWriteMissingFrom(other State) (oldest HLC) {
	for i := range s.Versions {
		v := &s.Versions[i]
		if at := indexOfDot(other.Versions, v.Dot); at >= 0 && other.Versions[at].Touched >= v.Touched {
			continue
		}
		if written := max(v.Dot.HLC, v.Touched); written > s.Floor && (oldest == 0 || written < oldest) {
			oldest = written
		}
	}
	return oldest
}

// Live reports whether s has a version that is not a tombstone. It ignores expiration; see
// [State.LiveAt].
func (s State) Live() bool {
	for i := range s.Versions {
		if !s.Versions[i].Tombstone {
			return true
		}
	}
	return false
}

// MaxHLC returns the highest timestamp among the low watermark, dots, TTL updates (Version.Touched),
// locks and version vectors. A new version of s must have a higher timestamp.
func (s State) MaxHLC() HLC {
	h := max(s.Floor, s.Transaction().Changed)
	for i := range s.Versions {
		h = max(h, s.Versions[i].Dot.HLC, s.Versions[i].Touched, s.Versions[i].Past.MaxHLC())
	}
	return h
}

// Digest is a hash of a state's versions, used to compare replicas.
type Digest [16]byte

// String renders the digest in hexadecimal.
func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// Salted returns d XORed with a replica's ID, so that the result matches no other replica's digest.
// In a read of a linearizable item, matching digests count as Paxos votes for a version. A replica
// salts its digest when its copy must not count as a vote.
func (d Digest) Salted(replicaID [16]byte) Digest {
	for i := range d {
		d[i] ^= replicaID[i]
	}
	return d
}

// HasVersions reports whether d is the digest of a state with versions.
func (d Digest) HasVersions() bool { return [8]byte(d[:8]) != [8]byte{} }

// Digest returns the murmur3-128 hash of the versions' dots, ballots and TTL updates and of the marks,
// or zero if s is empty. It excludes watermarks, and the histories of an item without marks, because replicas
// update those at different times and would otherwise repair healthy items forever.
func (s State) Digest() Digest {
	var d Digest
	if s.IsEmpty() {
		return d
	}
	buf := bufpool.Get(len(s.Versions) * dotSize) // the input of murmur3 escapes to the heap
	defer buf.Release()
	b := buf.Bytes()[:0]
	for i := range s.Versions {
		b = appendDot(b, s.Versions[i].Dot)
		if o := s.Versions[i].Paxos; o != nil {
			b = appendBallot(b, o.Ballot) // the same write may be proposed at several Paxos ballots
		}
		if v := &s.Versions[i]; v.Touched != 0 {
			b = binary.BigEndian.AppendUint64(b, uint64(v.Touched))
			b = binary.BigEndian.AppendUint64(b, uint64(v.ExpiresAt))
		}
	}
	if len(s.Marks) > 0 {
		b = s.appendMarksForDigest(b)
	}
	h1, h2 := murmur3.Sum128(b)
	if len(s.Versions) > 0 {
		binary.BigEndian.PutUint64(d[:8], h1)
	}
	binary.BigEndian.PutUint64(d[8:], h2)
	return d
}
