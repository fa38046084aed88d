package storage

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// segmentItems returns the states in a segment that the given processes wrote, by partition key.
func (s *testStore) segmentItems(t testing.TB, l *Segment, processes ...uint64) map[string][]causal.State {
	t.Helper()
	out := map[string][]causal.State{}
	before := -1
	by := func(p uint64) bool { return slices.Contains(processes, p) }
	must(t, l.ForEachItem(t.Context(), by, func(bucket uint64, key, state []byte) error {
		k, err := DecodeRangeKey(bucket, slices.Clone(key))
		if err != nil {
			return err
		}
		leaf := LeafOf(k.Token)
		if leaf < before {
			t.Errorf("leaf %d comes after leaf %d", leaf, before)
		}
		before = leaf
		decoded, err := causal.DecodeState(slices.Clone(state))
		out[string(k.Partition)] = append(out[string(k.Partition)], decoded)
		return err
	}))
	return out
}

// wantSegmentItems checks the values in a segment that this process wrote.
func (s *testStore) wantSegmentItems(t testing.TB, l *Segment, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	for k, states := range s.segmentItems(t, l, s.ProcessID()) {
		for _, state := range states {
			got[k] += joinedValues(state)
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("the segment from %v to %v contains %v, want %v", l.Start, l.End, got, want)
	}
}

// finishSegment advances the clock past the next boundary and returns the segment that ends there.
func (s *testStore) finishSegment(t testing.TB) *Segment {
	t.Helper()
	s.time.advance(time.Second)
	must(t, s.BackupChangeLog().MaybeRotate())
	all := s.BackupChangeLog().FinishedSegments()
	if len(all) == 0 {
		t.Fatal("no segment has ended")
	}
	return all[len(all)-1]
}

func TestSegmentContainsItsChanges(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	must(t, s.BackupChangeLog().MaybeRotate()) // a no-op before Start
	s.overwrite(t, testKey("old", ""), "0")
	from := s.clock.Latest()
	s.overwrite(t, testKey("before", ""), "1")
	must(t, s.BackupChangeLog().Start(t.Context(), from))
	s.overwrite(t, testKey("a", ""), "1")
	first := s.finishSegment(t)
	s.overwrite(t, testKey("a", ""), "2")
	s.overwrite(t, testKey("a", ""), "3")
	s.overwrite(t, testKey("b", ""), "1")
	received := s.remoteState(t, "x")
	s.merge(t, MergeRequest{Key: testKey("c", ""), State: received, SenderProcessID: 9})
	second := s.finishSegment(t)
	s.overwrite(t, testKey("b", ""), "2")
	s.put(t, testKey("both", ""), s.newWrite("own"))
	s.merge(t, MergeRequest{Key: testKey("both", ""), State: s.remoteState(t, "theirs"), SenderProcessID: 9})
	third := s.finishSegment(t)
	for range 2 { // first from the retained records, then from the snapshot
		s.wantSegmentItems(t, first, map[string]string{"before": "1", "a": "1"})
		s.wantSegmentItems(t, second, map[string]string{"a": "3", "b": "1"})
		s.wantSegmentItems(t, third, map[string]string{"b": "2", "both": "own,theirs"})
	}
	if got := s.segmentItems(t, second, 9); len(got) != 1 || len(got["c"]) != 1 ||
		got["c"][0].Digest() != received.Digest() {
		t.Errorf("process 9 changed %v", got)
	}
	if first.Start != from || first.End != second.Start || second.End != third.Start ||
		third.End.Next().Millis()%1000 != 0 {
		t.Errorf("segments from %v to %v to %v to %v to %v",
			first.Start, first.End, second.Start, second.End, third.End)
	}
	must(t, second.Close())
	must(t, second.Close())
	if got := s.BackupChangeLog().FinishedSegments(); len(got) != 2 || got[1] != third {
		t.Errorf("%d segments are left", len(got))
	}
	must(t, s.BackupChangeLog().Disable(t.Context()))
	s.overwrite(t, testKey("a", ""), "4")
	if got, entries, retainedBytes := s.BackupChangeLog().FinishedSegments(), s.segments.numEntries.Load(),
		s.segments.retainedBytes.Load(); len(got) > 0 || entries != 0 || retainedBytes != 0 {
		t.Errorf("%d segments, %d entries and %d bytes of records are left", len(got), entries, retainedBytes)
	}
}

// TestSegmentKeepsRemovedItems checks that a segment includes a fallback copy that was handed off
// and deleted, although no snapshot contains it.
func TestSegmentKeepsRemovedItems(t *testing.T) {
	for _, needsScan := range []bool{false, true} {
		s := openTestStore(t, vfs.NewMem())
		must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
		if !needsScan {
			s.finishSegment(t)
		}
		s.put(t, testKey("a", ""), s.newWrite("kept"), testNodeID(1))
		s.overwrite(t, testKey("b", ""), "here")
		h := s.hints(t, testNodeID(1))[0]
		state, _, err := s.HintStore().ItemState(t.Context(), h)
		must(t, err)
		if !s.mustAckHint(t, h, state.Digest(), true) {
			t.Fatal("the copy was not dropped")
		}
		s.wantSegmentItems(t, s.finishSegment(t), map[string]string{"a": "kept", "b": "here"})
	}
}

func TestSegmentGrowsWhenBacklogIsFull(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	must(t, s.BackupChangeLog().Start(t.Context(), 0))
	for i := range maxFinishedSegments + 5 {
		s.time.advance(time.Second)
		s.overwrite(t, testKey(strconv.Itoa(i), ""), "x")
	}
	all := s.BackupChangeLog().FinishedSegments()
	if len(all) != maxFinishedSegments {
		t.Fatalf("%d segments", len(all))
	}
	for _, l := range all {
		must(t, l.Close())
	}
	wide := s.finishSegment(t)
	if got := len(s.segmentItems(t, wide, s.ProcessID())); got != 6 || wide.Start != all[maxFinishedSegments-1].End ||
		wide.End.Time().Sub(wide.Start.Time()) != 6*time.Second {
		t.Errorf("%d items from %v to %v", got, wide.Start, wide.End)
	}
}

func TestSegmentEntryOverflow(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.segments.maxEntries = 20
	must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
	s.finishSegment(t)
	want := map[string]string{}
	for i := range 50 {
		want[strconv.Itoa(i)] = "x"
		s.overwrite(t, testKey(strconv.Itoa(i), ""), "x")
	}
	s.wantSegmentItems(t, s.finishSegment(t), want)
}

// TestSegmentsAfterCrash checks that recovery finds changes through the leaves' modification times,
// and scans only the changed leaves.
func TestSegmentsAfterCrash(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	for i := range 50 {
		s.overwrite(t, testKey(fmt.Sprintf("old %d", i), ""), "0")
	}
	must(t, s.BackupChangeLog().Start(t.Context(), 0))
	s.finishSegment(t)
	s.overwrite(t, testKey("a", ""), "1")
	s.time.advance(9 * time.Minute) // the resolution of a leaf's modification time
	archived := s.finishSegment(t).End
	s.overwrite(t, testKey("b", ""), "1")
	s.finishSegment(t)
	s.overwrite(t, testKey("c", ""), "1")
	again := openTestStore(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	again.time.ms.Store(s.time.ms.Load())
	must(t, again.BackupChangeLog().Start(t.Context(), archived))
	again.overwrite(t, testKey("d", ""), "1")
	second := again.finishSegment(t)
	first := again.BackupChangeLog().FinishedSegments()[0]
	again.wantSegmentItems(t, first, map[string]string{"b": "1", "c": "1"})
	again.wantSegmentItems(t, second, map[string]string{"d": "1"})
	if leaves, err := first.changedLeaves(t.Context()); err != nil || len(leaves) != 2 {
		t.Errorf("%d leaves were scanned, %v", len(leaves), err)
	}
	must(t, again.BackupChangeLog().Disable(t.Context()))
	mustClose(t, again)
	last := openTestStore(t, again.engine.opts.FS)
	last.time.ms.Store(again.time.ms.Load())
	must(t, last.BackupChangeLog().Start(t.Context(), archived))
	last.finishSegment(t)
	if leaves, err := last.BackupChangeLog().FinishedSegments()[0].changedLeaves(t.Context()); err != nil ||
		len(leaves) < 50 {
		t.Errorf("stale leaf modification times were used after Disable: %d leaves, %v", len(leaves), err)
	}
}

// TestSnapshotsMatchSegmentBoundaries writes at full speed across segment boundaries. Each snapshot must contain
// exactly the writes up to its boundary.
func TestSnapshotsMatchSegmentBoundaries(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), func(o *Options) { o.ItemCacheBytes = -1 })
	must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
	const writers, keys = 8, 4
	var mu sync.Mutex
	newest := map[string]map[causal.HLC]bool{} // the dots of each key
	var stop atomic.Bool
	var writing sync.WaitGroup
	for w := range writers {
		writing.Go(func() {
			for i := 0; !stop.Load(); i++ {
				k := fmt.Sprintf("%d-%d", w, i%keys)
				state := s.getIgnoringError(testKey(k, ""))
				put, c, err := s.Put(context.Background(),
					PutRequest{Key: testKey(k, ""), Write: causal.Write{Value: []byte("x"), Context: state.Context()}})
				if err == nil {
					err = c.Wait(context.Background())
				}
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				if newest[k] == nil {
					newest[k] = map[causal.HLC]bool{}
				}
				newest[k][put.Version.Dot.HLC] = true
				mu.Unlock()
			}
		})
	}
	var taken []*Segment
	for len(taken) < 20 {
		time.Sleep(2 * time.Millisecond)
		s.time.advance(time.Second)
		if len(taken)%2 == 0 {
			must(t, s.BackupChangeLog().MaybeRotate()) // else a write is the first to pass the boundary
		}
		taken = s.BackupChangeLog().FinishedSegments()
	}
	stop.Store(true)
	writing.Wait()
	for _, l := range taken[:20] {
		statesByKey := s.segmentItems(t, l, s.ProcessID())
		for k, dots := range newest {
			last := causal.HLC(0)
			for h := range dots {
				if h <= l.End {
					last = max(last, h)
				}
			}
			switch states := statesByKey[k]; {
			case last > l.Start && (len(states) != 1 || states[0].MaxHLC() != last):
				t.Errorf("segment to %v: %s is %v, want a state of %v", l.End, k, states, last)
			case last <= l.Start && len(states) > 0:
				t.Errorf("segment from %v: %s has not changed since %v, and is there", l.Start, k, last)
			}
		}
	}
}

