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

// Capacity is the number of versions at which a token starts to evict. A token of this size fits in
// a cookie. Joining the tokens of parallel calls can exceed it.
const Capacity = 64

// ErrInvalid indicates a token that is corrupt or belongs to another cluster.
var ErrInvalid = errors.New("invalid session token")

// Token is the state of a session. The zero value is a new session. Methods never modify the
// entries in place, so a copy of a Token is independent.
//
// Invariant: each version that the session has observed is listed, is implied by a listed version,
// or is at or below the horizon and has reached a majority of its owners.
type Token struct {
	cluster uint32 // hash of the cluster ID; zero until Bind
	latest  causal.HLC
	horizon causal.HLC
	entries []entry // sorted by compareEntries
}

// itemID identifies an item. The top 16 bits of hash are those of its ring token, which determine
// its partition.
type itemID struct{ bucket, hash uint64 }

func newItemID(key causal.ItemKey) itemID {
	const positionMask = 0xffff << 48
	position := uint64(ring.TokenOf(key.Bucket, key.Partition))
	hash := murmur3.Sum64(append(binary.BigEndian.AppendUint64(nil, position), key.Sort...))
	return itemID{key.Bucket, position&positionMask | hash&^positionMask}
}

// entry is a version that the session has observed.
type entry struct {
	item       itemID
	dot        causal.Dot
	request    uint64 // hash of the request ID; zero if the version has none
	onMajority bool   // a majority of the owners hold the version or a successor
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

// reflectedIn reports whether s contains the version or a successor. It mirrors causal.Merge.
func (e entry) reflectedIn(p causal.Policy, s causal.State) bool {
	sameRequest := func(id causal.RequestID) bool { return e.request != 0 && hashRequestID(id) == e.request }
	return e.dot.HLC <= s.Floor || s.Has(e.dot) || slices.ContainsFunc(s.Versions, func(v causal.Version) bool {
		later := v.Dot.Compare(e.dot) > 0
		if p == causal.LastWriteWins {
			return later
		}
		return v.Past.Covers(e.dot) || later && sameRequest(v.RequestID) ||
			slices.ContainsFunc(v.Past.Replaced(), sameRequest)
	})
}

// Bind ties a new token to a cluster. It fails if the token belongs to another cluster.
func (t *Token) Bind(clusterID [16]byte) error {
	return t.bind(max(uint32(murmur3.Sum64(clusterID[:])), 1))
}

func (t *Token) bind(cluster uint32) error {
	if t.cluster != 0 && cluster != 0 && t.cluster != cluster {
		return fmt.Errorf("%w: it belongs to another cluster", ErrInvalid)
	}
	t.cluster = max(t.cluster, cluster)
	return nil
}

// Latest returns the highest timestamp that the session has observed. A coordinator must advance
// its clock to it.
func (t *Token) Latest() causal.HLC { return t.latest }

// Copy is a state of an item, with the facts that a coordinator knows about it.
type Copy struct {
	Item   causal.ItemKey
	Policy causal.Policy
	State  causal.State
	// FromMajority reports that State includes the replicas of a majority of the owners.
	FromMajority bool
	// OnMajority reports that a majority of the owners hold State.
	OnMajority bool
}

// CoversHorizon reports whether c reflects the versions that the token does not list.
func (t *Token) CoversHorizon(c Copy) bool { return c.FromMajority || c.State.Floor >= t.horizon }

// Accepts reports whether c reflects every version of its item that the session has observed.
func (t *Token) Accepts(c Copy) bool {
	item := newItemID(c.Item)
	return t.CoversHorizon(c) && !slices.ContainsFunc(t.entries, func(e entry) bool {
		if e.item != item || e.reflectedIn(c.Policy, c.State) {
			return false
		}
		// A hot item may have evicted the request ID that proves the version's replacement.
		// Intersecting majorities prove it too.
		mayBeEvicted := slices.ContainsFunc(c.State.Versions, func(v causal.Version) bool {
			return v.Dot.HLC > e.dot.HLC && v.Past.MayHaveEvictedIDs()
		})
		return !(mayBeEvicted && e.onMajority && c.FromMajority)
	})
}

// RecordRead adds the result of a read, whose expiration was evaluated at asOf.
func (t *Token) RecordRead(c Copy, asOf causal.HLC) {
	// Purged tombstones cannot be listed, so the horizon must exclude the replicas that lack them.
	t.horizon = max(t.horizon, c.State.PurgeLevel)
	for _, v := range c.State.Versions {
		if v.Expired(asOf) {
			t.latest = max(t.latest, v.ExpiresAt)
		}
	}
	t.record(c, c.State.Versions)
}

// RecordWrite adds a new version v. c is its coordinator's state after the write. Replicas exchange
// whole states, so v implies the other versions of c.
func (t *Token) RecordWrite(c Copy, v causal.Version) { t.record(c, []causal.Version{v}) }

// record lists versions in place of the entries that c reflects.
func (t *Token) record(c Copy, versions []causal.Version) {
	item := newItemID(c.Item)
	t.entries = slices.DeleteFunc(slices.Clone(t.entries), func(e entry) bool {
		return e.item == item && e.reflectedIn(c.Policy, c.State) && !causal.State{Versions: versions}.Has(e.dot)
	})
	for _, v := range versions {
		t.latest = max(t.latest, v.Dot.HLC)
		t.entries = append(t.entries, entry{
			item: item, dot: v.Dot, request: hashRequestID(v.RequestID),
			onMajority: c.OnMajority || v.Dot.HLC <= c.State.Floor,
		})
	}
	t.normalize()
}

// normalize sorts and deduplicates the entries, which must not be shared. It then evicts the oldest
// ones that a majority holds, until the token fits its capacity.
func (t *Token) normalize() {
	slices.SortFunc(t.entries, compareEntries)
	unique := t.entries[:0]
	for _, e := range t.entries {
		if last := len(unique) - 1; last >= 0 && compareEntries(unique[last], e) == 0 {
			unique[last].onMajority = unique[last].onMajority || e.onMajority
		} else {
			unique = append(unique, e)
		}
	}
	excess := len(unique) - Capacity
	t.entries = unique[:0]
	for _, e := range unique {
		if e.onMajority && (excess > 0 || e.dot.HLC <= t.horizon) {
			t.horizon, excess = max(t.horizon, e.dot.HLC), excess-1
		} else {
			t.entries = append(t.entries, e)
		}
	}
}

// CanList reports whether the token has capacity for n versions of an item that are not known to be
// on a majority, and so cannot be evicted.
func (t *Token) CanList(key causal.ItemKey, n int) bool {
	item, pinned := newItemID(key), 0
	for _, e := range t.entries {
		if !e.onMajority && e.item != item {
			pinned++
		}
	}
	return n == 0 || pinned+n <= Capacity
}

// Watermarks provides the low watermarks of one node.
type Watermarks interface {
	// LowWatermark returns zero if the node has no watermark for the position.
	LowWatermark(bucket uint64, position ring.Token) causal.HLC
}

// ApplyWatermarks makes the entries of a full token evictable if all owners have their versions.
func (t *Token) ApplyWatermarks(w Watermarks) {
	if len(t.entries) < Capacity {
		return
	}
	t.entries = slices.Clone(t.entries)
	for i, e := range t.entries {
		t.entries[i].onMajority = e.onMajority || e.dot.HLC <= w.LowWatermark(e.item.bucket, ring.Token(e.item.hash))
	}
	t.normalize()
}

// Advance applies the changes that one call made to its token, from sent to received. Parallel
// calls may have advanced t since it equaled sent. If sent is zero, Advance joins two sessions.
func (t *Token) Advance(sent, received Token) error {
	if err := t.bind(received.cluster); err != nil {
		return err
	}
	t.latest, t.horizon = max(t.latest, received.latest), max(t.horizon, received.horizon)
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
