package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/long"
)

// withEagerBlobRewrites configures blob files to be rewritten as soon as they contain 1% garbage.
func withEagerBlobRewrites(o *Options) {
	o.EnsureDefaults()
	o.valueSeparation.RewriteMinimumAge, o.valueSeparation.TargetGarbageRatio = time.Nanosecond, .01
}

// withoutBlobRewrites disables blob file rewrites.
func withoutBlobRewrites(o *Options) {
	o.EnsureDefaults()
	o.valueSeparation.TargetGarbageRatio = 1
}

// compact flushes the memtables and compacts all data into one level.
func (s *testStore) compact(t testing.TB) {
	t.Helper()
	must(t, dbOf(s.engine).Flush())
	must(t, dbOf(s.engine).Compact(t.Context(), []byte{0}, []byte{255}, false))
}

// writeAndOverwriteHalf writes items whose values share one blob file, and overwrites every second
// item. No blob file is rewritten yet.
func writeAndOverwriteHalf(t *testing.T, fs vfs.FS, items int) {
	t.Helper()
	s := openTestStore(t, fs, withoutBlobRewrites)
	for i := range items {
		s.merge(t, MergeRequest{Key: testKey(fmt.Sprint(i), ""), State: s.remoteState(t, largeValue(i))})
	}
	s.compact(t)
	for i := 0; i < items; i += 2 {
		s.overwrite(t, testKey(fmt.Sprint(i), ""), largeValue(i+items))
	}
	s.compact(t)
	if m := dbOf(s.engine).Metrics().BlobFiles; m.LiveCount != 2 || m.ReferencedValueSize >= m.ValueSize {
		t.Fatalf("%+v: half of the first file must be garbage", m)
	}
	mustClose(t, s)
}

// wantHalfOverwritten checks the items of writeAndOverwriteHalf.
func (s *testStore) wantHalfOverwritten(t testing.TB, items int) {
	t.Helper()
	for i := range items {
		want := largeValue(i)
		if i%2 == 0 {
			want = largeValue(i + items)
		}
		wantValues(t, s.get(t, testKey(fmt.Sprint(i), "")), want)
	}
}

func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !cond(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting until " + what)
		}
	}
}

// awaitBlobRewrites waits until there is no garbage left in blob files.
func (s *testStore) awaitBlobRewrites(t testing.TB) {
	t.Helper()
	eventually(t, "blob files are rewritten", func() bool {
		must(t, s.Err())
		m := dbOf(s.engine).Metrics()
		return m.Compact.BlobFileRewriteCount > 0 && m.BlobFiles.ReferencedValueSize == m.BlobFiles.ValueSize
	})
}

// A rewrite that encounters corruption fails the store. It does not panic or retry forever, and the
// store can be closed.
func TestRewriteOfADamagedBlob(t *testing.T) {
	mem := vfs.NewCrashableMem()
	writeAndOverwriteHalf(t, mem, 40)
	editFile(t, mem, blobFiles(t, mem)[0], func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	s, err := tryOpenTestStore(mem, withEagerBlobRewrites)
	if err == nil {
		<-s.Failed()
		err = s.Close()
	}
	if _, ok := errors.AsType[*CorruptFileError](err); !ok {
		t.Fatalf("got %v", err)
	}
}

// A rewrite that fails on a healthy disk is retried after a pause.
func TestFailedBlobRewriteBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h := &valueSeparation{policy: defaultValueSeparation}, newHealth(slog.New(slog.DiscardHandler))
		for _, c := range []struct {
			err  error
			want float64
		}{{nil, defaultValueSeparation.TargetGarbageRatio}, {pebble.ErrCancelledCompaction,
			defaultValueSeparation.TargetGarbageRatio}, {syscall.EMFILE, 1}} {
			s.onRewriteEnd(pebble.BlobFileRewriteInfo{Err: c.err}, h)
			if got := s.currentPolicy().TargetGarbageRatio; got != c.want {
				t.Errorf("after %v: TargetGarbageRatio is %v, want %v", c.err, got, c.want)
			}
		}
		time.Sleep(blobRewriteBackoff)
		if got := s.currentPolicy(); got != defaultValueSeparation {
			t.Errorf("after the pause: %+v", got)
		}
	})
}

// A compaction that encounters corruption while consolidating blob files fails the store.
func TestCompactionOfADamagedBlob(t *testing.T) {
	const items = 40
	mem := vfs.NewCrashableMem()
	writeAndOverwriteHalf(t, mem, items)
	editFile(t, mem, blobFiles(t, mem)[0], func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	s, err := tryOpenTestStore(mem, withoutBlobRewrites, func(o *Options) {
		o.valueSeparation.MaxBlobReferenceDepth = 1
	})
	if err == nil { // the records of the last shutdown can start such a compaction at any time, even during Open
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			<-s.Failed()
			cancel() // Compact would wait for a retry, which a failed store never schedules
		}()
		if err := dbOf(s.engine).Compact(ctx, []byte{0}, []byte{255}, false); err == nil {
			t.Error("the corruption was not detected")
		}
		err = s.Close()
	}
	if _, ok := errors.AsType[*CorruptFileError](err); !ok {
		t.Errorf("got %v", err)
	}
}

