package sessiontoken

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

func version(actor causal.Actor, h causal.HLC, id byte) causal.Version {
	return causal.Version{Dot: causal.Dot{Actor: actor, HLC: h}, RequestID: causal.RequestID{15: id}}
}

func observedStateOf(item int, versions ...causal.Version) ObservedState {
	return ObservedState{
		Item:  causal.ItemKey{Bucket: 1, Partition: []byte("k"), Sort: fmt.Append(nil, item)},
		State: causal.State{Versions: versions},
	}
}

// tokenWithReads returns a token that has read item i at timestamp i, for i from first to last.
func tokenWithReads(first, last int, onMajority bool) *Token {
	token := &Token{clusterIDHash: 1}
	for i := first; i <= last; i++ {
		c := observedStateOf(i, version(1, causal.HLC(i), 1))
		c.StoredOnMajority = onMajority
		token.RecordRead(c, 0)
	}
	return token
}

// TestAcceptsMatchesMerge uses causal.Merge as an oracle: a token must accept a state if and only
// if merging the session's last read into that state leaves it unchanged. Some writes reuse a
// request ID, as retries do.
func TestAcceptsMatchesMerge(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for run := range 400 {
		policy := []causal.Policy{causal.Siblings, causal.LastWriteWins}[run%2]
		var replicas [3]causal.State
		var token Token
		var seen causal.State
		var w causal.Write
		for h := causal.HLC(1); h < 40; h++ {
			i := rng.IntN(3)
			switch _, known := replicas[i].FindRequest(w.RequestID); {
			case rng.IntN(2) == 0:
				replicas[i] = causal.Merge(policy, replicas[i], replicas[rng.IntN(3)])
			case known || w.RequestID.IsZero() || rng.IntN(2) == 0:
				w = causal.Write{RequestID: causal.RequestID{15: byte(h)}, Context: replicas[rng.IntN(3)].Context()}
				fallthrough
			default:
				replicas[i], _ = causal.Mint(policy, replicas[i], causal.Actor(i+1), h, w)
			}
			c := ObservedState{Policy: policy, State: replicas[rng.IntN(3)]}
			want := causal.Merge(policy, c.State, seen).Digest() == c.State.Digest()
			if got := token.IsSatisfiedBy(c); got != want {
				t.Fatalf("run %d: Accepts(%+v) = %t after reading %+v", run, c.State, got, seen)
			}
			if want {
				token.RecordRead(c, 0)
				seen = c.State
			}
		}
	}
}

// An heir that takes over the version that an optimistic set has missed keeps its dot.
func TestTakeoverIsNotUndone(t *testing.T) {
	const ms = 1_700_000_000_000
	at := func(d int64) causal.HLC { return causal.NewHLC(ms+d, 0) }
	write := func(d int64, context causal.Past) causal.Write {
		id, err := causal.NewRequestID(ms+d, rand.NewChaCha8([32]byte{}))
		if err != nil {
			t.Fatal(err)
		}
		return causal.Write{RequestID: id, Context: context}
	}
	old, _ := causal.Mint(causal.Siblings, causal.State{}, 1001, at(0), write(0, causal.Past{}))
	w := write(5000, causal.Past{})
	w.Basis = causal.StoredState
	set, stored := causal.Mint(causal.Siblings, causal.State{}, 1002, at(5000), w)
	heir, _ := causal.Mint(causal.Siblings, set, 1002, at(5001), write(5001, set.Context()))
	before := causal.Merge(causal.Siblings, old, heir)
	completion := causal.Completion{Read: before.Context(), IsProven: true, Stored: stored.Dot, StoredAt: at(5002)}
	missed, err := completion.Missed(before, w.RequestID, 500*time.Millisecond)
	after, _ := completion.Complete(before, missed, 1002, at(5003), w)
	if err != nil || len(before.Versions) != 2 || len(after.Versions) != 1 {
		t.Fatalf("the completion has turned %v into %v: %v", before, after, err)
	}

	var token Token
	token.RecordRead(ObservedState{State: after}, 0)
	if n := NumEntriesAboveWatermark(after); n != len(token.entries) {
		t.Errorf("the read has added %d entries, not %d", len(token.entries), n)
	}
	// This write replaces the heir on a replica that has missed the completion.
	unaware, _ := causal.Mint(causal.Siblings, before, 1003, at(5004), write(5004, heir.Context()))
	aware, _ := causal.Mint(causal.Siblings, after, 1002, at(5004), write(5004, heir.Context()))
	for name, s := range map[string]causal.State{"before": before, "after": after, "unaware": unaware, "aware": aware} {
		if got, want := token.IsSatisfiedBy(ObservedState{State: s}), !s.Has(old.Versions[0].Dot); got != want {
			t.Errorf("the token accepts the state %q: %t, want %t", name, got, want)
		}
		if !token.IsSatisfiedBy(ObservedState{State: causal.Merge(causal.Siblings, s, after)}) {
			t.Errorf("the token rejects the repaired state %q", name)
		}
	}
}

func TestAcceptsAfterTombstoneGC(t *testing.T) {
	token, purged, stale := tokenWithReads(5, 5, false), observedStateOf(5), observedStateOf(5, version(1, 5, 1))
	purged.State.Floor, purged.State.PurgeLevel = 20, 10
	if !token.IsSatisfiedBy(purged) {
		t.Fatal("the token rejects a replica whose low watermark has passed its entry")
	}
	token.RecordRead(purged, 0)
	if stale.State.Floor = 9; token.IsSatisfiedBy(stale) {
		t.Error("the token accepts a replica that may lack the purged delete")
	}
}

