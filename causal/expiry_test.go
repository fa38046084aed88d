package causal

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

func TestTTLBounds(t *testing.T) {
	for ms, want := range map[int64]bool{
		math.MinInt64: false, -1: false, 0: false, 1: true, 600_000: true,
		3_153_600_000_000: true, 3_153_600_000_001: false, math.MaxInt64: false,
	} {
		if IsValidTTL(ms) != want {
			t.Errorf("%d ms: %t", ms, !want)
		}
	}
}

func TestExpiryIsCountedFromTheDot(t *testing.T) {
	for _, c := range []struct {
		createdAt HLC
		ttl       time.Duration
		want      HLC
	}{
		{NewHLC(1000, 7), 0, 0},
		{NewHLC(1000, 7), time.Millisecond, NewHLC(1001, 0)},
		{NewHLC(1000, 7), time.Minute, NewHLC(61_000, 0)},
		{NewHLC(1000, 0), time.Nanosecond, NewHLC(1001, 0)},
		{NewHLC(1000, 0), time.Millisecond + 1, NewHLC(1002, 0)},
		{NewHLC(maxHLCMillis-5, 3), 5 * time.Millisecond, NewHLC(maxHLCMillis, 0)},
		{NewHLC(maxHLCMillis-5, 3), 6 * time.Millisecond, MaxHLC},
		{NewHLC(maxHLCMillis, 3), math.MaxInt64, MaxHLC},
	} {
		for _, p := range []Policy{Siblings, LastWriteWins} {
			_, v := Mint(p, State{}, 1, c.createdAt, Write{RequestID: testRequestID(1), Value: []byte("v"), TTL: c.ttl})
			if v.ExpiresAt != c.want {
				t.Errorf("%v, %v for %v: expires at %v, want %v", p, c.createdAt, c.ttl, v.ExpiresAt, c.want)
			}
		}
	}
	if _, v := Mint(Siblings, State{}, 1, NewHLC(1000, 0), Write{Tombstone: true, TTL: time.Minute}); v.ExpiresAt != 0 {
		t.Errorf("a tombstone expires at %v", v.ExpiresAt)
	}
}

func TestExpiredBoundary(t *testing.T) {
	at := NewHLC(5000, 0)
	v := Version{Dot: Dot{1, NewHLC(1000, 0)}, ExpiresAt: at}
	if v.Expired(0) || v.Expired(at-1) || !v.Expired(at) || !v.Expired(MaxHLC) {
		t.Error("Expired must be false before ExpiresAt and true from then on")
	}
	forever := Version{Dot: Dot{2, NewHLC(1000, 0)}}
	if forever.Expired(MaxHLC) {
		t.Error("a version without a TTL has expired")
	}
	// Writes never create a tombstone with an expiration time. If one exists, it must count as
	// deleted, not as expired.
	tomb := Version{Dot: Dot{3, NewHLC(1000, 0)}, Tombstone: true, ExpiresAt: at}
	if tomb.Expired(at) || stateOf(tomb).LiveAt(0) {
		t.Error("a tombstone counts as expired or live")
	}
	for _, c := range []struct {
		s             State
		before, after bool
	}{
		{State{}, false, false},
		{stateOf(v), true, false},
		{stateOf(v, forever), true, true},
		{stateOf(v, tomb), true, false},
	} {
		if c.s.LiveAt(at-1) != c.before || c.s.LiveAt(at) != c.after {
			t.Errorf("%s: before %t, after %t", describeState(c.s), c.s.LiveAt(at-1), c.s.LiveAt(at))
		}
	}
}

// Expiration is applied at read time. Digests and contexts still include expired versions.
func TestExpiredVersionIsRetained(t *testing.T) {
	const now = HLC(100 << logicalCounterBits)
	expired := makeVersion(1, 10, 1, Past{})
	expired.ExpiresAt = 20
	live := makeVersion(2, 30, 2, Past{})
	both := mergeAll(Siblings, stateOf(expired), stateOf(live))
	requireVersions(t, both, 1, 2)
	if !both.Versions[0].Expired(now) || both.Digest() == stateOf(live).Digest() {
		t.Error("the digest leaves the expired version out")
	}
	if c := both.Context(); !c.Covers(expired.Dot) || !c.HasRequestID(expired.RequestID) {
		t.Error("the context does not cover the expired version")
	}
	next, _ := Mint(Siblings, both, 3, now, Write{
		Context: both.Context(), RequestID: testRequestID(3), Value: []byte("new"),
	})
	requireVersions(t, next, 3)
	// A retry of the expired write is still recognized as a duplicate.
	if v, known := both.FindRequest(testRequestID(1)); !known || v.ExpiresAt != 20 {
		t.Errorf("the expired write is known: %t (%+v)", known, v)
	}
	if got := both.OverwriteContext(testRequestID(4)); !got.Covers(expired.Dot) {
		t.Error("a delete without context does not cover the expired version")
	}
	// Under last-write-wins, an older version stays replaced after its successor expires.
	older := makeVersion(3, 5, 5, Past{})
	last := mergeAll(LastWriteWins, stateOf(older), stateOf(expired))
	requireVersions(t, last, 1)
	if last.LiveAt(now) {
		t.Error("an older value shows where the last one has expired")
	}
}

