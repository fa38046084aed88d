package history

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/long"
)

// bucketPicker returns the bucket of a random write. Bucket 1 gets 1 % of the writes.
type bucketPicker func(*rand.Rand) uint64

// uniformPicker spreads the other writes evenly over n buckets.
func uniformPicker(n int) bucketPicker {
	return func(rng *rand.Rand) uint64 {
		if rng.IntN(100) == 0 {
			return 1
		}
		return 2 + uint64(rng.IntN(n))
	}
}

// workload writes the archive of one node, and records the expected contents of each bucket.
type workload struct {
	archiveWriter
	rng        *rand.Rand
	pickBucket bucketPicker
	checksums  map[uint64][]uint32 // checksum of each value, in the order written
}

func newWorkload(t testing.TB, m bucketPicker) *workload {
	return &workload{
		archiveWriter{t: t, backend: memarchive.New()}, rand.New(rand.NewPCG(1, 2)), m, make(map[uint64][]uint32),
	}
}

// item returns a new item with a JSON value of about 200 bytes.
func (w *workload) item(token uint64, at causal.HLC) archive.Item {
	bucket := w.pickBucket(w.rng)
	value := fmt.Appendf(nil, `{"id":%d,"customer":"%016x","status":"shipped","currency":"EUR","total":%d,`+
		`"address":{"street":"%d Station Road","city":"Springfield"},"session":"%016x%016x"}`,
		w.rng.Uint32(), w.rng.Uint64(), w.rng.IntN(1e5), w.rng.IntN(200), w.rng.Uint64(), w.rng.Uint64())
	w.checksums[bucket] = append(w.checksums[bucket], crc32.ChecksumIEEE(value))
	v := causal.Version{Dot: causal.Dot{Actor: 1, HLC: at}, Value: value}
	binary.BigEndian.PutUint64(v.RequestID[8:], w.rng.Uint64())
	k := fmt.Appendf(binary.BigEndian.AppendUint64(nil, token), "order:%d", w.rng.Uint32())
	return archive.Item{Bucket: bucket, Key: k, State: causal.AppendState(nil, causal.State{Versions: []causal.Version{v}})}
}

func (w *workload) upload(n archive.Name, header []byte, sizes []int, blocks io.ReaderAt) {
	w.sealAndUpload(n, header, sizes, io.NewSectionReader(blocks, 0, math.MaxInt64))
}

// writeLog archives rate writes per second, in objects of perObject seconds. With restart, the
// spool is reopened before each upload.
func (w *workload) writeLog(seconds, rate, perObject int, restart bool) {
	options := spool.Options{FS: vfs.NewMem(), Dir: "spool", MaxPendingBytes: 1 << 30}
	s, err := spool.Open(options)
	must(w.t, err)
	for end := 1; end <= seconds; end++ {
		segment := archive.Segment{From: boundaryAt(end - 1), End: boundaryAt(end), ProcessID: 1}
		_, err := s.Write(segment, func(add func(archive.Item) error, _ func() error) error {
			for range rate {
				must(w.t, add(w.item(w.rng.Uint64(), withinSecond(end-1))))
			}
			return nil
		})
		if must(w.t, err); end%perObject != 0 && end < seconds {
			continue
		}
		if restart {
			s, err = spool.Open(options)
			must(w.t, err)
		}
		l := archive.LogHeader{Frontier: boundaryAt(end), ArchivedUntil: boundaryAt(end),
			Members: make([]archive.MemberProgress, 5)}
		header, sizes, blocks, err := s.LogObjectContents(l, s.PendingFiles())
		must(w.t, err)
		w.lastObjectNumber++
		w.upload(archive.Name{
			Kind: archive.KindLog, ProcessID: 1, SeqNum: w.lastObjectNumber,
			From: s.PendingFiles()[0].From, End: boundaryAt(end),
		},
			header, sizes, blocks)
		must(w.t, s.MarkArchived(s.PendingFiles(), boundaryAt(end+1).Time()))
	}
}

