package storage

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// fixTimestamp puts an expired attempt, and returns it as its coordinator would after a successful lookup.
func (s *testStore) fixTimestamp(t *testing.T, p PutRequest) PutRequest {
	t.Helper()
	p.Write.Proof = causal.Proof{Effect: causal.TimestampEffect, Promise: causal.Promised, ExpiresMillis: s.time.ms.Load() - 1}
	before := s.get(t, p.Key).Digest()
	_, _, err := s.Put(t.Context(), p)
	unproven, ok := errors.AsType[*causal.UnprovenError](err)
	if !ok || s.get(t, p.Key).Digest() != before {
		t.Fatalf("an expired attempt returned %v, and left %+v", err, s.get(t, p.Key))
	}
	p.Write.Proof.Timestamp = unproven.Timestamp
	s.time.advance(time.Millisecond)
	return p
}

func TestProvenTimestampIsStored(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	p := s.fixTimestamp(t, PutRequest{Key: testKey("k", ""), Policy: causal.LastWriteWins, Write: s.newWrite("v")})
	s.time.advance(time.Second)
	if got, _, err := s.Put(t.Context(), p); err != nil || got.Version.Dot.HLC != p.Write.Proof.Timestamp {
		t.Errorf("got the timestamp %v, %v; want %v", got.Version.Dot.HLC, err, p.Write.Proof.Timestamp)
	}
}

// Neither a watermark round nor the backup log would ever see a write below the time that it has passed.
func TestProvenTimestampDoesNotSlipBehind(t *testing.T) {
	for name, pass := range map[string]func(*testStore){
		"closed timestamp": func(s *testStore) {
			must(t, s.WatermarkStore().CloseTimestamp(t.Context(), s.advanceClock(t, time.Millisecond)))
		},
		"finished log segment": func(s *testStore) { s.time.advance(time.Second) },
	} {
		s := openTestStore(t, vfs.NewMem())
		must(t, s.BackupChangeLog().Start(t.Context(), s.advanceClock(t, time.Second)))
		s.time.advance(2 * time.Second)
		p := s.fixTimestamp(t, PutRequest{Key: testKey("k", ""), Policy: causal.LastWriteWins, Write: s.newWrite("v")})
		pass(s)
		_, _, err := s.Put(t.Context(), p)
		if again, ok := errors.AsType[*causal.UnprovenError](err); !ok || again.Timestamp <= p.Write.Proof.Timestamp {
			t.Errorf("after a %s: got %v, want a later timestamp to prove", name, err)
		}
	}
}

// The first segment after a restart ends later than others, so that a write could repeat its lookup until then.
func TestProvenTimestampIsStoredInFirstSegment(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.time.advance(time.Duration(1900-s.time.ms.Load()%1000) * time.Millisecond) // the maximum offset reaches the next second
	must(t, s.BackupChangeLog().Start(t.Context(), s.advanceClock(t, time.Millisecond)))
	p := s.fixTimestamp(t, PutRequest{Key: testKey("k", ""), Policy: causal.LastWriteWins, Write: s.newWrite("v")})
	if boundary := causal.HLC(s.segments.lastBoundary.Load()); boundary <= p.Write.Proof.Timestamp {
		t.Fatalf("the boundary %v is not ahead of the write", boundary)
	}
	if got, _, err := s.Put(t.Context(), p); err != nil || got.Version.Dot.HLC != p.Write.Proof.Timestamp {
		t.Errorf("got the timestamp %v, %v; want %v", got.Version.Dot.HLC, err, p.Write.Proof.Timestamp)
	}
}

func TestWriteThatLosesDuringItsLookupIsOverwritten(t *testing.T) {
	for _, tc := range []struct {
		policy              causal.Policy
		winnerDeletes, want bool
	}{
		{causal.LastWriteWins, false, true}, {causal.LastWriteWins, true, true},
		{causal.AddWins, false, true}, {causal.AddWins, true, false}, // a put wins over a concurrent delete
	} {
		s, k := openTestStore(t, vfs.NewMem()), testKey("k", "")
		loser := s.fixTimestamp(t, PutRequest{Key: k, Policy: tc.policy, Write: s.newWrite("loser")})
		winner := PutRequest{Key: k, Policy: tc.policy, Write: s.newWrite("winner")}
		winner.Write.Tombstone = tc.winnerDeletes
		won, _, err := s.Put(t.Context(), winner)
		must(t, err)
		got, _, err := s.Put(t.Context(), loser)
		if _, again := errors.AsType[*causal.UnprovenError](err); got.Overwritten != tc.want || again == tc.want {
			t.Errorf("%+v: got %+v, %v", tc, got, err)
		}
		// The replicas and the hints must have the ID, or another attempt could rule this one out.
		_, isSent := got.State.FindRequest(loser.Write.RequestID)
		_, isStored := s.get(t, k).FindRequest(loser.Write.RequestID)
		if stored := s.get(t, k).Versions; len(stored) != 1 || stored[0].Dot != won.Version.Dot || isSent != tc.want || isStored != tc.want {
			t.Errorf("%+v: stored %+v, and sent %+v", tc, stored, got.State)
		}
	}
}

func TestLookupFindsATouch(t *testing.T) {
	coordinator, replica, k := openTestStore(t, vfs.NewMem()), openTestStore(t, vfs.NewMem()), testKey("k", "")
	wantLookup := func(s *testStore, p PutRequest, want causal.Lookup) {
		t.Helper()
		if got, err := s.Lookup(t.Context(), LookupRequest{Key: k, ID: p.Write.RequestID, IsTouch: true}); err != nil || got != want {
			t.Errorf("got %d, %v; want %d", got, err, want)
		}
	}
	newTouch := func(ttl time.Duration) PutRequest {
		p := PutRequest{Key: k, Write: coordinator.newWrite(""), TTLUpdate: &causal.TTLUpdate{TouchOnly: true}}
		p.Write.TTL = ttl
		return p
	}
	coordinator.overwrite(t, k, "v")
	loser, unsent := coordinator.fixTimestamp(t, newTouch(time.Second)), newTouch(time.Second)
	_, _, err := coordinator.Put(t.Context(), newTouch(0))
	must(t, err)
	got, _, err := coordinator.Put(t.Context(), loser)
	if err != nil || !got.Overwritten || coordinator.get(t, k).Versions[0].ExpiresAt != 0 {
		t.Fatalf("a touch that lost during its lookup returned %+v, %v", got, err)
	}
	replica.merge(t, MergeRequest{Key: k, State: got.State, TouchID: loser.Write.RequestID})
	for _, s := range []*testStore{coordinator, replica} {
		wantLookup(s, loser, causal.LookupApplied)
		wantLookup(s, unsent, causal.LookupUnseen)
	}
	replica.time.advance(time.Second)
	must(t, replica.TransferLog().MarkComplete(t.Context())) // the log may lack the IDs of streamed items
	wantLookup(replica, unsent, causal.LookupInconclusive)
}
