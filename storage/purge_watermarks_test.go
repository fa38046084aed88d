package storage

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

const testPartitionBits = 4 // 16 partitions

// setWatermarks sets the watermarks of k's partition for buckets with N=3.
func (s *testStore) setWatermarks(
	t testing.TB, k Key, lowWatermark, gcThreshold causal.HLC, rebuilding bool,
) Watermarks {
	t.Helper()
	c := Watermarks{
		Group: 3, Partition: int(k.Token >> (64 - testPartitionBits)),
		LowWatermark: lowWatermark, GCThreshold: gcThreshold, Rebuilding: rebuilding,
	}
	must(t, s.WatermarkStore().Set(context.Background(), testPartitionBits, []Watermarks{c}))
	return c
}

// advanceClock advances the clock by d and returns a new timestamp.
func (s *testStore) advanceClock(t testing.TB, d time.Duration) causal.HLC {
	t.Helper()
	s.time.advance(d)
	h, err := s.clock.Now()
	must(t, err)
	return h
}

func TestWatermarksSurviveRestart(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	a := Watermarks{Group: 3, Partition: 2, LowWatermark: 20, GCThreshold: 10}
	b := Watermarks{Group: 3, Partition: 15, GCThreshold: 7, Rebuilding: true}
	c := Watermarks{Group: 1, Partition: 2, LowWatermark: 9}
	must(t, s.WatermarkStore().Set(context.Background(), testPartitionBits, []Watermarks{a, b, c}))
	must(t, s.WatermarkStore().Set(context.Background(), testPartitionBits, []Watermarks{{Group: 1, Partition: 2}}))
	must(t, s.WatermarkStore().CloseTimestamp(context.Background(), 30))
	must(t, s.WatermarkStore().CloseTimestamp(context.Background(), 25))
	for range 2 {
		if got, want := s.WatermarkStore().All(), []Watermarks{a, b}; !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
		if got := s.WatermarksFor(3, 2<<60|5); got != a {
			t.Fatal(got)
		}
		if got := s.WatermarksFor(1, 2<<60); got != (Watermarks{Group: 1}) {
			t.Fatal(got)
		}
		if s.WatermarkStore().ClosedTimestamp() != 30 {
			t.Fatal(s.WatermarkStore().ClosedTimestamp())
		}
		mustClose(t, s)
		s = openTestStore(t, fs)
	}
	for _, wrong := range []Watermarks{{Group: 3, Partition: 16}, {Group: 0, Partition: 1}, {Group: 3, Partition: -1}} {
		if err := s.WatermarkStore().Set(context.Background(), testPartitionBits, []Watermarks{wrong}); err == nil {
			t.Errorf("%+v was accepted", wrong)
		}
	}
}