// crashImageCollector is an errorfs.Injector that, while enabled, takes a crash image before every write
// operation.
type crashImageCollector struct {
	enabled     atomic.Bool
	mem         *vfs.MemFS
	mu          sync.Mutex // operations come from Pebble's goroutines, too
	crashImages []*vfs.MemFS
}

func (c *crashImageCollector) String() string { return "crashes" }

func (c *crashImageCollector) MaybeError(op errorfs.Op) error {
	if c.enabled.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
		c.mu.Lock()
		defer c.mu.Unlock()
		n := len(c.crashImages)
		c.crashImages = append(c.crashImages, c.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: n % 2 * 50,
			RNG: rand.New(rand.NewPCG(uint64(n), 1))}))
	}
	return nil
}

// All acknowledged writes survive a power loss at any file modification during flushes, compactions
// and blob file rewrites.
func TestCrashWithValueSeparation(t *testing.T) {
	const items = 40
	mem := vfs.NewCrashableMem()
	writeAndOverwriteHalf(t, mem, items)
	c := &crashImageCollector{mem: mem}
	s := openTestStore(t, errorfs.Wrap(mem, c), withoutBlobRewrites)
	s.addIndex(t)
	s.buildIndexStep(t)
	for i := range items {
		s.put(t, testKey("new "+fmt.Sprint(i), ""), s.newWrite(largeValue(i)))
	}
	c.enabled.Store(true)
	s.compact(t)
	mustClose(t, s)
	compacted := len(c.crashImages)
	s = openTestStore(t, errorfs.Wrap(mem, c), withEagerBlobRewrites)
	s.awaitBlobRewrites(t)
	mustClose(t, s)
	c.enabled.Store(false)
	t.Logf("%d power cuts, %d of them before the rewrites", len(c.crashImages), compacted)
	for i, left := range c.crashImages {
		s, err := tryOpenTestStore(left, withoutBlobRewrites)
		if err != nil {
			t.Fatalf("power cut %d: %v", i, err)
		}
		s.wantHalfOverwritten(t, items)
		for i := range items {
			wantValues(t, s.get(t, testKey("new "+fmt.Sprint(i), "")), largeValue(i))
		}
		if i >= compacted && s.Indexes().Progress()[stringIndex] == 1 {
			s.buildIndexStep(t) // only counts: a crash during Open looks like a run of release 0.3
		}
		s.checkIndex(t)
		mustClose(t, s)
	}
}

// This test compares the store with a map while values of all sizes are written, overwritten, lost
// and dropped, with continuous blob file rewrites and repeated restarts.
func TestValueSeparationOracle(t *testing.T) {
	const buckets, items = 3, 60
	r := rand.New(rand.NewPCG(1, 2))
	mem := vfs.NewMem()
	want := map[string]string{}
	at := func(bucket uint64, i int) Key { return bucketKey(bucket, fmt.Sprint(i), "") }
	rewrites := int64(0)
	for round := range long.Rounds(100) {
		s := openTestStore(t, mem, withEagerBlobRewrites, withItemCache(-1), func(o *Options) {
			o.valueSeparation.MaxBlobReferenceDepth = 1 + round%4
		})
		for range 300 {
			bucket, i := uint64(r.IntN(buckets)), r.IntN(items)
			k := at(bucket, i)
			switch n := r.IntN(300); {
			case n == 0:
				must(t, s.DropBucket(t.Context(), bucket))
				for i := range items {
					delete(want, string(AppendKey(nil, at(bucket, i))))
				}
			case n < 5:
				s.compact(t)
			case n < 15:
				must(t, dbOf(s.engine).Flush())
			case n < 60:
				must(t, s.FaultInjector().InjectLoss(t.Context(), k, false))
				delete(want, string(AppendKey(nil, k)))
			default:
				value := largeValue(r.Int())[r.IntN(defaultValueSeparation.MinimumSize):]
				s.overwrite(t, k, value)
				want[string(AppendKey(nil, k))] = value
			}
		}
		for bucket := range uint64(buckets) {
			for i := range items {
				k := at(bucket, i)
				wantValues(t, s.get(t, k), want[string(AppendKey(nil, k))])
			}
		}
		s.checkMerkleLeaves(t)
		rewrites += dbOf(s.engine).Metrics().Compact.BlobFileRewriteCount
		mustClose(t, s)
	}
	if rewrites == 0 {
		t.Error("no blob file was rewritten")
	}
	t.Logf("%d rewrites", rewrites)
}

