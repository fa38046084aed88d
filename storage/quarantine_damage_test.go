package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/protocol/register"
)

// quarantineCorrupt quarantines all records that were detected as corrupt, and returns how many it
// quarantined.
func (s *testStore) quarantineCorrupt(t testing.TB) int {
	t.Helper()
	done, err := s.Quarantine().AddCorruptRecords(context.Background(), s.Quarantine().TakeCorruptKeys())
	must(t, err)
	return len(done)
}

// wantQuarantined checks that exactly the given items are quarantined.
func (s *testStore) wantQuarantined(t testing.TB, want ...Key) {
	t.Helper()
	got, err := s.Quarantine().List(nil, 100)
	must(t, err)
	same := func(a, b Key) bool { return bytes.Equal(AppendKey(nil, a), AppendKey(nil, b)) }
	if !slices.EqualFunc(got, want, same) {
		t.Fatalf("quarantined keys are %v, want %v", got, want)
	}
}

// wantCorruptRecordErrors checks that operations on k return a *CorruptRecordError, so that the
// item is reported as neither present nor absent.
func (s *testStore) wantCorruptRecordErrors(t testing.TB, k Key) {
	t.Helper()
	ctx := context.Background()
	_, getErr := s.Get(ctx, k)
	_, _, _, digestErr := s.StartGetDigest(k, register.Standing{})
	_, _, rangeErr := s.Range(ctx, RangeRequest{Bucket: k.Bucket})
	_, _, putErr := s.Put(ctx, PutRequest{Key: k, Write: s.newWrite("z")})
	for what, err := range map[string]error{
		"get": getErr, "digest": digestErr, "range": rangeErr, "put": putErr,
		"add hint": s.HintStore().Add(ctx, k, testNodeID(1),
			1),
	} {
		var corrupt *CorruptRecordError
		if !errors.As(err, &corrupt) || string(corrupt.Key) != string(AppendKey(nil, k)) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// wantCleanRecount recomputes the Merkle leaves from the items. It checks that no leaf needs
// correction, no new corruption is found, and the given number of items are quarantined.
func (s *testStore) wantCleanRecount(t testing.TB, damaged int) {
	t.Helper()
	found, err := s.MerkleTrees().Recount(context.Background(), LeafRange{WholeStore: true}, noDelay)
	if err != nil || found.CorrectedLeaves != 0 || found.CorruptItems != 0 || found.QuarantinedItems != damaged {
		t.Fatalf("recount: %+v, %v; want %d damaged and nothing wrong", found, err, damaged)
	}
}

// openWithQuarantinedItem returns a store with one quarantined item that shares its leaf with a healthy item. It
// also returns the quarantined item's key and corrupt bytes.
func openWithQuarantinedItem(t *testing.T, fs vfs.FS) (*testStore, Key, []byte) {
	t.Helper()
	s := openTestStore(t, fs)
	k := keyInSameLeaf("p", 0)
	s.put(t, k, s.newWrite("lost"))
	s.put(t, keyInSameLeaf("p", 1), s.newWrite("sound"))
	s.put(t, testKey("elsewhere", ""), s.newWrite("sound"))
	must(t, s.FaultInjector().InjectCorruption(context.Background(), k))
	must(t, dbOf(s.engine).Flush()) // move the corrupt value into a blob file
	bad, err := s.engine.read(AppendKey(nil, k))
	must(t, err)
	if _, err := s.Get(context.Background(), k); err == nil {
		t.Fatal("the corruption was not detected")
	}
	<-s.Quarantine().CorruptionDetected()
	if n := s.quarantineCorrupt(t); n != 1 {
		t.Fatalf("%d records quarantined", n)
	}
	return s, k, bad
}

// Until it is repaired, a quarantined record accepts merges but fails reads and puts, and is left
// out of the Merkle tree. The test checks this again after a power loss at every step.
func TestQuarantinedRecordLifecycle(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s, k, bad := openWithQuarantinedItem(t, fs)
	check := func(t *testing.T, s *testStore) {
		t.Helper()
		s.wantCorruptRecordErrors(t, k)
		s.wantCleanRecount(t, 1)
		s.wantQuarantined(t, k)
		s.checkMerkleLeaves(t)
		items, _, _, err := s.MerkleTrees().LeafItems(context.Background(), []uint64{k.Bucket}, LeafOf(k.Token),
			LeafOf(k.Token), nil, 10)
		if err != nil || len(items) != 1 {
			t.Errorf("%d items in the leaf, %v", len(items), err)
		}
		var kept []QuarantinedRecord
		must(t, s.forEachQuarantined(func(q QuarantinedRecord) error {
			kept = append(kept, QuarantinedRecord{bytes.Clone(q.Key), bytes.Clone(q.Value)})
			return nil
		}))
		if len(kept) != 1 || !bytes.Equal(kept[0].Key, AppendKey(nil, k)) || !bytes.Equal(kept[0].Value, bad) {
			t.Errorf("the quarantine has %x", kept)
		}
		if len(s.Quarantine().TakeCorruptKeys()) != 0 {
			t.Error("a quarantined record was reported as corrupt again")
		}
	}
	check(t, s)
	checkAfterCrash(t, fs, check)
	theirs := s.remoteState(t, "merged")
	s.merge(t, MergeRequest{Key: k, State: theirs, Sync: true})
	check(t, s)
	checkAfterCrash(t, fs, check)
	if again, err := s.Quarantine().AddCorruptRecord(context.Background(), AppendKey(nil, k)); err != nil || again {
		t.Errorf("quarantined again: %v, %v", again, err)
	}
	repaired, err := s.Quarantine().Repair(context.Background(),
		RepairRequest{Key: k, State: s.remoteState(t, "fetched")})
	if err != nil || !repaired {
		t.Fatalf("repaired %v, %v", repaired, err)
	}
	checkRepaired := func(t *testing.T, s *testStore) {
		t.Helper()
		wantValues(t, s.get(t, k), "merged,fetched")
		s.wantQuarantined(t)
		s.checkMerkleLeaves(t)
		s.wantCleanRecount(t, 0)
	}
	checkRepaired(t, s)
	checkAfterCrash(t, fs, checkRepaired)
	if repaired, err := s.Quarantine().Repair(context.Background(),
		RepairRequest{Key: k, State: s.remoteState(t, "late")}); err != nil || repaired {
		t.Errorf("an intact item was repaired: %v, %v", repaired, err)
	}
	s.put(t, k, s.newWrite("new"))
	wantValues(t, s.get(t, k), "merged,fetched,new")
	s.checkMerkleLeaves(t)
}

// A corrupt record rejects repairs and merges until it is quarantined, so that neither its bytes
// nor the incoming state are silently lost.
func TestRepairRequiresQuarantine(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	s.put(t, k, s.newWrite("x"))
	must(t, s.FaultInjector().InjectCorruption(context.Background(), k))
	var corrupt *CorruptRecordError
	if _, err := s.Quarantine().Repair(context.Background(),
		RepairRequest{Key: k, State: s.remoteState(t, "y")}); !errors.As(err,
		&corrupt) {
		t.Errorf("got %v", err)
	}
	if err := s.Merge(context.Background(), []MergeRequest{{Key: k,
		State: s.remoteState(t, "y")}})[0]; !errors.As(err, &corrupt) {
		t.Errorf("got %v", err)
	}
	if n := s.quarantineCorrupt(t); n != 1 {
		t.Errorf("%d quarantined", n)
	}
}

// Repair deletes a quarantined item if no replica has it, or if this node does not need to keep it.
func TestRepairDeletesUnneededItem(t *testing.T) {
	for name, m := range map[string]func(*testStore) RepairRequest{
		"nobody has it": func(*testStore) RepairRequest { return RepairRequest{} },
		"not an owner": func(s *testStore) RepairRequest {
			return RepairRequest{State: s.remoteState(t, "x"), DropIfHandedOff: true}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, k, _ := openWithQuarantinedItem(t, vfs.NewMem())
			req := m(s)
			req.Key = k
			if repaired, err := s.Quarantine().Repair(context.Background(), req); err != nil || !repaired {
				t.Fatalf("repaired %v, %v", repaired, err)
			}
			if n := len(s.get(t, k).Versions); n != 0 {
				t.Errorf("%d versions", n)
			}
			if value, err := s.engine.read(AppendKey(nil, k)); value != nil || err != nil {
				t.Errorf("left: %x, %v", value, err)
			}
			s.wantQuarantined(t)
			s.checkMerkleLeaves(t)
		})
	}
}

// Hints created after a record was quarantined can be handed off. Older hints stay pending until
// the record is repaired.
func TestHintsOfQuarantinedRecord(t *testing.T) {
	ctx := context.Background()
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	s.put(t, k, s.newWrite("lost"), testNodeID(1))
	must(t, s.FaultInjector().InjectCorruption(ctx, k))
	_, err := s.Get(ctx, k)
	if s.quarantineCorrupt(t); err == nil {
		t.Fatal("the corruption was not detected")
	}
	state := s.remoteState(t, "merged")
	s.merge(t, MergeRequest{Key: k, State: state, FallbackFor: testNodeID(2), Sync: true})
	old, fresh := s.hints(t, testNodeID(1))[0], s.hints(t, testNodeID(2))[0]
	var corrupt *CorruptRecordError
	if _, _, err := s.HintStore().ItemState(ctx, old); !errors.As(err, &corrupt) {
		t.Errorf("hint created before the quarantine: %v", err)
	}
	if ok, err := s.AckHint(ctx, old, state.Digest(), true); ok || !errors.As(err, &corrupt) {
		t.Errorf("ack of the hint created before the quarantine: %v, %v", ok, err)
	}
	got, pending, err := s.HintStore().ItemState(ctx, fresh)
	if err != nil || !pending || got.Digest() != state.Digest() {
		t.Fatalf("hint created after the quarantine: %v, %v, %v", got, pending, err)
	}
	if ok, err := s.AckHint(ctx, fresh, state.Digest(), true); !ok || err != nil {
		t.Errorf("the hint created after the quarantine was not deleted: %v", err)
	}
	s.wantCorruptRecordErrors(t, k)
	s.wantQuarantined(t, k)
	if ok, err := s.Quarantine().Repair(ctx, RepairRequest{Key: k, DropIfHandedOff: true}); err != nil || !ok {
		t.Fatal(ok, err)
	}
	if _, pending, err := s.HintStore().ItemState(ctx, old); pending || err != nil {
		t.Errorf("after it was repaired: %v, %v", pending, err)
	}
	if ok, err := s.AckHint(ctx, old, state.Digest(), true); !ok || err != nil {
		t.Errorf("after it was repaired: %v, %v", ok, err)
	}
	if stats := s.HintStore().Stats(); len(stats) != 0 {
		t.Errorf("hints left: %+v", stats)
	}
}

// A record that is corrupt on disk but intact in the cache is rewritten from the cache.
func TestQuarantineRestoresFromCache(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := keyInSameLeaf("p", 0)
	s.put(t, k, s.newWrite("x"))
	s.put(t, keyInSameLeaf("p", 1), s.newWrite("y"))
	b := s.engine.newBatch() // bypasses cache invalidation
	must(t, b.Set(AppendKey(nil, k), []byte("nonsense"), nil))
	_, err := s.engine.apply(b, true, stripeIndex(k.Token))
	must(t, err)
	found, _, _, err := s.MerkleTrees().Scrub(context.Background(),
		ScrubPosition{Bucket: k.Bucket, Leaf: LeafOf(k.Token)}, noDelay)
	if err != nil || found.CorruptItems != 1 || found.CorrectedLeaves != 1 {
		t.Fatalf("%+v, %v", found, err)
	}
	if n := s.quarantineCorrupt(t); n != 0 {
		t.Errorf("%d records damaged", n)
	}
	s.engine.cache.beginWrite(&batch{invalidatesWholeCache: true})
	s.engine.cache.endWrite(&batch{invalidatesWholeCache: true}, false)
	wantValues(t, s.get(t, k), "x")
	s.checkMerkleLeaves(t)
	s.wantCleanRecount(t, 0)
	s.wantQuarantined(t)
}

// A record with an invalid item key is moved to the quarantine and leaves no item to repair.
func TestQuarantineInvalidKey(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	bad := append(AppendKey(nil, testKey("a", "")), 'x')
	s.setRaw(t, bad, []byte("nonsense"))
	if damaged, err := s.Quarantine().AddCorruptRecord(context.Background(), bad); err != nil || !damaged {
		t.Fatal(damaged, err)
	}
	s.wantQuarantined(t)
	if _, _, err := s.Range(context.Background(), RangeRequest{Bucket: 7}); err != nil {
		t.Error(err)
	}
	for _, k := range [][]byte{nil, []byte("d"), []byte("hint"), AppendKey(nil, testKey("none", ""))} {
		if damaged, err := s.Quarantine().AddCorruptRecord(context.Background(), k); err != nil || damaged {
			t.Errorf("%x: %v, %v", k, damaged, err)
		}
	}
}

// The quarantine keeps the newest records that fit within its size limit, including after a
// restart.
func TestQuarantineIsBounded(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	s.quarantine.savedRecords.maxBytes = 8 << 10
	ctx := context.Background()
	damage := func(name string, size int) {
		t.Helper()
		k := testKey(name, "")
		s.put(t, k, s.newWrite(strings.Repeat("v", size)))
		must(t, s.FaultInjector().InjectCorruption(ctx, k))
		if damaged, err := s.Quarantine().AddCorruptRecord(ctx, AppendKey(nil, k)); err != nil || !damaged {
			t.Fatal(damaged, err)
		}
	}
	names := func() (got []string) {
		must(t, s.forEachQuarantined(func(q QuarantinedRecord) error {
			k, err := DecodeKey(q.Key)
			got = append(got, string(k.Partition))
			return err
		}))
		return got
	}
	for i := range 4 {
		damage(fmt.Sprint(i), 1500)
	}
	damage("large", 9<<10)
	if got := names(); !slices.Equal(got, []string{"1", "2", "3"}) {
		t.Errorf("kept: %q", got)
	}
	if f := s.Quarantine().Stats(); f.QuarantineDropped != 2 || f.QuarantineBytes < 6<<10 || f.QuarantineBytes > 8<<10 {
		t.Errorf("%+v", f)
	}
	mustClose(t, s)
	s = openTestStore(t, fs)
	s.quarantine.savedRecords.maxBytes = 8 << 10
	damage("4", 1500)
	if got := names(); !slices.Equal(got, []string{"2", "3", "4"}) {
		t.Errorf("kept after a restart: %q", got)
	}
	must(t, s.DropBucket(ctx, 7))
	if got := names(); len(got) != 0 || s.Quarantine().Stats().QuarantineBytes != 0 {
		t.Errorf("kept of a dropped bucket: %q", got)
	}
	s.wantQuarantined(t)
}

// The set of detected corrupt keys is bounded, and List resumes after the last key of the previous
// page.
func TestCorruptKeyLimitAndListPaging(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	for i := range maxCorruptKeys + 10 {
		s.engine.corruptKeys.add(fmt.Append(nil, i))
	}
	if n := len(s.Quarantine().TakeCorruptKeys()); n != maxCorruptKeys {
		t.Errorf("%d corrupt keys recorded", n)
	}
	for i := range 5 {
		k := keyInSameLeaf("p", i)
		s.put(t, k, s.newWrite("x"))
		must(t, s.FaultInjector().InjectCorruption(context.Background(), k))
		_, err := s.Quarantine().AddCorruptRecord(context.Background(), AppendKey(nil, k))
		must(t, err)
	}
	seen := map[string]bool{}
	for after := (*Key)(nil); ; {
		page, err := s.Quarantine().List(after, 2)
		must(t, err)
		if len(page) == 0 {
			break
		}
		for _, k := range page {
			seen[string(k.Partition)] = true
		}
		after = &page[len(page)-1]
	}
	if len(seen) != 5 {
		t.Errorf("listed %v", seen)
	}
}

// A scrub pass visits every item once, can resume after a restart, and finds corrupt items and
// incorrect leaves.
func TestScrub(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	ctx := context.Background()
	const items = 400
	for i := range items {
		s.put(t, bucketKey(uint64(7+i%2*30), fmt.Sprint(i), ""), s.newWrite("v"))
	}
	must(t, s.FaultInjector().InjectCorruption(ctx, bucketKey(7, "20", "")))
	must(t, s.FaultInjector().InjectCorruption(ctx, bucketKey(37, "21", "")))
	must(t, dbOf(s.engine).Flush())
	miscounted := leafIDForItem(AppendKey(nil, bucketKey(7, "40", "")))
	wrongLeaf := s.engine.merkleLeaves.get(miscounted).plus(Leaf{Items: 1})
	var all RecountStats
	var read int
	progress := ScrubProgress{
		CurrentStartMillis: testStartMillis, LastStartMillis: testStartMillis - 5, LastEndMillis: testStartMillis - 1,
	}
	for steps := 0; ; steps++ {
		s.setLeafInMemory(miscounted, wrongLeaf) // in memory only, so a restart undoes it
		found, next, more, err := s.MerkleTrees().Scrub(ctx, progress.Position, func(n int) error { read += n; return nil })
		must(t, err)
		all = all.plus(found)
		if !more {
			break
		}
		progress.Position = next
		if steps%100 == 0 {
			must(t, s.MerkleTrees().SaveScrubProgress(progress))
			mustClose(t, s)
			s = openTestStore(t, fs)
			again, err := s.MerkleTrees().ScrubProgress()
			if err != nil || again != progress {
				t.Fatalf("after a restart %+v, want %+v, %v", again, progress, err)
			}
		}
		if steps > 2*LeafCount {
			t.Fatal("the scrub did not finish")
		}
	}
	// Besides the miscounted leaf, the leaves of the two corrupt items are also incorrect.
	if all.Items != items || all.CorruptItems != 2 || all.CorrectedLeaves != 3 || read < items*50 {
		t.Errorf("%+v, %d bytes", all, read)
	}
	s.quarantineCorrupt(t)
	found, _, _, err := s.MerkleTrees().Scrub(ctx, ScrubPosition{Bucket: 38}, noDelay)
	if err != nil || found != (RecountStats{}) {
		t.Errorf("after the last bucket: %+v, %v", found, err)
	}
}

// If the saved scrub progress is corrupt, the pass restarts from the beginning.
func TestCorruptScrubProgressIsIgnored(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	if p, err := s.MerkleTrees().ScrubProgress(); err != nil || p != (ScrubProgress{}) {
		t.Errorf("%+v, %v", p, err)
	}
	s.setRaw(t, metaKey(scrubMetaName), []byte("nonsense"))
	if p, err := s.MerkleTrees().ScrubProgress(); err != nil || p != (ScrubProgress{}) {
		t.Errorf("%+v, %v", p, err)
	}
}

// A scrub that hits a corrupt Pebble block fails the store, like any other read of that block.
func TestScrubOfACorruptBlock(t *testing.T) {
	mem := vfs.NewMem()
	s := openTestStore(t, mem)
	s.put(t, testKey("a", ""), s.newWrite(strings.Repeat("x", 1000)))
	must(t, dbOf(s.engine).Flush())
	mustClose(t, s)
	corruptTables(t, mem)
	s, err := tryOpenTestStore(mem)
	if pebble.IsCorruptionError(err) {
		return // Open already detected the corruption
	}
	must(t, err)
	defer s.Close()
	for at, more := (ScrubPosition{}), true; more && err == nil; {
		_, at, more, err = s.MerkleTrees().Scrub(context.Background(), at, noDelay)
	}
	if !errors.Is(err, ErrFailed) || s.Err() == nil {
		t.Errorf("got %v", err)
	}
}

func FuzzDecodeQuarantined(f *testing.F) {
	k := append([]byte{quarantinePrefix}, make([]byte, 16)...)
	f.Add(append(appendHeader(nil, quarantineFormat), 1, 'd', 'v'))
	f.Add(append(appendHeader(nil, quarantineFormat), 0xFF, 0x01))
	f.Fuzz(func(t *testing.T, value []byte) {
		value = withValidChecksum(k, value)
		q, err := decodeQuarantined(k, value)
		if err == nil && len(q.Key)+len(q.Value) >= len(value) {
			t.Fatalf("%d and %d bytes out of %d", len(q.Key), len(q.Value), len(value))
		}
	})
}

// QuarantinedRecord holds the key and raw bytes of a quarantined record.
type QuarantinedRecord struct{ Key, Value []byte }

// forEachQuarantined visits the saved bytes of quarantined records, by bucket and then oldest first. visit
// must not retain them.
func (s *testStore) forEachQuarantined(visit func(QuarantinedRecord) error) error {
	return s.engine.forEachRecord([]byte{quarantinePrefix}, []byte{quarantinePrefix + 1},
		func(key, value []byte) (bool, error) {
			q, err := decodeQuarantined(key, value)
			if err != nil {
				return false, &CorruptRecordError{
					Key: slices.Clone(key), RecordKind: "entry of the quarantine", Err: err,
				}
			}
			return true, visit(q)
		})
}

func decodeQuarantined(key, value []byte) (QuarantinedRecord, error) {
	body, err := verifyHeader(key, value, quarantineFormat)
	if err != nil {
		return QuarantinedRecord{}, err
	}
	n, body, err := decodeUvarint(body)
	if err != nil {
		return QuarantinedRecord{}, err
	}
	if n > uint64(len(body)) {
		return QuarantinedRecord{}, fmt.Errorf("a key of %d bytes in %d", n, len(body))
	}
	return QuarantinedRecord{Key: body[:n], Value: body[n:]}, nil
}