// Corrupt watermarks are not treated as absent. The GC threshold is unknown, so the replica must be
// rebuilt.
func TestCorruptWatermarks(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	k := testKey("a", "")
	c := s.setWatermarks(t, k, 20, 10, false)
	s.setRaw(t, watermarkKey(testPartitionBits, c), []byte("x"))
	mustClose(t, s)
	s = openTestStore(t, fs)
	if got, want := s.WatermarkStore().All(), (Watermarks{Group: 3, Partition: c.Partition,
		Rebuilding: true}); len(got) != 1 || got[0] != want {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// A version below the GC threshold may have been purged, so it is accepted only from a sender whose
// low watermark has reached the threshold. In that case, this replica must have lost the version.
func TestGCThresholdRejectsOldVersions(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	old := s.remoteState(t, "old")
	gcThreshold := s.advanceClock(t, time.Hour)
	s.setWatermarks(t, k, gcThreshold+1, gcThreshold, false)
	s.merge(t, MergeRequest{Key: k, State: old, Group: 3, Sync: true})
	wantValues(t, s.get(t, k), "")
	s.merge(t, MergeRequest{Key: k, State: old.WithWatermarksFrom(causal.State{Floor: gcThreshold - 1}), Group: 3,
		Sync: true})
	wantValues(t, s.get(t, k), "")
	s.merge(t, MergeRequest{
		Key: k, State: old.WithWatermarksFrom(causal.State{Floor: gcThreshold}), Group: 3, Sync: true,
	})
	wantValues(t, s.get(t, k), "old")
	if got := s.get(t, k); got.Floor != 0 || got.PurgeLevel != 0 {
		t.Fatalf("watermarks were stored with the item: %+v", got)
	}
	s.checkMerkleLeaves(t)
	// A rebuilding owner drops versions that other replicas report as purged.
	s.setWatermarks(t, k, 0, gcThreshold, true)
	s.merge(t, MergeRequest{
		Key: k, State: causal.State{Floor: gcThreshold, PurgeLevel: gcThreshold}, Group: 3, Sync: true,
	})
	if items, _, err := s.Range(context.Background(), RangeRequest{Bucket: 7}); err != nil || len(items) != 0 {
		t.Fatalf("%v %v", items, err)
	}
	s.checkMerkleLeaves(t)
}

func TestClosedTimestampRejectsNewWrites(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	k := testKey("a", "")
	held, late := s.remoteState(t, "held"), s.remoteState(t, "late")
	fresh := func(state causal.State) MergeRequest {
		return MergeRequest{Key: k, State: state, Group: 3, NewWriteTimestamp: state.Versions[0].Dot.HLC, Sync: true}
	}
	s.merge(t, fresh(held))
	at := s.advanceClock(t, time.Second)
	must(t, s.WatermarkStore().CloseTimestamp(context.Background(), at))
	for range 2 {
		s.merge(t, fresh(held)) // a duplicate of a stored write is accepted
		err := s.Merge(context.Background(), []MergeRequest{fresh(late)})[0]
		if below, ok := errors.AsType[*LateWriteError](err); !ok || below.Cutoff != at ||
			!errors.Is(err, ErrLateWrite) {
			t.Fatalf("got %v", err)
		}
		wantValues(t, s.get(t, k), "held")
		mustClose(t, s)
		s = openTestStore(t, fs)
		s.time.advance(time.Hour)
	}
	s.merge(t, fresh(s.remoteState(t, "new")))
	wantValues(t, s.get(t, k), "held,new")
	repair := fresh(late)
	repair.NewWriteTimestamp = 0
	s.merge(t, repair)
	if got := s.get(t, k); len(got.Versions) != 3 {
		t.Fatal(joinedValues(got))
	}
}

// A put gets a timestamp above the closed timestamp, and its result includes the watermarks. If
// another owner rejects that timestamp as too old, a retry with TimestampAbove replaces the version
// with a newer one.
func TestPutAboveClosedTimestamp(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	at := s.advanceClock(t, 0) + 1000
	must(t, s.WatermarkStore().CloseTimestamp(context.Background(), at))
	s.setWatermarks(t, k, 50, 40, false)
	put := PutRequest{Key: k, Write: s.newWrite("x"), Sync: true, Group: 3}
	first, c, err := s.Put(context.Background(), put)
	must(t, errors.Join(err, c.Wait(context.Background())))
	if first.Version.Dot.HLC <= at || first.State.Floor != 50 || first.State.PurgeLevel != 40 {
		t.Fatalf("%+v", first)
	}
	s.setWatermarks(t, k, 0, 40, true)
	put.TimestampAbove = first.Version.Dot.HLC - 1
	if again, _, err := s.Put(context.Background(), put); err != nil || !again.AlreadyApplied ||
		again.State.Floor != 0 ||
		again.State.PurgeLevel != 0 {
		t.Fatalf("%+v %v", again, err)
	}
	put.TimestampAbove = first.Version.Dot.HLC + 5
	again, _, err := s.Put(context.Background(), put)
	if err != nil || again.AlreadyApplied || again.Version.Dot.HLC <= put.TimestampAbove ||
		len(again.State.Versions) != 1 {
		t.Fatalf("%+v %v", again, err)
	}
	wantValues(t, s.get(t, k), "x")
}

func (s *testStore) purge(t testing.TB) PurgeStats {
	t.Helper()
	done, err := s.Purger().Purge(context.Background(),
		func(uint64) (int, causal.Policy) { return 3, causal.Siblings }, noDelay)
	must(t, err)
	return done
}

func (s *testStore) delete(t testing.TB, k Key) {
	t.Helper()
	w := s.newWrite("")
	w.Tombstone, w.Context = true, s.get(t, k).Context()
	s.put(t, k, w)
}

func TestPurge(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	deleted, overwritten, hinted, plain, expired := testKey("a", "deleted"), testKey("a", "overwritten"), testKey("a",
		"owed"), testKey("a", "plain"), testKey("a", "expired")
	for _, k := range []Key{deleted, overwritten, hinted, plain} {
		s.put(t, k, s.newWrite("1"))
	}
	brief := s.newWrite("brief")
	brief.TTL = time.Minute
	s.put(t, expired, brief)
	s.delete(t, deleted)
	s.overwrite(t, overwritten, "2")
	s.delete(t, hinted)
	must(t, s.HintStore().Add(context.Background(), hinted, testNodeID(9), 1))
	if got := s.purge(t); got != (PurgeStats{}) {
		t.Fatalf("purged without watermarks: %+v", got)
	}
	gcThreshold := s.advanceClock(t, 30*time.Second)
	s.setWatermarks(t, deleted, gcThreshold, gcThreshold, false)
	if got := s.purge(t); got.PurgedItems != 0 {
		t.Fatalf("purged within the margin: %+v", got)
	}
	gcThreshold = s.advanceClock(t, time.Hour)
	s.setWatermarks(t, deleted, gcThreshold, gcThreshold, true)
	if got := s.purge(t); got.PurgedItems != 0 {
		t.Fatalf("purged while rebuilding: %+v", got)
	}
	s.setWatermarks(t, deleted, gcThreshold, gcThreshold, false)
	if got := s.purge(t); got != (PurgeStats{DueEntries: 2, PurgedItems: 2, RemovedItems: 2}) {
		t.Fatalf("got %+v", got)
	}
	s.wantCleanRecount(t, 0) // strips the small history
	if got := s.purge(t); got != (PurgeStats{PurgedItems: 1}) {
		t.Fatalf("want the hinted item to be kept: %+v", got)
	}
	wantValues(t, s.get(t, overwritten), "2")
	wantValues(t, s.get(t, plain), "1")
	if !s.get(t, overwritten).Versions[0].Past.IsZero() || len(s.get(t, hinted).Versions) != 1 {
		t.Fatal("the causal history was not purged, or the hinted item was")
	}
	hints, err := s.HintStore().List(testNodeID(9), nil, 10)
	must(t, err)
	_, err = s.AckHint(context.Background(), hints[0], s.get(t, hinted).Digest(), false)
	must(t, err)
	s.checkMerkleLeaves(t)
	mustClose(t, s)
	s = openTestStore(t, fs)
	s.time.advance(2 * time.Hour)
	if got := s.purge(t); got.PurgedItems != 1 || got.RemovedItems != 1 {
		t.Fatalf("got %+v", got)
	}
	if s.Purger().NumScheduledLeaves() != 0 {
		t.Fatalf("%d leaves are due", s.Purger().NumScheduledLeaves())
	}
	s.checkMerkleLeaves(t)
}

// A purged tombstone is not imported again from an owner that has not purged it yet.
func TestPurgedTombstoneIsNotReimported(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	s.put(t, k, s.newWrite("1"))
	s.delete(t, k)
	theirs := s.get(t, k)
	gcThreshold := s.advanceClock(t, time.Hour)
	s.setWatermarks(t, k, gcThreshold, gcThreshold, false)
	if got := s.purge(t); got.RemovedItems != 1 {
		t.Fatalf("got %+v", got)
	}
	s.put(t, k, s.newWrite("sync"))
	must(t, s.FaultInjector().InjectLoss(context.Background(), k, false))
	written := dbOf(s.engine).Metrics().WAL.BytesIn
	s.merge(t, MergeRequest{
		Key: k, State: theirs.WithWatermarksFrom(causal.State{Floor: gcThreshold}), Group: 3, Sync: true,
	})
	if len(s.get(t, k).Versions) != 0 || dbOf(s.engine).Metrics().WAL.BytesIn != written {
		t.Fatal("the purged tombstone was written again")
	}
}

func TestForEachUndeliveredUpTo(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	early, late := testKey("early", ""), testKey("late", "")
	s.put(t, early, s.newWrite("x"), testNodeID(9))
	between := s.advanceClock(t, time.Second)
	s.time.advance(time.Second)
	s.put(t, late, s.newWrite("y"), testNodeID(9))
	found := func(h causal.HLC, want func(NodeID, uint64, uint64) bool) (tokens []uint64) {
		_, err := s.HintStore().ForEachUndeliveredUpTo(context.Background(), h, want,
			func(_, token uint64) { tokens = append(tokens, token) })
		must(t, err)
		return tokens
	}
	all := func(NodeID, uint64, uint64) bool { return true }
	if got := found(between, all); !slices.Equal(got, []uint64{early.Token}) {
		t.Fatalf("%x", got)
	}
	if got := found(s.advanceClock(t, time.Second), all); len(got) != 2 {
		t.Fatalf("%x", got)
	}
	if got := found(between, func(_ NodeID, _, token uint64) bool { return token != early.Token }); len(got) != 0 {
		t.Fatalf("%x", got)
	}
}

// Two watermark rounds in quick succession raise the GC threshold past a delete that was never chosen. A write that
// was prepared without seeing the delete can still replace it, so the item must not look absent yet.
func TestUnsettledTombstoneIsNotPurged(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("k", "")
	deleted := proposedState(causal.Ballot{Number: uint64(s.advanceClock(t, time.Second)), Actor: 1}, "")
	deleted.Versions[0].Tombstone = true
	roundTime := s.advanceClock(t, 5*time.Minute)
	late := causal.Ballot{Number: uint64(s.advanceClock(t, 15*time.Second)), Actor: 2}
	s.vote(t, k, register.Message[causal.State]{Kind: register.Prepare, Ballot: late})
	repair := MergeRequest{Key: k, Policy: causal.Linear, Group: 3, State: deleted}
	s.merge(t, repair)
	collect := func() causal.State {
		_, err := s.Purger().Purge(t.Context(), func(uint64) (int, causal.Policy) { return 3, causal.Linear }, noDelay)
		must(t, err)
		s.merge(t, repair) // a merge purges too
		return s.get(t, k)
	}

	w := s.setWatermarks(t, k, roundTime, roundTime, false)
	if collect(); !s.queryRegister(t, k).StoredWithoutVote {
		t.Error("the replica vouches for the item's absence, although it has promised to accept a write")
	}
	w.Settled = roundTime
	must(t, s.WatermarkStore().Set(t.Context(), testPartitionBits, []Watermarks{w}))
	if state := collect(); !state.IsEmpty() {
		t.Errorf("the settled tombstone is still there: %v", state)
	}
}
