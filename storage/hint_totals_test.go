package storage

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// checkHintTotals compares the stored totals with a scan of the hints.
func (s *testStore) checkHintTotals(t testing.TB) {
	t.Helper()
	want := newHintTotals()
	must(t, s.engine.forEachRecord([]byte{hintPrefix}, []byte{hintPrefix + 1}, func(key, value []byte) (bool, error) {
		h, err := decodeHint(key, value)
		want.add(h.usage(1))
		return true, err
	}))
	must(t, s.engine.forEachRecord(hintTotalPrefix, prefixEnd(hintTotalPrefix), func(key, value []byte) (bool, error) {
		got, _ := decodeHintTotal(key, value)
		id := hintTotalID{got.target, got.bucket}
		if w := want.totals[id]; got.numHints != w.numHints || got.bytes != w.bytes || got.epoch > w.oldestEpoch {
			t.Errorf("stored total %+v, want %+v", got, w)
		}
		delete(want.totals, id)
		return true, nil
	}))
	if len(want.totals) > 0 {
		t.Errorf("missing totals: %+v", want.totals)
	}
}

// addFallbackCopies stores n hinted items.
func (s *testStore) addFallbackCopies(t testing.TB, bucket uint64, target NodeID, n int) {
	t.Helper()
	state := s.remoteState(t, "v")
	merges := make([]MergeRequest, n)
	for i := range merges {
		key := bucketKey(bucket, "p", fmt.Sprint(target[0], i))
		merges[i] = MergeRequest{Key: key, State: state, FallbackFor: target, Epoch: 3, Sync: true}
	}
	must(t, errors.Join(s.Merge(t.Context(), merges)...))
}

func TestHintBacklogIsNotScanned(t *testing.T) {
	blocksRead := func(n int) int64 {
		fs := vfs.NewCrashableMem()
		s := openTestStore(t, fs)
		s.addFallbackCopies(t, 7, testNodeID(2), n)
		s.addFallbackCopies(t, 8, testNodeID(2), 5)
		s.addFallbackCopies(t, 7, testNodeID(1), 1)
		s.addFallbackCopies(t, 7, testNodeID(3), 1)
		must(t, dbOf(s.engine).Compact(t.Context(), []byte{0}, []byte{255}, false))

		s = openTestStore(t, fs.CrashClone(vfs.CrashCloneCfg{}))
		found := 0
		backlogs, err := s.HintStore().ForEachUndeliveredUpTo(t.Context(), causal.MaxHLC,
			func(NodeID, uint64, uint64) bool { return true }, func(_, _ uint64) { found++ })
		must(t, err)
		if found != 2 || len(backlogs) != 2 || backlogs[0].Target != testNodeID(2) || backlogs[0].OldestEpoch != 3 {
			t.Errorf("found %d hints and the backlogs %+v", found, backlogs)
		}
		must(t, s.HintStore().dropBucket(t.Context(), 8))
		cache := dbOf(s.engine).Metrics().BlockCache
		must(t, s.DropBucket(t.Context(), 8))
		if stats := s.HintStore().Stats(); stats[1].Items != int64(n+5) {
			t.Errorf("got %+v, want a backlog of %d", stats, n+5)
		}
		must(t, s.DropBucket(t.Context(), 7))
		if stats := s.HintStore().Stats(); len(stats) > 0 {
			t.Errorf("hints remain after all buckets were dropped: %+v", stats)
		}
		s.checkHintUsage(t)
		return cache.Misses
	}
	small := blocksRead(1100)
	large := blocksRead(11_000)
	t.Logf("blocks read: %d and %d", small, large)
	if large > 2*small {
		t.Errorf("read %d blocks, but %d with ten times the hints", small, large)
	}
}

// Handoff to a slow target can keep up without ever emptying the queue. Only the hints of old writes may
// then hold back a watermark round.
func TestRecentBacklogIsScanned(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	old := s.remoteState(t, "old")
	s.addFallbackCopies(t, 7, testNodeID(1), maxScannedHints+1)
	must(t, errors.Join(s.Merge(t.Context(),
		[]MergeRequest{{Key: bucketKey(8, "p", ""), State: old, FallbackFor: testNodeID(1), Epoch: 3}})...))
	var found []uint64
	backlogs, err := s.HintStore().ForEachUndeliveredUpTo(t.Context(), old.MaxHLC(),
		func(NodeID, uint64, uint64) bool { return true }, func(bucket, _ uint64) { found = append(found, bucket) })
	if err != nil || len(backlogs) != 0 || len(found) != 1 || found[0] != 8 {
		t.Errorf("found hints in %v and the backlogs %+v (%v), want one hint in bucket 8", found, backlogs, err)
	}
}

// Once the cluster metadata forgets a dropped bucket, a backlog in it would stop all watermark rounds.
func TestOrphanHintsAreNoBacklog(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.addFallbackCopies(t, 7, testNodeID(1), maxScannedHints+1)
	s.addFallbackCopies(t, 8, testNodeID(1), 1)
	must(t, s.DropBucket(t.Context(), 8))
	backlogs, err := s.HintStore().ForEachUndeliveredUpTo(t.Context(), causal.MaxHLC, nil, nil)
	if err != nil || len(backlogs) != 1 || backlogs[0].Bucket != 7 {
		t.Errorf("got %+v (%v), want only bucket 7", backlogs, err)
	}
}

