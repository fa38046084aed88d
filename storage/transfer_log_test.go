package storage

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// halfRingTransfer returns a Transfer for the first or second half of the token space.
func halfRingTransfer(second bool, n int, origin uint64) Transfer {
	if second {
		return Transfer{FirstToken: 1 << 63, LastToken: math.MaxUint64, Group: n, OriginEpoch: origin}
	}
	return Transfer{LastToken: 1<<63 - 1, Group: n, OriginEpoch: origin}
}

// Transfer records survive a crash. Completing a transfer deletes its progress records, but not
// those of other transfers.
func TestTransfersAreDurable(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	ctx := context.Background()
	a, b := halfRingTransfer(false, 3, 5), halfRingTransfer(true, 3, 5)
	progress := TransferProgress{Transfer: a, Source: testNodeID(1), Epoch: 6, LowWatermark: 7, GCThreshold: 8,
		Cursor: []byte("some key"), Done: true}
	other := TransferProgress{Transfer: b, Source: testNodeID(2), Epoch: 6}
	for _, p := range []TransferProgress{progress, other} {
		if err := s.TransferLog().SetProgress(ctx, p); err != nil {
			t.Fatal(err)
		}
	}
	c := halfRingTransfer(true, 3, 4)
	if err := s.TransferLog().MarkComplete(ctx, CompletedTransfer{c, 2, false}); err != nil { // also syncs the unsynced progress records
		t.Fatal(err)
	}
	after := openTestStore(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	got, err := after.TransferLog().Progress(a)
	if err != nil || len(got) != 1 || fmt.Sprint(got[0]) != fmt.Sprint(progress) {
		t.Fatalf("got %+v, %v, want %+v", got, err, progress)
	}
	if transfers, err := after.TransferLog().Within(3, 0, math.MaxUint64); err != nil || !slices.Equal(transfers, []Transfer{c, a, b}) {
		t.Fatalf("transfers with records: %+v, %v", transfers, err)
	}
	if err := s.TransferLog().MarkComplete(ctx, CompletedTransfer{a, 2, true}); err != nil {
		t.Fatal(err)
	}
	after = openTestStore(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	completed, err := after.TransferLog().Completed()
	if err != nil || !slices.Equal(completed, []CompletedTransfer{{c, 2, false}, {a, 2, true}}) {
		t.Fatalf("complete %+v, %v", completed, err)
	}
	for m, want := range map[Transfer]int{a: 0, b: 1} {
		if checkpoints, err := after.TransferLog().Progress(m); err != nil || len(checkpoints) != want {
			t.Fatalf("checkpoints of %+v: %+v, %v", m, checkpoints, err)
		}
	}
	if transfers, err := after.TransferLog().Within(3, 0, math.MaxUint64); err != nil || !slices.Contains(transfers, a) {
		t.Fatalf("transfers with records: %+v, %v", transfers, err)
	}
	if err := s.TransferLog().Delete(ctx, a, b, c); err != nil {
		t.Fatal(err)
	}
	completed, err = s.TransferLog().Completed()
	transfers, merr := s.TransferLog().Within(3, 0, math.MaxUint64)
	if err := errors.Join(err, merr); err != nil || len(completed)+len(transfers) > 0 {
		t.Fatalf("%v and %v are left, %v", completed, transfers, err)
	}
}

// Finding the transfers of one partition does not read those of the others, or dropping all partitions would
// take quadratic time.
func TestTransfersWithinRange(t *testing.T) {
	const numPartitions, size = 256, 1 << 56
	s := openTestStore(t, vfs.NewMem())
	span := func(group int, origin, first, last uint64) Transfer {
		return Transfer{FirstToken: first * size, LastToken: last*size + (size - 1), Group: group, OriginEpoch: origin}
	}
	completed := []CompletedTransfer{{span(3, 1, 0, numPartitions-1), 2, false}, {span(3, 2, 6, 9), 2, false}, {span(5, 4, 6, 6), 2, false}}
	for p := range uint64(numPartitions) {
		completed = append(completed, CompletedTransfer{span(3, 4, p, p), 2, false}, CompletedTransfer{span(3, 8, p, p), 2, false})
	}
	must(t, s.TransferLog().MarkComplete(t.Context(), completed...))
	for source := range 2 {
		must(t, s.TransferLog().SetProgress(t.Context(), TransferProgress{Transfer: span(3, 9, 7, 7), Source: NodeID{byte(source)}}))
	}
	before, r := s.Metrics().RecordsExamined, span(3, 0, 6, 7)
	got, err := s.TransferLog().Within(3, r.FirstToken, r.LastToken)
	want := []Transfer{span(3, 4, 6, 6), span(3, 4, 7, 7), span(3, 8, 6, 6), span(3, 8, 7, 7), span(3, 9, 7, 7)}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	if read := s.Metrics().RecordsExamined - before; read == 0 || read > 30 {
		t.Errorf("read %d records, want at most 30", read)
	}
}

// Corrupt transfer records are ignored, and invalid transfers are rejected.
func TestInvalidTransfers(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	ctx := context.Background()
	m := halfRingTransfer(false, 3, 5)
	if err := errors.Join(s.TransferLog().MarkComplete(ctx, CompletedTransfer{m, 2, false}), s.TransferLog().SetProgress(ctx,
		TransferProgress{Transfer: halfRingTransfer(true, 3, 5), Source: testNodeID(1)})); err != nil {
		t.Fatal(err)
	}
	s.setRaw(t, transferKey(transferCompleteKind, m), []byte("no record"))
	s.setRaw(t, append(transferKey(transferProgressKind, halfRingTransfer(true, 3, 5)), 1, 2), []byte("no record"))
	if completed, err := s.TransferLog().Completed(); err != nil || len(completed) != 0 {
		t.Errorf("a corrupt completion record was returned: %v, %v", completed, err)
	}
	if list, err := s.TransferLog().Progress(halfRingTransfer(true, 3, 5)); err != nil || len(list) != 1 {
		t.Errorf("one of two records can be read, got %v, %v", list, err)
	}
	for _, m := range []Transfer{
		{FirstToken: 1, LastToken: 1<<63 - 1, Group: 3},
		{LastToken: 1 << 63, Group: 3},
		{FirstToken: 1 << 63, LastToken: 1<<63 - 1, Group: 3},
		{LastToken: math.MaxUint64},
	} {
		if s.TransferLog().MarkComplete(ctx, CompletedTransfer{m, 1, false}) == nil ||
			s.TransferLog().SetProgress(ctx, TransferProgress{Transfer: m}) == nil {
			t.Errorf("%+v was accepted", m)
		}
	}
}

// DropRange removes a range and its leaves. It keeps other buckets, other tokens, items with hints
// and quarantined items.
func TestDropRange(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	ctx := context.Background()
	var inside, outside []Key
	for i := range 600 {
		k := testKey(fmt.Sprint("p", i), "s")
		s.put(t, k, s.newWrite("v"))
		if k.Token < 1<<63 {
			inside = append(inside, k)
		} else {
			outside = append(outside, k)
		}
	}
	other := bucketKey(8, "p0", "s")
	s.put(t, other, s.newWrite("v"))
	hinted, broken := inside[0], inside[1]
	if err := errors.Join(s.HintStore().Add(ctx, hinted, testNodeID(9), 3),
		s.FaultInjector().InjectCorruption(ctx, broken)); err != nil {
		t.Fatal(err)
	}
	_, err := s.Quarantine().AddCorruptRecord(ctx, AppendKey(nil, broken))
	must(t, err)
	free := func(int) error { return nil }
	if _, err := s.DropRange(ctx, []uint64{7}, 0, LeafCount/2-1, func() bool { return false }, free); !errors.Is(err,
		ErrDropCanceled) {
		t.Fatalf("got %v, want ErrDropCanceled", err)
	}
	if got, err := s.Get(ctx, inside[2]); err != nil || len(got.Versions) == 0 {
		t.Fatalf("a canceled DropRange deleted an item: %v", err)
	}
	done, err := s.DropRange(ctx, []uint64{7}, 0, LeafCount/2-1, func() bool { return true }, free)
	if err != nil || done.DroppedItems != len(inside)-2 || done.SkippedItems != 2 || done.BytesRead == 0 {
		t.Fatalf("dropped %+v of %d, %v", done, len(inside), err)
	}
	for _, k := range inside[2:] {
		if got, err := s.Get(ctx, k); err != nil || len(got.Versions) > 0 {
			t.Fatalf("an item is still there: %v", err)
		}
	}
	for _, k := range append(outside, hinted, other) {
		if got, err := s.Get(ctx, k); err != nil || len(got.Versions) != 1 {
			t.Fatalf("DropRange deleted an item that it must keep: %v", err)
		}
	}
	if hints := s.HintStore().Stats(); len(hints) != 1 || hints[0].Items != 1 {
		t.Errorf("hints %+v", hints)
	}
	found, err := s.MerkleTrees().Recount(ctx, LeafRange{Bucket: 7, Last: LeafCount - 1}, free)
	if err != nil || found.CorrectedLeaves > 0 || found.QuarantinedItems != 1 {
		t.Errorf("the Merkle leaves do not match the remaining items: %+v, %v", found, err)
	}
	if got, err := s.Buckets(); err != nil || !slices.Equal(got, []uint64{7, 8}) {
		t.Errorf("buckets %v, %v", got, err)
	}
}

// A replica that has a GC threshold but no low watermark reports zero watermarks, yet rejects
// versions that may have been purged elsewhere.
func TestGCThresholdWithoutLowWatermark(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	ctx := context.Background()
	if err := s.WatermarkStore().Set(ctx, 0, []Watermarks{{Group: 3, GCThreshold: 9}}); err != nil {
		t.Fatal(err)
	}
	k := testKey("p", "s")
	r, c, err := s.Put(ctx, PutRequest{Key: k, Write: s.newWrite("v"), Group: 3, Sync: true})
	if err = errors.Join(err, c.Wait(ctx)); err != nil || r.State.Floor != 0 || r.State.PurgeLevel != 0 {
		t.Fatalf("reported low watermark %v and GC threshold %v, want zero: %v", r.State.Floor, r.State.PurgeLevel, err)
	}
	old, _ := causal.Mint(causal.Siblings, causal.State{}, 1, 5, s.newWrite("old"))
	for _, c := range []struct {
		lowWatermark causal.HLC
		want         string
	}{{8, ""}, {9, "old"}} { // the sender's low watermark must reach the GC threshold
		late := testKey(fmt.Sprint("late", c.lowWatermark), "s")
		merge := MergeRequest{Key: late, State: old.WithWatermarksFrom(causal.State{Floor: c.lowWatermark}), Group: 3,
			Sync: true}
		if err := errors.Join(s.Merge(ctx, []MergeRequest{merge})...); err != nil {
			t.Fatal(err)
		}
		got, err := s.Get(ctx, late)
		if err != nil {
			t.Fatal(err)
		}
		wantValues(t, got, c.want)
	}
}

// A bucket is listed as long as it has an item, even a quarantined one that its leaf does not
// count.
func TestBucketsWithDamagedItems(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	ctx := context.Background()
	only := testKey("only", "")
	only.Bucket++
	for _, k := range []Key{testKey("p", ""), only} {
		s.put(t, k, s.newWrite("v"))
	}
	want := func(buckets ...uint64) {
		t.Helper()
		if got, err := s.Buckets(); err != nil || !slices.Equal(got, buckets) {
			t.Errorf("buckets %v, %v; want %v", got, err, buckets)
		}
	}
	want(only.Bucket-1, only.Bucket)
	must(t, s.FaultInjector().InjectCorruption(ctx, only))
	if _, err := s.Quarantine().AddCorruptRecord(ctx, AppendKey(nil, only)); err != nil {
		t.Fatal(err)
	}
	if s.MerkleTrees().HasItems([]uint64{only.Bucket}, 0, LeafCount-1) {
		t.Fatal("the leaf counts a damaged item: this test shows nothing")
	}
	want(only.Bucket-1, only.Bucket)
	must(t, s.DropBucket(ctx, only.Bucket))
	want(only.Bucket - 1)
}
