package storage

import (
	"bytes"
	"errors"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/merkle"
)

// openWithLeafLog returns a store in which testLeaf is large and has an empty log.
func openWithLeafLog(t *testing.T, fs vfs.FS) *testStore {
	s := openTestStore(t, fs, func(o *Options) { o.MaxChunkItems, o.DiskReserve = 4, testDiskReserve })
	if !s.trees.IsLarge(testLeaf.bucket, int(testLeaf.leaf)) {
		s.fillTestLeaf(t, 10)
	}
	return s
}

func (s *testStore) readLog(t *testing.T, k leafID, since time.Time) (changes int, base merkle.Hash, err error) {
	err = s.trees.ViewLog(t.Context(), k.bucket, int(k.leaf), func(v *LeafLogView) (err error) {
		base, err = v.Changes(t.Context(), since.UnixMilli(), 1<<30, func([]byte, merkle.Hash) error {
			changes++
			return nil
		})
		return err
	})
	return changes, base, err
}

func (s *testStore) wantLogged(t *testing.T, k leafID, want int, when string) {
	t.Helper()
	got, _, err := s.readLog(t, k, time.Time{})
	if must(t, err); got != want {
		t.Errorf("%s, the log of leaf %v has %d changes, want %d", when, k, got, want)
	}
}

// The base since any time is the hash that the leaf had then, whatever other leaves have logged.
func TestLeafLogLeadsToEarlierHashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openWithLeafLog(t, vfs.NewMem())
		hashes := make(map[time.Time]merkle.Hash)
		for i := range 30 {
			hashes[time.Now()] = s.engine.merkleLeaves.get(testLeaf).Hash
			var merges []MergeRequest
			for j := range 6 {
				k := keyInLeaf(testLeaf.bucket-1+uint64(j%3), int(testLeaf.leaf), strconv.Itoa(i+j))
				merges = append(merges, MergeRequest{Key: k, State: s.remoteState(t, "v")})
			}
			must(t, errors.Join(s.Merge(t.Context(), merges)...))
			s.overwrite(t, testLeafKey(100+i), "w")
			must(t, s.FaultInjector().InjectLoss(t.Context(), testLeafKey(i), false))
			time.Sleep(time.Millisecond + time.Duration(i%4)*41*time.Second)
		}
		for since, want := range hashes {
			_, base, err := s.readLog(t, testLeaf, since)
			if must(t, err); base != want {
				t.Errorf("the base since %v is %v, want %v", since, base, want)
			}
		}
		neighbor := leafID{testLeaf.bucket + 1, testLeaf.leaf}
		before, _, _ := s.readLog(t, neighbor, time.Time{})
		must(t, s.DropBucket(t.Context(), testLeaf.bucket))
		s.wantLogged(t, testLeaf, 0, "after its bucket's drop")
		s.wantLogged(t, neighbor, max(before, 1), "after another bucket's drop")
	})
}

func TestLeafLogOmitsSmallLeavesAndCopies(t *testing.T) {
	s := openWithLeafLog(t, vfs.NewMem())
	s.wantLogged(t, testLeaf, 0, "after writes to a small leaf")
	s.merge(t, MergeRequest{Key: testLeafKey(0), State: s.remoteState(t, "v"), Background: true})
	s.wantLogged(t, testLeaf, 0, "after streaming")
	s.dropAllLeaves(t, testLeaf.bucket)
	s.wantLogged(t, testLeaf, 0, "after a range drop")
}

func TestLeafLogIsTrimmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfs.NewMem()
		setFreeDiskBytes(mem, 10*testDiskReserve)
		s := openWithLeafLog(t, mem)
		wantAfterTrim := func(want int, when string) {
			t.Helper()
			must(t, s.trimLeafLog(t.Context()))
			s.wantLogged(t, testLeaf, want, when)
		}
		start := time.Now()
		for i := range 3 {
			s.overwrite(t, testLeafKey(i), "v")
			wantAfterTrim(i+1, "without watermarks")
			time.Sleep(time.Minute)
		}
		must(t, s.watermarks.Set(t.Context(), 4, []Watermarks{
			{Group: 3, Partition: 0, LowWatermark: causal.NewHLC(start.Add(90*time.Second).UnixMilli(), 0)},
			{Group: 3, Partition: 1, LowWatermark: causal.NewHLC(time.Now().UnixMilli(), 0)},
		}))
		wantAfterTrim(2, "after all watermarks have passed one slice")

		s.overwrite(t, testLeafKey(0), "not in the ledger")
		mustClose(t, s)
		time.Sleep(MaxLeafLogAge)
		s = openWithLeafLog(t, mem)
		if got, want := s.trees.LogStartMillis(), start.Add(time.Minute).UnixMilli(); got != want {
			t.Errorf("after a restart, the log starts at %d, want %d", got, want)
		}
		wantAfterTrim(1, "after a day")

		s.setFreeEighths(mem, 12)
		s.overwrite(t, testLeafKey(0), "v")
		s.wantLogged(t, testLeaf, 1, "after a write to a nearly full disk")
		s.setFreeEighths(mem, 0)
		wantAfterTrim(0, "on a full disk")
	})
}

// While a node is down, no watermark advances.
func TestLeafLogSizeIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keyBytes, perMinute = 1000, 1200
		mem := vfs.NewMem()
		for minute := range 5 {
			s := openWithLeafLog(t, mem)
			merges, k := make([]MergeRequest, perMinute), testLeafKey(0)
			k.Sort = []byte(strings.Repeat("k", keyBytes))
			s.time.advance(time.Duration(minute) * time.Minute)
			for i := range merges {
				merges[i] = MergeRequest{Key: k, Policy: causal.LastWriteWins, State: s.remoteState(t, "v")}
			}
			must(t, errors.Join(s.Merge(t.Context(), merges)...))
			must(t, s.trimLeafLog(t.Context()))
			fitting := int(logMemTables * s.engine.opts.MemTableBytes / (keyBytes * perMinute))
			s.wantLogged(t, testLeaf, min(minute+1, fitting)*perMinute, "in minute "+strconv.Itoa(minute))
			mustClose(t, s)
			time.Sleep(time.Minute)
		}
	})
}

func TestLogLedgerRestartsAfterClockIsSetBack(t *testing.T) {
	var l logLedger
	l.add(100*logSliceMillis, 5)
	if freed := l.trim(7, 0, 1000); freed != 5 || l.startMillis != 7 {
		t.Errorf("freed %d bytes and starts at %d, want 5 and 7", freed, l.startMillis)
	}
}

func TestCorruptLeafLogIsUnusable(t *testing.T) {
	s := openWithLeafLog(t, vfs.NewMem())
	s.setRaw(t, append(appendLogTimeKey(nil, 1, testLeaf), 0, 0, 0, 0), appendHeader(nil, leafLogFormat))
	if _, _, err := s.readLog(t, testLeaf, time.Time{}); !errors.Is(err, ErrLeafLogUnusable) {
		t.Errorf("got %v, want %v", err, ErrLeafLogUnusable)
	}
	must(t, s.Err())
}

func FuzzLeafLog(f *testing.F) {
	f.Add(appendLogEntry(nil, []byte("key"), merkle.Hash{A: 1, B: 2}))
	f.Fuzz(func(t *testing.T, b []byte) {
		suffix, change, rest, err := decodeLogEntry(b)
		if err == nil && !bytes.Equal(append(appendLogEntry(nil, suffix, change), rest...), b) {
			t.Errorf("entry %x has another encoding", b)
		}
		if l := decodeLogLedger(b); len(l.slices) > 0 && !bytes.Equal(l.encode(), b) {
			t.Errorf("ledger %x has another encoding", b)
		}
	})
}