func TestAcceptsWithEvictedRequestID(t *testing.T) {
	for _, onMajority := range []bool{false, true} {
		for _, fromMajority := range []bool{false, true} {
			token := tokenWithReads(5, 5, onMajority)
			later, earlier := observedStateOf(5, version(2, 9, 2)), observedStateOf(5, version(2, 4, 2))
			later.ReadFromMajority, earlier.ReadFromMajority = fromMajority, fromMajority
			if token.IsSatisfiedBy(later) {
				t.Error("the token accepts a concurrent version that has evicted nothing")
			}
			ids := make([]causal.RequestID, 100)
			for i := range ids {
				ids[i] = causal.RequestID{15: 0xff}.WithMillis(int64(i))
			}
			later.State.Versions[0].Past = causal.NewPast(nil, ids)
			earlier.State.Versions[0].Past = causal.NewPast(nil, ids)
			if token.IsSatisfiedBy(later) != (onMajority && fromMajority) || token.IsSatisfiedBy(earlier) {
				t.Errorf("wrong result for onMajority %t and FromMajority %t", onMajority, fromMajority)
			}
		}
	}
}

func TestReadOfExpiredItemAdvancesTokenHLC(t *testing.T) {
	v := version(1, 5, 1)
	v.ExpiresAt = 50
	for asOf, want := range map[causal.HLC]causal.HLC{49: 5, 60: 50} {
		var token Token
		if token.RecordRead(observedStateOf(1, v), asOf); token.MaxObservedHLC() != want {
			t.Errorf("Latest() = %d after a read at %d, want %d", token.MaxObservedHLC(), asOf, want)
		}
	}
}

type fixedWatermark causal.HLC

func (w fixedWatermark) LowWatermark(bucket uint64, position ring.Token) causal.HLC {
	if position>>48 != ring.TokenOf(bucket, []byte("k"))>>48 {
		return 0
	}
	return causal.HLC(w)
}

func TestTokenCapacity(t *testing.T) {
	token := tokenWithReads(1, 100, true)
	if n := len(token.String()); token.evictionHorizon != 100-SoftMaxEntries || n != 3533 {
		t.Errorf("a full token has horizon %d and %d bytes", token.evictionHorizon, n)
	}
	if token.IsSatisfiedBy(observedStateOf(1)) {
		t.Error("the token accepts a replica that lacks an evicted version")
	}
	token, other := tokenWithReads(1, SoftMaxEntries, false), observedStateOf(0).Item
	if token.HasCapacityFor(other, 1) || !token.HasCapacityFor(observedStateOf(1).Item, 1) {
		t.Error("a token without evictable entries must have capacity only for its own items")
	}
	if token.ApplyWatermarks(fixedWatermark(3)); !token.HasCapacityFor(other, 3) || token.HasCapacityFor(other, 4) {
		t.Error("the watermark must make exactly three entries evictable")
	}
}

func TestTokensOfParallelCallsMerge(t *testing.T) {
	sent := *tokenWithReads(1, 2, false)
	current, want := sent, sent
	for item := 1; item <= 3; item++ {
		received, c := sent, observedStateOf(item, version(1, 9, 2))
		c.Policy = causal.LastWriteWins
		received.RecordRead(c, 0)
		want.RecordRead(c, 0)
		if err := current.MergeReply(sent, received); err != nil || current.String() != want.String() {
			t.Fatalf("got %+v, %v; want %+v", current, err, want)
		}
	}
	joined, err := Parse(tokenWithReads(1, 50, false).String() + tokenWithReads(40, 90, false).String())
	if err != nil || len(joined.entries) != 90 || joined.MaxObservedHLC() != 90 {
		t.Errorf("joined token: %+v, %v", joined, err)
	}
}

func TestParseRejectsInvalidTokens(t *testing.T) {
	text := tokenWithReads(1, 2, false).String()
	bad := []string{".", text + (&Token{clusterIDHash: 2}).String(), strings.Repeat(text, maxTextSize/len(text)+1)}
	for i := 1; i < len(text); i++ {
		bad = append(bad, text[:i], text[:i]+string(text[i]^1)+text[i+1:])
	}
	for _, text := range bad {
		if _, err := Parse(text); !errors.Is(err, ErrInvalid) {
			t.Errorf("Parse(%.200q) = %v", text, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	b, _ := textEncoding.DecodeString(strings.TrimSuffix(tokenWithReads(1, 2, true).String(), terminator))
	f.Add(b[:len(b)-checksumSize])
	f.Fuzz(func(t *testing.T, b []byte) {
		b = binary.BigEndian.AppendUint32(b[:len(b):len(b)], crc32.ChecksumIEEE(b))
		token, err := Parse(textEncoding.EncodeToString(b) + terminator)
		if err != nil {
			return
		}
		if again, err := Parse(token.String()); err != nil || again.String() != token.String() {
			t.Errorf("%+v was decoded as %+v, %v", token, again, err)
		}
	})
}

func TestShrinkKeepsGuarantees(t *testing.T) {
	const pinned = 10
	pinnedText := tokenWithReads(1, pinned, false).String()
	full, err := Parse(pinnedText + tokenWithReads(pinned+1, SoftMaxEntries, true).String())
	if err != nil {
		t.Fatal(err)
	}
	for size := -100; size < 4000; size += 7 {
		token := full
		token.Shrink(size)
		if n := len(token.String()); n > max(size, len(pinnedText)) {
			t.Fatalf("Shrink(%d) left %d bytes", size, n)
		}
		for item := 1; item <= SoftMaxEntries; item++ {
			stale := observedStateOf(item)
			stale.ReadFromMajority = item <= pinned
			if token.IsSatisfiedBy(stale) {
				t.Fatalf("after Shrink(%d), the token accepts a stale state of item %d", size, item)
			}
		}
	}
}