// BenchmarkPutWithSegmentLog compares puts with and without the segment log. Finished segments are read
// back once per simulated second.
func BenchmarkPutWithSegmentLog(b *testing.B) {
	for _, enabled := range []bool{false, true} {
		b.Run(fmt.Sprintf("slices=%t", enabled), func(b *testing.B) {
			s := openBenchStore(b)
			seconds := make(chan struct{}, 1000)
			var reading sync.WaitGroup
			if enabled {
				must(b, s.BackupChangeLog().Start(b.Context(), s.clock.Latest()))
				reading.Go(func() {
					for range seconds {
						must(b, s.BackupChangeLog().MaybeRotate())
						for _, l := range s.BackupChangeLog().FinishedSegments() {
							must(b, l.ForEachItem(context.Background(), func(uint64) bool { return true },
								func(uint64, []byte, []byte) error { return nil }))
							must(b, l.Close())
						}
					}
				})
			}
			value := make([]byte, 1024)
			var n atomic.Uint64
			b.ReportAllocs()
			b.SetParallelism(32)
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					i := n.Add(1)
					if i%10_000 == 0 {
						s.time.advance(time.Second)
						seconds <- struct{}{}
					}
					if _, _, err := s.Put(context.Background(), PutRequest{Key: testKey(strconv.FormatUint(i, 10), ""),
						Write: causal.Write{Value: value}}); err != nil {
						b.Fatal(err)
					}
				}
			})
			close(seconds)
			reading.Wait()
		})
	}
}

