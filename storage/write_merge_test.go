package storage

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

func TestMergeBatch(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	var merges []MergeRequest
	for i := range 100 {
		merges = append(merges, MergeRequest{Key: testKey(fmt.Sprint(i%40), ""), State: s.remoteState(t, fmt.Sprint(i)),
			Sync: i%3 == 0})
	}
	merges = append(merges, MergeRequest{State: s.remoteState(t, "no key")})
	errs := s.Merge(context.Background(), merges)
	for i, err := range errs[:100] {
		if err != nil {
			t.Errorf("merge %d: %v", i, err)
		}
	}
	var keyErr *KeySizeError
	if !errors.As(errs[100], &keyErr) {
		t.Errorf("got %v", errs[100])
	}
	// If a key occurs several times in a batch, all of its states are merged.
	wantValues(t, s.get(t, testKey("7", "")), "7,47,87")
	if errs := s.Merge(context.Background(), nil); len(errs) != 0 {
		t.Errorf("got %v", errs)
	}
}

func TestMergeIsIdempotent(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k, state := testKey("a", ""), s.remoteState(t, "x")
	s.merge(t, MergeRequest{Key: k, State: state, Sync: true})
	written := dbOf(s.engine).Metrics().WAL.BytesIn
	s.merge(t, MergeRequest{Key: k, State: state, Sync: true})
	if more := dbOf(s.engine).Metrics().WAL.BytesIn - written; more != 0 {
		t.Errorf("%d bytes written for nothing new", more)
	}
	wantValues(t, s.get(t, k), "x")
	s.merge(t, MergeRequest{Key: testKey("b", "")})
	if items, _, err := s.Range(context.Background(), RangeRequest{Bucket: 7}); err != nil || len(items) != 1 {
		t.Errorf("an empty state made a record: %v, %v", items, err)
	}
}

// A merge is rejected if its result would have too many versions to be decoded.
func TestMergeTooManyVersions(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	fill := func(first int) causal.State {
		var state causal.State
		for i := range causal.MaxVersions {
			dot := causal.Dot{Actor: causal.Actor(first + i), HLC: causal.HLC(first + i)}
			state.Versions = append(state.Versions, causal.Version{Dot: dot, Tombstone: true})
		}
		return state
	}
	s.merge(t, MergeRequest{Key: k, State: fill(1), Sync: true})
	var limit *ItemLimitError
	err := s.Merge(context.Background(), []MergeRequest{{Key: k, State: fill(2)}})[0]
	if !errors.As(err, &limit) {
		t.Fatalf("got %v", err)
	}
	if n := len(s.get(t, k).Versions); n != causal.MaxVersions {
		t.Fatalf("%d versions", n)
	}
}

// TestGetDigestMatchesGet checks that StartGetDigest returns the digest of StartGet's state, and the same
// commit.
func TestGetDigestMatchesGet(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.put(t, testKey("there", ""), s.newWrite("x"))
	for _, k := range []Key{testKey("there", ""), testKey("missing", "")} {
		state, _, want, err := s.StartGet(k, 0, register.Standing{})
		if err != nil {
			t.Fatal(err)
		}
		digest, _, commit, err := s.StartGetDigest(k, register.Standing{})
		if err != nil || digest != state.Digest() || commit != want {
			t.Errorf("%s: digest %x of %v, commit %v of %v, error %v", k.Partition, digest, state, commit, want, err)
		}
	}
	if _, _, _, err := s.StartGetDigest(Key{}, register.Standing{}); err == nil {
		t.Error("StartGetDigest accepted an empty key")
	}
}

// TestCommitOnDone checks that each OnDone callback runs once, whether it is registered before or after the
// commit completes.
func TestCommitOnDone(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	for range 100 {
		_, c, err := s.Put(context.Background(), PutRequest{Key: testKey("k", ""), Write: s.newWrite("x"), Sync: true})
		if err != nil {
			t.Fatal(err)
		}
		results := make(chan error, 3)
		for range 2 {
			c.OnDone(func(err error) { results <- err })
		}
		for range 2 {
			if err := <-results; err != nil {
				t.Fatal(err)
			}
		}
		c.OnDone(func(err error) { results <- err })
		if len(results) != 1 {
			t.Fatalf("%d callbacks ran immediately on a completed commit, want 1", len(results))
		}
	}
	called := false
	Commit{}.OnDone(func(err error) { called = err == nil })
	if !called {
		t.Error("the zero Commit did not report success immediately")
	}
}