// writeFullBackup archives a full backup of 256 partitions, and a log without changes.
func (w *workload) writeFullBackup(perPartition int) {
	var p archive.BlockWriter
	var packed bytes.Buffer
	var base archive.FullBackupHeader
	must(w.t, p.Begin(&packed))
	for partition := range uint64(256) {
		before := len(p.BlockSizes)
		for range perPartition {
			must(w.t, p.Add(w.item(partition<<56|w.rng.Uint64()>>8, withinSecond(0))))
		}
		must(w.t, p.End())
		first := uint16(partition << 8)
		base.Ranges = append(base.Ranges,
			archive.Range{FirstLeaf: first, LastLeaf: first + 255, LowWatermark: boundaryAt(1), End: boundaryAt(1),
				NumBlocks: len(p.BlockSizes) - before})
	}
	for bucket := range w.checksums {
		base.Buckets = append(base.Buckets, bucket)
	}
	header, sizes, blocks := archive.EncodeIndexedFullBackup(base,
		archive.ObjectBody{
			BlockSizes: p.BlockSizes, BlockContents: p.BlockContents, Blocks: bytes.NewReader(packed.Bytes()),
		})
	w.upload(archive.Name{Kind: archive.KindFullBackup, SeqNum: 1, From: boundaryAt(0), End: boundaryAt(1)},
		header, sizes, blocks)
	w.writeLog(2, 0, 2, false)
}

// readMeter counts the requests for objects and the bytes that the store returns for them.
type readMeter struct{ requests, bytes atomic.Int64 }

func (m *readMeter) wrap(s *store.Store) *store.Store {
	var metered memarchive.Overrides
	metered.Read = func(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
		r, err := s.Read(ctx, name, from, size)
		if err != nil {
			return nil, err
		}
		defer func() { _ = r.Close() }()
		b, err := io.ReadAll(r)
		m.requests.Add(1)
		m.bytes.Add(int64(len(b)))
		return io.NopCloser(bytes.NewReader(b)), err
	}
	return metered.Apply(s)
}

func (w *workload) archiveBytes() (total int64) {
	for entry, err := range w.backend.Store().List(w.t.Context(), "", "") {
		must(w.t, err)
		total += entry.Size
	}
	return total
}

// restore reads a bucket as a restoring node does, and checks the values.
func (w *workload) restore(bucket uint64) *readMeter {
	w.t.Helper()
	m := new(readMeter)
	h, err := Read(w.t.Context(), m.wrap(w.backend.Store()), testKey)
	must(w.t, err)
	cut, err := h.PlanCut(w.t.Context(), Bucket{ID: bucket, Created: boundaryAt(0) + 1}, h.Frontier, boundaryAt(0))
	must(w.t, err)
	var got, want atomic.Uint64
	must(w.t, cut.ForEachItem(w.t.Context(), func(_ []byte, s causal.State) error {
		got.Add(uint64(crc32.ChecksumIEEE(s.Versions[0].Value)))
		return nil
	}))
	for _, sum := range w.checksums[bucket] {
		want.Add(uint64(sum))
	}
	if got.Load() != want.Load() || len(w.checksums[bucket]) == 0 {
		w.t.Errorf("bucket %d was not restored to its %d values", bucket, len(w.checksums[bucket]))
	}
	return m
}

// TestSmallBucketReadsLittle compares the bytes read for a bucket with 1 % of the data to the
// archive's size, which is the least that a restore of all buckets could read.
func TestSmallBucketReadsLittle(t *testing.T) {
	for _, c := range []struct {
		name     string
		write    func(*workload)
		requests int64
	}{
		{"full backup", func(w *workload) { w.writeFullBackup(200) }, 256 + 8},
		{"log objects", func(w *workload) { w.writeLog(60, 300, 2, false) }, 30 * 4},
		{"pack", func(w *workload) { w.writeLog(602, 300, 600, false) }, 12},
		{"pack after a restart", func(w *workload) { w.writeLog(62, 300, 60, true) }, 70},
		{"pack of a quiet node", func(w *workload) { w.writeLog(602, 50, 600, false) }, 200},
		{"log objects of a quiet node", func(w *workload) { w.writeLog(200, 50, 2, false) }, 100 * 3},
	} {
		for _, others := range []int{1, 25, 199} {
			t.Run(fmt.Sprintf("%s/%d buckets", c.name, others+1), func(t *testing.T) {
				if others > 1 {
					long.Test(t)
				}
				w := newWorkload(t, uniformPicker(others))
				c.write(w)
				m, size := w.restore(1), w.archiveBytes()
				t.Logf("read %.1f %% of %d bytes with %d requests", 100*float64(m.bytes.Load())/float64(size), size, m.requests.Load())
				if m.bytes.Load() > size/10 || m.requests.Load() > c.requests {
					t.Errorf("want at most 10 %% and %d requests", c.requests)
				}
				w.restore(2)
			})
		}
	}
}

