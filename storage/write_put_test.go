package storage

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

func TestPutGet(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "1")
	if state := s.get(t, k); len(state.Versions) != 0 {
		t.Fatalf("got %+v", state)
	}
	first := s.put(t, k, s.newWrite("one"))
	wantValues(t, first.State, "one")
	wantValues(t, s.get(t, k), "one")
	wantValues(t, s.put(t, k, s.newWrite("two")).State, "one,two")
	wantValues(t, s.overwrite(t, k, "three").State, "three")
	wantValues(t, s.get(t, k), "three")
	if len(s.get(t, testKey("a", "2")).Versions) != 0 {
		t.Error("another sort key has a value")
	}
}

func TestPutLastWriteWins(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	for i := range 3 {
		_, c, err := s.Put(context.Background(),
			PutRequest{Key: k, Policy: causal.LastWriteWins, Write: s.newWrite(fmt.Sprint(i)), Sync: true})
		must(t, err)
		must(t, c.Wait(context.Background()))
	}
	wantValues(t, s.get(t, k), "2")
}

// Retrying the request ID of a live or superseded version creates no new version, even after a
// restart.
func TestPutRetryIsIdempotent(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	k, w := testKey("a", ""), s.newWrite("one")
	first := s.put(t, k, w)
	for range 2 {
		again := s.put(t, k, w)
		if !again.AlreadyApplied || again.Version.Dot != first.Version.Dot {
			t.Fatalf("got %+v", again)
		}
		wantValues(t, again.State, "one")
		mustClose(t, s)
		s = openTestStore(t, fs)
	}
	s.overwrite(t, k, "two")
	again := s.put(t, k, w)
	if !again.AlreadyApplied || again.Version.Dot != (causal.Dot{}) {
		t.Fatalf("got %+v", again)
	}
	wantValues(t, again.State, "two")
}

// A record keeps its actor until the process restarts or the record is dropped.
func TestRecordActorLifetime(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	k := testKey("a", "")
	a := s.put(t, k, s.newWrite("1"), testNodeID(1)).Version.Dot.Actor
	if b := s.put(t, k, s.newWrite("2")).Version.Dot.Actor; b != a {
		t.Errorf("a second actor %v for one record", b)
	}
	if b := s.put(t, testKey("b", ""), s.newWrite("3")).Version.Dot.Actor; b == a {
		t.Error("one actor for two records")
	}
	hints, err := s.HintStore().List(testNodeID(1), nil, 10)
	if err != nil || len(hints) != 1 {
		t.Fatalf("got %v, %v", hints, err)
	}
	deleted, err := s.AckHint(context.Background(), hints[0], s.get(t, k).Digest(), true)
	if err != nil || !deleted {
		t.Fatalf("got %t, %v", deleted, err)
	}
	if len(s.get(t, k).Versions) != 0 {
		t.Fatal("the record is still there")
	}
	c := s.put(t, k, s.newWrite("4")).Version.Dot.Actor
	if c == a {
		t.Error("the actor of a dropped record was used again")
	}
	mustClose(t, s)
	s = openTestStore(t, fs)
	if d := s.put(t, k, s.newWrite("5")).Version.Dot.Actor; d == c {
		t.Error("the actor of another run was used again")
	}
}

func TestRequestIDRetryWindow(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	put := func(w causal.Write) (PutResult, error) {
		r, _, err := s.Put(context.Background(), PutRequest{Key: k, Write: w})
		return r, err
	}
	// If the client's clock estimate is slightly ahead, the version's timestamp is no earlier than
	// the request ID's.
	s.time.advance(400 * time.Millisecond)
	ahead := s.newWrite("ahead")
	s.time.advance(-400 * time.Millisecond)
	r, err := put(ahead)
	if err != nil || r.Version.Dot.HLC.Millis() < ahead.RequestID.Millis() {
		t.Fatalf("got %v, %v", r.Version.Dot, err)
	}
	// A request ID far in the future is rejected.
	s.time.advance(time.Hour)
	far := s.newWrite("far")
	s.time.advance(-time.Hour)
	if _, err := put(far); !errors.Is(err, causal.ErrClockOffset) {
		t.Fatalf("got %v", err)
	}
	last, old := s.newWrite("last"), s.newWrite("old")
	s.time.advance(causal.RetryWindow)
	if _, err := put(last); err != nil {
		t.Fatal(err)
	}
	s.time.advance(time.Millisecond)
	_, err = put(old)
	var tooOld *RequestIDTooOldError
	if !errors.Is(err, ErrRequestIDTooOld) || !errors.As(err, &tooOld) || tooOld.Age <= tooOld.Window {
		t.Fatalf("got %v", err)
	}
	// A request that was applied within the retry window is still recognized after it.
	if r, err := put(last); err != nil || !r.AlreadyApplied {
		t.Fatalf("got %+v, %v", r, err)
	}
	wantValues(t, s.get(t, k), "ahead,last")
}

func TestPutWithoutClock(t *testing.T) {
	s, err := Open(Options{Dir: "/d", FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	must(t, err)
	defer s.Close()
	if _, _, err := s.Put(context.Background(), PutRequest{Key: testKey("a", "")}); !errors.Is(err, ErrNoClock) {
		t.Errorf("got %v", err)
	}
	if err := s.HintStore().Add(context.Background(), testKey("a", ""), testNodeID(1), 1); !errors.Is(err, ErrNoClock) {
		t.Errorf("got %v", err)
	}
}

func TestPutFailsAtClockBound(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	bounded := causal.NewClock(s.time.now, time.Second, 0)
	s.Store.engine.clock.Store(bounded)
	put := func() error {
		_, _, err := s.Put(context.Background(), PutRequest{Key: testKey("a", ""), Write: s.newWrite("1")})
		return err
	}
	if err := put(); !errors.Is(err, causal.ErrClockBound) {
		t.Fatalf("got %v", err)
	}
	bounded.RaiseBound(causal.NewHLC(testStartMillis+1000, 0))
	must(t, put())
}

func TestSiblingAndItemSizeLimits(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), func(o *Options) { o.MaxSiblings, o.MaxStateBytes = 3, 2000 })
	k := testKey("a", "")
	for range 3 {
		s.put(t, k, s.newWrite("x"))
	}
	var limit *ItemLimitError
	if _, _, err := s.Put(context.Background(), PutRequest{Key: k, Write: s.newWrite("x")}); !errors.As(err, &limit) ||
		limit.LimitName != "siblings" {
		t.Fatalf("got %v", err)
	}
	// The limit does not apply to merges, or to writes that shrink an oversized item.
	s.merge(t, MergeRequest{Key: k, State: s.remoteState(t, "y"), Sync: true})
	s.merge(t, MergeRequest{Key: k, State: s.remoteState(t, "z"), Sync: true})
	w := s.newWrite("four")
	w.Context = causal.State{Versions: s.get(t, k).Versions[:2]}.Context()
	if r := s.put(t, k, w); len(r.State.Versions) != 4 {
		t.Fatalf("got %d siblings", len(r.State.Versions))
	}
	wantValues(t, s.overwrite(t, k, "one").State, "one")
	large := s.newWrite(string(make([]byte, 2000)))
	if _, _, err := s.Put(context.Background(), PutRequest{Key: k, Write: large}); !errors.As(err, &limit) ||
		limit.LimitName != "bytes" {
		t.Fatalf("got %v", err)
	}
	wantValues(t, s.get(t, k), "one")
	if _, _, err := s.Put(context.Background(), PutRequest{Write: large}); err == nil {
		t.Error("an empty key was accepted")
	}
}