// A corrupt record yields an error that identifies its key, never an empty item. The rest of the
// batch is unaffected.
func TestCorruptRecord(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	bad, good := testKey("bad", ""), testKey("good", "")
	s.put(t, bad, s.newWrite("x"))
	s.put(t, good, s.newWrite("y"))
	s.setRaw(t, AppendKey(nil, bad), []byte{recordFormat, 1, 2, 3, 4, 5})
	check := func(what string, err error) {
		t.Helper()
		var corrupt *CorruptRecordError
		if !errors.As(err, &corrupt) || string(corrupt.Key) != string(AppendKey(nil, bad)) {
			t.Errorf("%s: %v", what, err)
		}
	}
	ctx := context.Background()
	_, err := s.Get(ctx, bad)
	check("get", err)
	_, _, _, err = s.StartGetDigest(bad, register.Standing{})
	check("digest", err)
	_, _, err = s.Put(ctx, PutRequest{Key: bad, Write: s.newWrite("z")})
	check("put", err)
	errs := s.Merge(ctx, []MergeRequest{{Key: bad, State: s.remoteState(t, "f")},
		{Key: good, State: s.remoteState(t, "f"), Sync: true}})
	check("merge", errs[0])
	if errs[1] != nil {
		t.Error(errs[1])
	}
	wantValues(t, s.get(t, good), "y,f")
	_, _, err = s.Range(ctx, RangeRequest{Bucket: 7})
	check("range", err)
	check("add hint", s.HintStore().Add(ctx, bad, testNodeID(1), 1))
	_, _, err = s.HintStore().ItemState(ctx, Hint{Key: bad})
	check("hint", err)
	_, err = s.AckHint(ctx, Hint{Key: bad}, causal.Digest{}, false)
	check("ack hint", err)
	if s.Err() != nil {
		t.Error("one corrupt record failed the store")
	}
}

func TestMergeReportsOnlyVersion(t *testing.T) {
	s, quarantined, _ := openWithQuarantinedItem(t, vfs.NewMem())
	a, b := s.remoteState(t, "a"), s.remoteState(t, "b")
	w := s.newWrite("replaces a")
	w.Context = a.Context()
	successor, _ := causal.Mint(causal.Siblings, a, 1000, s.advanceClock(t, time.Millisecond), w)
	both := causal.Merge(causal.Siblings, a, b)
	for name, c := range map[string]struct {
		policy           causal.Policy
		stored, incoming causal.State
		want             bool
	}{
		"new item":             {incoming: a, want: true},
		"repeated merge":       {stored: a, incoming: a, want: true},
		"replaces the version": {stored: a, incoming: successor, want: true},
		"already replaced":     {stored: successor, incoming: a},
		"stored sibling":       {stored: b, incoming: a},
		"replaces one sibling": {stored: both, incoming: successor},
		"incoming siblings":    {incoming: both},
		"no versions":          {stored: a},
		"lww winner":           {policy: causal.LastWriteWins, stored: a, incoming: b, want: true},
		"lww loser":            {policy: causal.LastWriteWins, stored: b, incoming: a},
	} {
		s.merge(t, MergeRequest{Key: testKey(name, ""), Policy: c.policy, State: c.stored})
		merges := []MergeRequest{{Key: testKey(name, ""), Policy: c.policy, State: c.incoming, IsSoleVersion: !c.want}}
		if err := s.Merge(t.Context(), merges)[0]; err != nil || merges[0].IsSoleVersion != c.want {
			t.Errorf("%s: got %t, %v; want %t", name, merges[0].IsSoleVersion, err, c.want)
		}
	}
	// A quarantined item may have lost siblings.
	merges := []MergeRequest{{Key: quarantined, State: a}}
	if err := s.Merge(t.Context(), merges)[0]; err != nil || merges[0].IsSoleVersion {
		t.Errorf("quarantined item: got %t, %v; want false", merges[0].IsSoleVersion, err)
	}
}
