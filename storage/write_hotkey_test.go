package storage

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// evictRequestIDs overwrites an item until it has evicted all earlier request ids.
func (s *testStore) evictRequestIDs(t *testing.T, k Key) {
	for range 200 {
		s.time.advance(time.Millisecond)
		s.overwrite(t, k, "hot")
	}
}

func TestEvictedRequestID(t *testing.T) {
	fs, k := vfs.NewMem(), testKey("hot", "")
	s := openTestStore(t, fs)
	applied, delayed, other := s.newWrite("applied"), s.newWrite("overtaken"), s.newWrite("other")
	s.put(t, k, applied)
	s.evictRequestIDs(t, k)
	if _, known := s.get(t, k).FindRequest(applied.RequestID); known {
		t.Fatal("the item has not evicted the first request id")
	}

	// The store has received every write, so it can distinguish a retry from a delayed first
	// attempt.
	if r := s.put(t, k, applied); !r.AlreadyApplied {
		t.Error("a retry created a second version")
	}
	if r := s.put(t, k, delayed); r.AlreadyApplied {
		t.Error("a first attempt was taken for a retry")
	}
	wantValues(t, s.get(t, k), "hot,overtaken")

	wantEvicted := func(s *testStore, w causal.Write, when string) {
		t.Helper()
		before := s.get(t, k).Digest()
		if _, _, err := s.Put(t.Context(), PutRequest{Key: k, Write: w}); !errors.Is(err, ErrRequestIDEvicted) ||
			!errors.Is(err, ErrRequestIDTooOld) {
			t.Errorf("%s: got %v, want ErrRequestIDEvicted", when, err)
		}
		if s.get(t, k).Digest() != before {
			t.Errorf("%s: the item has changed", when)
		}
	}
	s.merge(t, MergeRequest{Key: k, State: s.remoteState(t, "foreign")})
	if r := s.put(t, k, other); r.AlreadyApplied {
		t.Error("a first attempt was taken for a retry after a write of another coordinator")
	}
	missed := openTestStore(t, vfs.NewMem())
	missed.time.ms.Store(s.time.ms.Load())
	missed.merge(t, MergeRequest{Key: k, State: s.get(t, k)})
	wantEvicted(missed, applied, "on a replica that has received only the last write")

	now := s.time.ms.Load()
	mustClose(t, s)
	s = openTestStoreAt(t, fs, now)
	wantEvicted(s, applied, "after a restart")
	s.overwrite(t, k, "again")
	wantEvicted(s, applied, "after a restart and a write")

	// A replica that missed the writes learns from the causal context of a quorum read that request
	// IDs this old have been evicted.
	applied.Context = s.get(t, k).BoundedContext()
	stale := openTestStore(t, vfs.NewMem())
	stale.time.ms.Store(now)
	wantEvicted(stale, applied, "on a stale replica")
}

func TestRequestLogIsBounded(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("hot", "")
	first, log := s.newWrite("first"), &s.engine.requests
	s.put(t, k, first)
	s.evictRequestIDs(t, k)
	later := s.newWrite("later").RequestID
	for i := range loggedItem(maxLoggedRequests) {
		log.addLocked(i.request(later))
		log.addGapLocked(i, 1)
	}
	s.evictRequestIDs(t, k)
	if len(log.queue) != maxLoggedRequests || len(log.ids) != maxLoggedRequests {
		t.Errorf("the log has %d entries and %d IDs, want %d", len(log.queue), len(log.ids), maxLoggedRequests)
	}
	if len(log.gaps) > maxLoggedGaps {
		t.Errorf("the log has %d gaps, want at most %d", len(log.gaps), maxLoggedGaps)
	}
	if _, _, err := s.Put(t.Context(), PutRequest{Key: k, Write: first}); !errors.Is(err, ErrRequestIDEvicted) {
		t.Errorf("the retry of a write that has left the log: got %v, want ErrRequestIDEvicted", err)
	}
	s.time.advance(2 * causal.RetryWindow)
	s.evictRequestIDs(t, k)
	if len(log.ids) > 200 {
		t.Errorf("the log has %d entries, although only 200 writes can be retried", len(log.ids))
	}
}

// Each crash adds a new actor to an item's version vector. Once the vector is long enough, the item
// gets a durable actor, which is reused after crashes. That actor's versions must therefore survive
// a crash even if the put did not ask for a sync.
func TestDurableActor(t *testing.T) {
	fs, k := vfs.NewCrashableMem(), testKey("hot", "")
	s := openTestStore(t, fs)
	crash := func(trusted bool) {
		now, crashed := s.time.ms.Load(), fs.CrashClone(vfs.CrashCloneCfg{})
		mustClose(t, s)
		fs, s = crashed, openTestStore(t, crashed)
		s.time.ms.Store(now + 1)
		if trusted {
			s.ActorAllocator().AllowDurableActors()
		}
	}
	actor := func() causal.Actor { return s.overwrite(t, k, "v").Version.Dot.Actor }
	actors := map[causal.Actor]bool{}
	for range vectorLenToUseDurableActor + 10 {
		actors[actor()] = true
		crash(true)
	}
	if len(actors) != vectorLenToUseDurableActor+2 {
		t.Fatalf("the item has had %d actors, want %d", len(actors), vectorLenToUseDurableActor+2)
	}

	unsynced, _, err := s.Put(t.Context(), PutRequest{Key: k, Write: s.newWrite("unsynced")})
	if err != nil {
		t.Fatal(err)
	}
	durable := unsynced.Version.Dot.Actor
	if crash(true); !s.get(t, k).Has(unsynced.Version.Dot) {
		t.Error("a crash lost a version of a durable actor after Put had returned it")
	}
	if got := actor(); got != durable {
		t.Errorf("the actor after a crash is %v, want %v", got, durable)
	}

	if err := s.ActorAllocator().RetireDurableActors(); err != nil {
		t.Fatal(err)
	}
	crash(true)
	next := actor()
	if next == durable {
		t.Error("a retired actor is used again")
	}
	if crash(false); actor() == next {
		t.Error("a durable actor is used before the directory is trusted")
	}
}
