// Package sessiontoken implements the token behind the session guarantees: read-your-writes,
// monotonic reads, monotonic writes and writes-follow-reads. A token lists the versions that its
// holder has written or read, and decides whether a replica's state is recent enough. The package
// performs no I/O. See docs/internals/session-guarantees.md.
package sessiontoken

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/spaolacci/murmur3"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// SoftMaxEntries is the number of versions that a token lists before it starts to evict entries. A token
// of this size fits in a cookie. A token that merges the results of parallel calls can be larger.
const SoftMaxEntries = 64

// ErrInvalid indicates a token that is corrupt or belongs to another cluster.
var ErrInvalid = errors.New("invalid session token")

// Token records the item versions that a client session has written or read, so that its later
// reads can reject stale replicas. The zero value is a new session. Methods never modify the
// entries in place, so a copy of a Token is independent.
//
// Invariant: each version that the session has written or read meets one of three conditions. (1)
// It is listed in entries. (2) It is implied by the listed versions: a replica that has them also
// has this version, or one that replaced it. (3) Its timestamp is at most evictionHorizon, and a
// majority of the owners have received it.
type Token struct {
	clusterIDHash uint32 // hash of the cluster ID; zero until BindToCluster
	// maxObservedHLC is the highest timestamp that the session has observed.
	maxObservedHLC causal.HLC
	// evictionHorizon summarizes the versions that the session has observed but that are missing from
	// entries, because they were evicted or are purged tombstones. None of those versions has a
	// timestamp above evictionHorizon.
	evictionHorizon causal.HLC
	entries         []entry // sorted by compareEntries
	// capacity is set by SetCapacity. It applies to one call, and is not encoded.
	capacity int
}

// Clone returns a copy that shares no memory with t.
func (t *Token) Clone() *Token {
	clone := *t
	clone.entries = slices.Clone(t.entries)
	return &clone
}

// itemID identifies an item by its bucket and a hash of its key. The top 16 bits of hash are copied
// from the item's ring position, so hash also determines the item's partition.
type itemID struct{ bucket, hash uint64 }

func newItemID(key causal.ItemKey) itemID {
	const positionMask = 0xffff << 48
	position := uint64(ring.TokenOf(key.Bucket, key.Partition))
	hash := murmur3.Sum64(append(binary.BigEndian.AppendUint64(nil, position), key.Sort...))
	return itemID{key.Bucket, position&positionMask | hash&^positionMask}
}

// entry identifies one version of an item that the client session has written or read.
type entry struct {
	item             itemID
	dot              causal.Dot
	requestIDHash    uint64 // hash of the request ID; zero if the version has none
	storedOnMajority bool   // a majority of the owners hold this version or one that replaced it
}

func compareEntries(a, b entry) int {
	return cmp.Or(a.dot.Compare(b.dot),
		cmp.Compare(a.item.hash, b.item.hash), cmp.Compare(a.item.bucket, b.item.bucket))
}

func hashRequestID(id causal.RequestID) uint64 {
	if id.IsZero() {
		return 0
	}
	return murmur3.Sum64(id[:])
}

// presentOrReplacedIn reports whether state s contains e's version or a version that replaced it.
// The rules are the same as in causal.Merge.
//
// The dot alone does not suffice. A retried write can get a second dot on another coordinator, and that
// version replaces the first without having it in its causal history. Only the request ID links the two.
func (e entry) presentOrReplacedIn(p causal.Policy, s causal.State) bool {
	sameRequest := func(id causal.RequestID) bool { return e.requestIDHash != 0 && hashRequestID(id) == e.requestIDHash }
	return e.dot.HLC <= s.Floor || s.Has(e.dot) || slices.ContainsFunc(s.Versions, func(v causal.Version) bool {
		later := v.Dot.Compare(e.dot) > 0
		if p == causal.LastWriteWins {
			return later
		}
		return v.Past.Covers(e.dot) || later && sameRequest(v.RequestID) ||
			slices.ContainsFunc(v.Past.Replaced(), sameRequest)
	})
}

// BindToCluster ties a new token to a cluster. It fails if the token belongs to another cluster.
func (t *Token) BindToCluster(clusterID [16]byte) error {
	return t.bindToClusterHash(max(uint32(murmur3.Sum64(clusterID[:])), 1))
}