// Continuous backup groups changes into segments by time. The first segment after a restart must
// span the node's whole downtime, even if the first write to arrive is timestamped within it.
func TestFirstSegmentSpansDowntime(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.overwrite(t, testKey("a", ""), "1")
	must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
	s.time.advance(time.Minute)
	old := s.remoteState(t, "x")
	s.time.advance(time.Minute)
	must(t, s.clock.Observe(s.clock.Peek())) // the sender's HLC
	s.merge(t, MergeRequest{Key: testKey("b", ""), State: old, SenderProcessID: 9})
	if got, want := s.BackupChangeLog().FinishedSegments()[0].End, s.clock.Peek().Boundary(); got != want {
		t.Errorf("the first segment ends at %v, want %v", got, want)
	}
}

func TestEmptyRecordIsNotEmitted(t *testing.T) {
	log := &BackupChangeLog{engine: openTestStore(t, vfs.NewMem()).engine}
	must(t, log.emitRecord(bucketPrefix(itemPrefix, 1), nil, func(uint64, []byte, []byte) error {
		t.Error("a corrupt record was emitted")
		return nil
	}))
}

// The last writes must be in a finished segment at shutdown, even if the archiver is far behind.
func TestFinishOpenSegmentAtTheLimit(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
	for len(s.BackupChangeLog().FinishedSegments()) < maxFinishedSegments {
		s.finishSegment(t)
	}
	s.overwrite(t, testKey("last", ""), "1")
	must(t, s.BackupChangeLog().FinishOpenSegment())
	all := s.BackupChangeLog().FinishedSegments()
	s.wantSegmentItems(t, all[len(all)-1], map[string]string{"last": "1"})
}