func TestHintTotalsSurviveCrashes(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	s.addFallbackCopies(t, 7, testNodeID(1), maxScannedHints+1)
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			for i := range 100 {
				s.put(t, testKey(fmt.Sprint(w, i), ""), s.newWrite("x"), testNodeID(1))
			}
		})
	}
	for range 3 {
		crashed := fs.CrashClone(vfs.CrashCloneCfg{})
		openTestStore(t, crashed).checkHintUsage(t)
	}
	writers.Wait()
	s.checkHintUsage(t)
}

func TestHintBacklogIsRecounted(t *testing.T) {
	for _, cause := range []string{"downgrade", "corrupt total", "corrupt hint"} {
		t.Run(cause, func(t *testing.T) {
			fs := vfs.NewMem()
			s := openTestStore(t, fs)
			s.addFallbackCopies(t, 7, testNodeID(1), maxScannedHints+2)
			s.addFallbackCopies(t, 8, testNodeID(1), 1)
			h := s.hints(t, testNodeID(1))[0]
			key := appendHintKey(nil, h.Target, h.CreatedAt, h.Key)
			switch cause {
			case "corrupt total":
				s.setRaw(t, hintTotalID{h.Target, 8}.key(), []byte("damaged"))
			case "corrupt hint":
				s.setRaw(t, key, []byte("damaged"))
				if _, err := s.HintStore().List(h.Target, nil, 1); err == nil {
					t.Fatal("List did not report the corrupt hint")
				}
			}
			mustClose(t, s)
			if cause == "downgrade" {
				e, err := openEngine(s.engine.opts)
				must(t, err)
				must(t, dbOf(e).Delete(key, pebble.Sync))
				must(t, e.shutdown())
			}
			openTestStore(t, fs).checkHintUsage(t)
		})
	}
}

func TestOverflowHint(t *testing.T) {
	const quota = 1000
	fs := vfs.NewCrashableMem()
	withQuota := func(o *Options) { o.HintBytesPerTarget = quota }
	s := openTestStore(t, fs, withQuota)
	target := testNodeID(1)
	for i := range 20 {
		_, c, err := s.Put(t.Context(), PutRequest{
			Key: testKey(fmt.Sprint(i), ""), Write: s.newWrite("x"), Sync: true,
			HintTargets: []NodeID{target}, MaySkipHints: true, Epoch: 5,
		})
		must(t, err)
		must(t, c.Wait(t.Context()))
	}
	skip := func() error { return s.HintStore().AddWithinQuota(t.Context(), testKey("19", ""), target, 4) }
	must(t, skip())

	fs = fs.CrashClone(vfs.CrashCloneCfg{})
	s = openTestStore(t, fs, withQuota)
	hs := s.HintStore()
	if stats := hs.Stats()[0]; stats.Bytes > quota || stats.Items != int64(len(s.hints(t, target))+1) {
		t.Fatalf("got %+v", stats)
	}
	for name, repair := range map[string]func() error{
		"a failed repair":        func() error { return errors.New("failed") },
		"a skip during a repair": skip,
	} {
		_ = hs.DeliverOverflow(t.Context(), hs.Overflows()[0], repair)
		if got := hs.Overflows(); len(got) != 1 || got[0].Epoch != 4 {
			t.Fatalf("after %s: %+v", name, got)
		}
	}
	must(t, hs.DeliverOverflow(t.Context(), hs.Overflows()[0], func() error { return nil }))
	mustClose(t, s)
	if got := openTestStore(t, fs).HintStore().Overflows(); len(got) > 0 {
		t.Errorf("after a repair: %+v", got)
	}
}

func TestBacklogCoversOnlyItsTokens(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	s.addFallbackCopies(t, 7, testNodeID(1), maxScannedHints+1)
	crowded, single := bucketKey(7, "p", ""), bucketKey(7, "q", "")
	wantCovered := func(k Key, want bool) {
		t.Helper()
		backlogs, err := s.HintStore().ForEachUndeliveredUpTo(t.Context(), causal.MaxHLC, nil, nil)
		if err != nil || len(backlogs) != 1 || backlogs[0].MayCover(k.Token, k.Token) != want {
			t.Fatalf("got %+v (%v); want that covering %s is %t", backlogs, err, k.Partition, want)
		}
	}
	wantCovered(crowded, true)
	wantCovered(single, false)
	s.put(t, single, s.newWrite("x"), testNodeID(1))
	wantCovered(single, true)

	mustClose(t, s)
	s = openTestStore(t, fs)
	wantCovered(crowded, true)
	must(t, s.HintStore().LocateBacklogs(t.Context()))
	wantCovered(single, true)
	hints := s.hints(t, testNodeID(1))
	s.mustAckHint(t, hints[len(hints)-1], s.get(t, single).Digest(), true)
	wantCovered(single, false)
	wantCovered(crowded, true)
}