// TestSmallBucketLeavesABusyLane checks that a small bucket stays cheap to restore after a bucket
// in the same lane (a group of buckets that share blocks) becomes busy. The test starts with more
// equally busy buckets than lanes, so that buckets have to share.
func TestSmallBucketLeavesABusyLane(t *testing.T) {
	const buckets, rate = 2 * archive.NumLanes, 400
	writes, busy := 0, uint64(0)
	w := newWorkload(t, func(rng *rand.Rand) uint64 {
		if writes++; writes <= rate {
			return uint64(writes % buckets)
		}
		if rng.IntN(100) == 0 {
			return 1
		}
		return busy
	})
	// Lane assignment for the first segment is deterministic, so a dry run shows which bucket will
	// share a lane with bucket 1.
	var p archive.BlockWriter
	must(t, p.Begin(io.Discard))
	for range rate {
		must(t, p.Add(w.item(w.rng.Uint64(), withinSecond(0))))
	}
	must(t, p.End())
	for _, c := range p.BlockContents {
		if at := slices.Index(c.Buckets, 1); at >= 0 {
			busy = c.Buckets[(at+1)%len(c.Buckets)]
		}
	}
	if busy == 1 {
		t.Fatal("bucket 1 has no neighbor")
	}
	writes, w = 0, newWorkload(t, w.pickBucket)
	w.writeLog(60, rate, 2, false)
	if got, size := w.restore(1).bytes.Load(), w.archiveBytes(); got > size/10 {
		t.Errorf("read %d of %d bytes, want at most 10 %%", got, size)
	}
}

// TestChangesKeepTheirOrderInAPack checks that ForEachChange returns each bucket's changes in write
// order, even if shifting load moves the bucket between lanes.
func TestChangesKeepTheirOrderInAPack(t *testing.T) {
	const seconds, rate, buckets = 40, 400, 45
	writes := 0
	w := newWorkload(t, func(rng *rand.Rand) uint64 {
		if writes++; rng.IntN(2) == 0 {
			return uint64(writes / (4 * rate))
		}
		return uint64(rng.IntN(buckets))
	})
	w.writeLog(seconds, rate, seconds, false)
	for bucket, want := range w.checksums {
		var got []uint32
		must(t, ForEachChange(t.Context(), w.backend.Store(), testKey, [16]byte{}, bucket, boundaryAt(0),
			func(i archive.Item) error {
				s, err := causal.DecodeState(i.State)
				got = append(got, crc32.ChecksumIEEE(s.Versions[0].Value))
				return err
			}))
		if !slices.Equal(got, want) {
			t.Errorf("bucket %d: got %d changes, want %d in the order written", bucket, len(got), len(want))
		}
	}
}

// TestRestoreToMiddleOfPack restores to the middle of a pack whose header is not in time order.
func TestRestoreToMiddleOfPack(t *testing.T) {
	w := newWorkload(t, uniformPicker(3))
	w.writeLog(20, 200, 20, false)
	h := mustReadHistory(t, w.backend)
	log, _, err := h.openLog(t.Context(), h.logs[0])
	if must(t, err); len(log.Segments) <= 20 {
		t.Fatalf("the pack has only %d header entries, so it has no stripes", len(log.Segments))
	}
	var restored atomic.Int64
	later := 0
	for bucket := range w.checksums {
		cut, err := h.PlanCut(t.Context(), Bucket{ID: bucket, Created: boundaryAt(0) + 1}, boundaryAt(7), boundaryAt(0))
		must(t, err)
		must(t, cut.ForEachItem(t.Context(), func([]byte, causal.State) error { restored.Add(1); return nil }))
		must(t, ForEachChange(t.Context(), w.backend.Store(), testKey, [16]byte{}, bucket, boundaryAt(7),
			func(archive.Item) error { later++; return nil }))
	}
	if restored.Load() != 7*200 || later != 13*200 {
		t.Errorf("got %d items up to the time and %d after it, want 1400 and 2600", restored.Load(), later)
	}
}