func (t *Token) bindToClusterHash(cluster uint32) error {
	if t.clusterIDHash != 0 && cluster != 0 && t.clusterIDHash != cluster {
		return fmt.Errorf("%w: it belongs to another cluster", ErrInvalid)
	}
	t.clusterIDHash = max(t.clusterIDHash, cluster)
	return nil
}

// MaxObservedHLC returns the highest timestamp that the session has observed. A coordinator must advance
// its clock to this timestamp.
func (t *Token) MaxObservedHLC() causal.HLC { return t.maxObservedHLC }

// ObservedState is an item's state as a coordinator read or wrote it, along with how widely that state is
// replicated.
type ObservedState struct {
	Item   causal.ItemKey
	Policy causal.Policy
	State  causal.State
	// ReadFromMajority is true if State was merged from the replicas of a majority of the owners.
	ReadFromMajority bool
	// StoredOnMajority reports that a majority of the owners hold State.
	StoredOnMajority bool
}

// CoversEvictedVersions reports whether the item state c is recent enough to include the versions that the
// session observed but the token does not list. Each such version has reached a majority of the
// owners, and its timestamp is at most t.evictionHorizon. So c is recent enough if it was read from a
// majority, or if its low watermark (State.Floor) has reached t.evictionHorizon.
func (t *Token) CoversEvictedVersions(c ObservedState) bool {
	return c.ReadFromMajority || c.State.Floor >= t.evictionHorizon
}

// IsSatisfiedBy reports whether the item state c is recent enough to return to the session. For every
// version of the item that the session has observed, c must contain that version or one that
// replaced it.
func (t *Token) IsSatisfiedBy(c ObservedState) bool {
	item := newItemID(c.Item)
	return t.CoversEvictedVersions(c) && !slices.ContainsFunc(t.entries, func(e entry) bool {
		if e.item != item || e.presentOrReplacedIn(c.Policy, c.State) {
			return false
		}
		// c has no trace of e's version. A newer version in c may still have replaced it, because a
		// frequently written item forgets the request IDs of older writes. In that case, accept c
		// if e's version reached a majority and c was read from a majority: at least one replica is
		// in both majorities.
		mayBeEvicted := slices.ContainsFunc(c.State.Versions, func(v causal.Version) bool {
			return v.Dot.HLC > e.dot.HLC && v.Past.MayHaveEvictedIDs()
		})
		return !(mayBeEvicted && e.storedOnMajority && c.ReadFromMajority)
	})
}

// RecordRead adds the result of a read to the token. asOf is the time that the read used to decide
// which versions had expired.
func (t *Token) RecordRead(c ObservedState, asOf causal.HLC) {
	// The read may reflect a delete whose tombstone was purged, which leaves no version to list.
	// Raise t.evictionHorizon to the tombstone GC threshold (PurgeLevel), so that later reads reject
	// replicas that have not seen the delete.
	t.evictionHorizon = max(t.evictionHorizon, c.State.PurgeLevel)
	for _, v := range c.State.Versions {
		if v.Expired(asOf) {
			t.maxObservedHLC = max(t.maxObservedHLC, v.ExpiresAt)
		}
	}
	t.record(c, versionsToList(c.State))
}

// versionsToList returns the versions of s, and a placeholder for each change of s that has created no version.
func versionsToList(s causal.State) []causal.Version {
	versions := slices.Clip(s.Versions)
	for _, pin := range s.Takeovers() {
		versions = append(versions, causal.Version{Dot: pin})
	}
	return versions
}

// NumEntriesAboveWatermark counts the entries that a read of s adds above its low watermark. Some owners may not have received
// their versions yet.
func NumEntriesAboveWatermark(s causal.State) (n int) {
	for _, v := range versionsToList(s) {
		if v.Dot.HLC > s.Floor {
			n++
		}
	}
	return n
}

// RecordWrite adds the newly written version v to the token. c is the coordinator's state after the
// write. Listing v alone is enough: replicas exchange whole states, so a replica that has v has
// also received the other versions in c.
func (t *Token) RecordWrite(c ObservedState, v causal.Version) { t.record(c, []causal.Version{v}) }