// The flush and compaction metrics count the bytes of blob files exactly once.
func TestBlobWritesAreCounted(t *testing.T) {
	mem := vfs.NewMem()
	s := openTestStore(t, mem, withoutBlobRewrites)
	for i := range 100 {
		s.merge(t, MergeRequest{Key: testKey(fmt.Sprint(i), ""), State: s.remoteState(t, largeValue(i))})
	}
	must(t, dbOf(s.engine).Flush())
	if m := s.Metrics(); m.BytesFlushed != diskUsage(t, mem) || m.BytesCompacted != 0 {
		t.Errorf("%d bytes flushed and %d compacted; there are %d", m.BytesFlushed, m.BytesCompacted, diskUsage(t, mem))
	}
}

// diskUsage returns the total size of the store's SSTables and blob files, without the headers of encryption.
func diskUsage(t testing.TB, fs vfs.FS) (size uint64) {
	t.Helper()
	dir := "/data/node/" + databaseDir
	names, err := fs.List(dir)
	must(t, err)
	for _, name := range names {
		if info, err := fs.Stat(fs.PathJoin(dir, name)); isSSTableOrBlob(name) && err == nil {
			size += uint64(max(0, info.Size()-int64(testHeaderBytes())))
		}
	}
	return size
}

// However values are removed, their space is reclaimed: SSTables and blob files take at most 1.5
// times the live data, and Metrics reports their size.
func TestObsoleteValuesAreReclaimed(t *testing.T) {
	const items = 2000
	all := func(t *testing.T, s *testStore, do func(k Key, i int)) {
		for i := range items {
			do(testKey(fmt.Sprint(i), ""), i)
		}
	}
	for name, c := range map[string]struct {
		left int
		do   func(t *testing.T, s *testStore)
	}{
		"replaced": {left: items, do: func(t *testing.T, s *testStore) {
			for round := range 8 { // each round overwrites a subset, so that files keep some live values
				all(t, s, func(k Key, i int) {
					if (i*31+round)%4 == 0 {
						s.merge(t, MergeRequest{Key: k, Policy: causal.LastWriteWins,
							State: s.remoteState(t, largeValue(i))})
					}
				})
				must(t, dbOf(s.engine).Flush())
			}
		}},
		"deleted": {left: items / 10, do: func(t *testing.T, s *testStore) {
			all(t, s, func(k Key, i int) {
				if i%10 != 0 {
					must(t, s.FaultInjector().InjectLoss(t.Context(), k, false))
				}
			})
		}},
		"dropped": {left: 1, do: func(t *testing.T, s *testStore) { must(t, s.DropBucket(t.Context(), 7)) }},
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewMem()
			s := openTestStore(t, mem, withoutBlobRewrites)
			s.merge(t, MergeRequest{Key: bucketKey(1, "other", ""), State: s.remoteState(t, largeValue(0))})
			all(t, s, func(k Key, i int) {
				s.merge(t, MergeRequest{Key: k, Policy: causal.LastWriteWins, State: s.remoteState(t, largeValue(i))})
			})
			s.compact(t)
			c.do(t, s)
			s.compact(t)
			t.Logf("%d bytes before rewrites", diskUsage(t, mem))
			mustClose(t, s)
			s = openTestStore(t, mem, func(o *Options) {
				withEagerBlobRewrites(o)
				o.valueSeparation.TargetGarbageRatio = defaultValueSeparation.TargetGarbageRatio
			})
			// allow for SSTable overhead
			maxBytes := uint64(c.left*(defaultValueSeparation.MinimumSize+100)*3/2 + 16<<10)
			eventually(t, "disk space is reclaimed", func() bool { return diskUsage(t, mem) <= maxBytes })
			eventually(t, "the metrics match the disk usage", func() bool {
				m, size := s.Metrics(), diskUsage(t, mem)
				// allow for the MANIFEST and OPTIONS files
				return m.DiskBytes-m.WALBytes >= size && m.DiskBytes-m.WALBytes < size+64<<10
			})
			t.Logf("%d bytes after them, of %d", diskUsage(t, mem), maxBytes)
		})
	}
}

// Hints, leaves, system records and small items stay inline, where compactions and cold reads are
// cheaper.
func TestSmallValuesStayInline(t *testing.T) {
	mem := vfs.NewMem()
	s := openTestStore(t, mem, func(o *Options) { o.valueSeparation = defaultValueSeparation })
	for i := range 100 {
		s.put(t, testKey(fmt.Sprint(i), ""), s.newWrite(largeValue(i)[:defaultValueSeparation.MinimumSize/2]),
			testNodeID(1), testNodeID(2), testNodeID(3))
	}
	s.compact(t)
	if files := blobFiles(t, mem); len(files) > 0 {
		t.Errorf("small values were stored in blob files %v", files)
	}
	s.put(t, testKey("large", ""), s.newWrite(largeValue(0)))
	s.compact(t)
	if len(blobFiles(t, mem)) == 0 {
		t.Error("a large value was stored inline")
	}
}
