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

	// As the item's only coordinator, the store can distinguish a retry from a delayed first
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
	wantEvicted(s, other, "after a write of another coordinator")

	now := s.time.ms.Load()
	mustClose(t, s)
	s = openTestStore(t, fs)
	s.time.ms.Store(now)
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
	s.evictRequestIDs(t, k)
	state := s.get(t, k)
	v := state.Versions[0]
	first := causal.Write{RequestID: v.Past.Replaced()[0]}
	for i := range maxLoggedRequests {
		v.RequestID[13], v.RequestID[14], v.RequestID[15] = byte(i>>16), byte(i>>8), byte(i)
		s.requests.add(state, &v)
	}
	if n := len(s.requests.queue); n != maxLoggedRequests {
		t.Errorf("the log has %d entries, want %d", n, maxLoggedRequests)
	}
	s.evictRequestIDs(t, k)
	if got := s.requests.lookup(s.get(t, k), v.Dot.Actor, &first); got != causal.RequestEvicted {
		t.Errorf("lookup of an evicted request = %v, want RequestEvicted", got)
	}
	s.time.advance(2 * causal.RetryWindow)
	s.overwrite(t, testKey("other", ""), "v")
	if len(s.requests.queue) > 0 || len(s.requests.items) > 0 {
		t.Errorf("%d entries of %d items outlive the retry window", len(s.requests.queue), len(s.requests.items))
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