// record adds an entry for each of the given versions. It removes the item's other entries if state
// c contains or has replaced their versions, because the new entries make them redundant.
func (t *Token) record(c ObservedState, versions []causal.Version) {
	item := newItemID(c.Item)
	t.entries = slices.DeleteFunc(slices.Clone(t.entries), func(e entry) bool {
		return e.item == item && e.presentOrReplacedIn(c.Policy, c.State) && !causal.State{Versions: versions}.Has(e.dot)
	})
	for _, v := range versions {
		t.maxObservedHLC = max(t.maxObservedHLC, v.Dot.HLC)
		t.entries = append(t.entries, entry{
			item: item, dot: v.Dot, requestIDHash: hashRequestID(v.RequestID),
			storedOnMajority: c.StoredOnMajority || v.Dot.HLC <= c.State.Floor,
		})
	}
	t.normalize()
}

// normalize sorts and deduplicates t.entries in place, so no other Token may share the slice. It
// then evicts the oldest entries until the token fits SoftMaxEntries, and raises t.evictionHorizon
// to the highest evicted timestamp. An entry can be evicted only if a majority of the owners hold
// its version.
func (t *Token) normalize() {
	slices.SortFunc(t.entries, compareEntries)
	unique := t.entries[:0]
	for _, e := range t.entries {
		if last := len(unique) - 1; last >= 0 && compareEntries(unique[last], e) == 0 {
			unique[last].storedOnMajority = unique[last].storedOnMajority || e.storedOnMajority
		} else {
			unique = append(unique, e)
		}
	}
	t.entries = unique
	t.evictTo(SoftMaxEntries)
}

// evictTo evicts the oldest evictable entries in place, until at most n entries remain.
func (t *Token) evictTo(n int) {
	all := t.entries
	excess := len(all) - n
	t.entries = all[:0]
	for _, e := range all {
		if e.storedOnMajority && (excess > 0 || e.dot.HLC <= t.evictionHorizon) {
			t.evictionHorizon, excess = max(t.evictionHorizon, e.dot.HLC), excess-1
		} else {
			t.entries = append(t.entries, e)
		}
	}
}

// HasCapacityFor reports whether the token has space for n versions of the item that have not yet reached
// a majority of the owners. Entries for such versions cannot be evicted, so at most Capacity
// of them fit.
func (t *Token) HasCapacityFor(key causal.ItemKey, n int) bool {
	item, pinned := newItemID(key), 0
	for _, e := range t.entries {
		if !e.storedOnMajority && e.item != item {
			pinned++
		}
	}
	return n == 0 || pinned+n <= t.Capacity()
}

// Watermarks provides the low watermarks of one node.
type Watermarks interface {
	// LowWatermark returns the bucket's low watermark for the partition that contains the given
	// ring position, or zero if the node has none.
	LowWatermark(bucket uint64, position ring.Token) causal.HLC
}

// ApplyWatermarks frees space in a full token. A version at or below the low watermark has reached
// all owners, so ApplyWatermarks marks its entry as evictable.
func (t *Token) ApplyWatermarks(w Watermarks) {
	if len(t.entries) < t.Capacity() {
		return
	}
	t.entries = slices.Clone(t.entries)
	for i, e := range t.entries {
		t.entries[i].storedOnMajority = e.storedOnMajority ||
			e.dot.HLC <= w.LowWatermark(e.item.bucket, ring.Token(e.item.hash))
	}
	t.normalize()
}

// MergeReply updates t after a call. sent is the token in the request, and received is the token in
// the reply. Parallel calls may have changed t in the meantime, so MergeReply applies only the
// difference between sent and received. If sent is zero, MergeReply merges all of received into t.
func (t *Token) MergeReply(sent, received Token) error {
	if err := t.bindToClusterHash(received.clusterIDHash); err != nil {
		return err
	}
	t.maxObservedHLC, t.evictionHorizon =
		max(t.maxObservedHLC, received.maxObservedHLC), max(t.evictionHorizon, received.evictionHorizon)
	t.entries = slices.DeleteFunc(slices.Clone(t.entries), func(e entry) bool {
		return sent.has(e) && !received.has(e)
	})
	for _, e := range received.entries {
		if !sent.has(e) {
			t.entries = append(t.entries, e)
		}
	}
	t.normalize()
	return nil
}

func (t *Token) has(e entry) bool {
	i, found := slices.BinarySearchFunc(t.entries, e, compareEntries)
	return found && t.entries[i] == e
}