// The coordinator of a late attempt archives it with its original TTL. A change feed would end with that event, and
// its consumer would let the item expire.
func TestSegmentContainsInheritedTouch(t *testing.T) {
	for _, p := range []causal.Policy{causal.Siblings, causal.LastWriteWins} {
		s := openTestStore(t, vfs.NewMem())
		w := s.newWrite("v")
		w.TTL = time.Minute
		h, err := s.clock.Now()
		must(t, err)
		retry, _ := causal.Mint(p, causal.State{}, 1, h, w)
		permanent, _ := causal.Touch(retry, nil, h+1, 0)
		late, _ := causal.Mint(p, causal.State{}, 2, h+2, w)
		must(t, s.BackupChangeLog().Start(t.Context(), h))
		s.finishSegment(t)
		for key, states := range map[string][]causal.State{
			"replicated": {permanent, late},
			"repaired":   {permanent, causal.MergeKeepingTouches(p, permanent, late)},
			"untouched":  {retry, late},
			"touched":    {retry, permanent},
		} {
			for _, state := range states {
				s.merge(t, MergeRequest{Key: testKey(key, ""), Policy: p, State: state, SenderProcessID: 9})
			}
		}
		s.wantSegmentItems(t, s.finishSegment(t), map[string]string{"replicated": "v", "repaired": "v"})
	}
}

// The sender's buffer is recycled after a merge, but the segment keeps the last state of a removed item.
func TestSegmentCopiesStateThatItsBatchRemoved(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
	s.finishSegment(t)
	received := causal.AppendState(nil, s.remoteState(t, "brief"))
	state, err := causal.DecodeStateInPlace(received)
	must(t, err)
	purged := causal.State{Floor: state.MaxHLC(), PurgeLevel: state.MaxHLC()}
	k := testKey("a", "")
	for _, err := range s.Merge(t.Context(), []MergeRequest{
		{Key: k, State: state, SenderProcessID: s.ProcessID()}, {Key: k, State: purged, SenderProcessID: s.ProcessID()},
	}) {
		must(t, err)
	}
	if got := s.get(t, k); !got.IsEmpty() {
		t.Fatalf("the item was not removed: %v", got)
	}
	clear(received)
	s.wantSegmentItems(t, s.finishSegment(t), map[string]string{"a": "brief"})
}

// An idle store ends its segment only at the archiver's next tick, which a drop can precede.
func TestSegmentBeforeDropKeepsItsItems(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
	s.finishSegment(t)
	key := testKey("a", "")
	s.overwrite(t, key, "1")
	s.time.advance(time.Second)
	must(t, s.clock.Observe(s.clock.Peek())) // the drop arrives
	must(t, s.DropBucket(t.Context(), key.Bucket))
	must(t, s.BackupChangeLog().MaybeRotate())
	for range 2 { // first from the retained records, then from the snapshot
		s.wantSegmentItems(t, s.BackupChangeLog().FinishedSegments()[1], map[string]string{"a": "1"})
	}
}