// A blind write replaces versions that have expired by its timestamp. Only live versions become its
// siblings.
func TestWritesReplaceExpiredVersions(t *testing.T) {
	var s State
	for i := range 20 {
		s, _ = Mint(Siblings, s, 1, NewHLC(int64(100+10*i), 0), Write{
			RequestID: testRequestID(i + 1), TTL: 25 * time.Millisecond, Value: []byte("v"),
		})
		if want := min(i+1, 3); len(s.Versions) != want {
			t.Errorf("after %d writes: %s, want %d versions", i+1, describeState(s), want)
		}
	}
	if _, known := s.FindRequest(testRequestID(1)); !known {
		t.Error("a retry of the first write would count as new")
	}
}

// If a retry creates a version with a TTL on both sides of a network partition, the later
// expiration time wins in either merge order.
func TestRetryAcrossPartitionExpiresLater(t *testing.T) {
	w := Write{RequestID: testRequestID(1), TTL: time.Minute, Value: []byte("v")}
	here, _ := Mint(Siblings, State{}, 1, NewHLC(1000, 0), w)
	there, later := Mint(Siblings, State{}, 2, NewHLC(9000, 0), w)
	for _, merged := range []State{Merge(Siblings, here, there), Merge(Siblings, there, here)} {
		if len(merged.Versions) != 1 || merged.Versions[0].ExpiresAt != later.ExpiresAt ||
			later.ExpiresAt != NewHLC(69_000, 0) {
			t.Errorf("%s expires at %v, want %v", describeState(merged), merged.Versions[0].ExpiresAt, later.ExpiresAt)
		}
	}
}

// The next write replaces all expired versions and keeps all live ones, regardless of the order in
// which one actor's versions expire.
func TestOnlyExpiredVersionsAreReplaced(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		var s State
		expires := map[RequestID]HLC{}
		now := HLC(0)
		for n := range 12 {
			now = NewHLC(now.Millis()+1+int64(r.IntN(20)), 0)
			w := Write{RequestID: testRequestID(n + 1), Value: []byte("v")}
			if r.IntN(3) > 0 {
				w.TTL = time.Duration(1+r.IntN(60)) * time.Millisecond
			}
			var v Version
			s, v = Mint(Siblings, s, Actor(1+r.IntN(2)), now, w)
			expires[v.RequestID] = v.ExpiresAt
			want := 0
			for id, at := range expires {
				live := at == 0 || at > now
				if there, known := s.FindRequest(id); !known || live != (there != nil) {
					t.Fatalf("write %d: live: %t, present: %t, known: %t, in %s",
						requestNumber(id), live, there != nil, known, describeState(s))
				}
				if live {
					want++
				}
			}
			if len(s.Versions) != want {
				t.Fatalf("%s, want %d versions", describeState(s), want)
			}
		}
	}
}

// Three replicas write independently and merge occasionally. Their merged state must contain every
// unexpired version.
func TestNoReplicaReplacesLiveVersions(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 2000 {
		var replicas [3]State
		expires := map[RequestID]HLC{}
		now := HLC(0)
		for n := range 15 {
			now = NewHLC(now.Millis()+1+int64(r.IntN(20)), 0)
			at := r.IntN(len(replicas))
			w := Write{RequestID: testRequestID(n + 1), Value: []byte("v")}
			if r.IntN(3) > 0 {
				w.TTL = time.Duration(1+r.IntN(60)) * time.Millisecond
			}
			var v Version
			replicas[at], v = Mint(Siblings, replicas[at], Actor(1+at), now, w)
			expires[v.RequestID] = v.ExpiresAt
			if to := r.IntN(len(replicas)); r.IntN(2) == 0 {
				replicas[to] = Merge(Siblings, replicas[to], replicas[at])
			}
			all := mergeAll(Siblings, replicas[:]...)
			for id, end := range expires {
				if there, _ := all.FindRequest(id); there == nil && (end == 0 || end > now) {
					t.Fatalf("unexpired write %d is missing: %s", requestNumber(id), describeState(all))
				}
			}
		}
	}
}
