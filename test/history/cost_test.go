package history

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	numPartitions = 256
	packSeconds   = 600
)

// syntheticArchive has a cluster's real metadata, and a full backup and log that the test writes with the
// nodes' encoders. Its bucket b holds JSON values of about 180 bytes. Item 0 changes in every segment.
type syntheticArchive struct {
	*fixture
	folder                    *store.Store
	bucket                    uint64
	origin                    time.Time
	rng                       *rand.Rand
	fullBackupBytes, logBytes int64
}

// syntheticArchive stops the cluster and replaces its data. No segment ends at the skipped seconds.
func (f *fixture) syntheticArchive(items, seconds, rate int, skipped ...int) *syntheticArchive {
	w := &syntheticArchive{fixture: f, bucket: f.create("b", client.ConflictLWW).ID, rng: rand.New(rand.NewPCG(1, 2))}
	f.wantAt("b", tick(), "")
	f.Stop(0)
	w.origin = time.Now().Add(time.Minute)
	for entry, err := range f.archive.List(f.t.Context(), "", "") {
		folder, name, _ := strings.Cut(must(entry, err).Name, "/")
		if _, isData := archive.ParseName(name); isData {
			w.folder = f.archive.Sub(folder)
			must(0, f.archive.Delete(f.t.Context(), entry.Name))
		}
	}
	w.writeFullBackup(items)
	w.writeLog(items, seconds, rate, skipped)
	return w
}

func (w *syntheticArchive) boundary(second int) causal.HLC {
	return archive.BoundaryBefore(w.origin.Add(time.Duration(second) * time.Second))
}

func (w *syntheticArchive) key(i int) storage.Key {
	name := fmt.Appendf(nil, "order:%d", i)
	return storage.Key{Token: uint64(ring.TokenOf(w.bucket, name)), Partition: name}
}

func (w *syntheticArchive) item(i, second int) archive.Item {
	v := causal.Version{Dot: causal.Dot{Actor: 1, HLC: w.boundary(second) - 1}}
	v.Value = fmt.Appendf(nil, `{"second":%d,"customer":"%016x","status":"shipped","currency":"EUR","total":%d,`+
		`"address":{"street":"%d Station Road","city":"Springfield"},"session":"%016x"}`,
		second, w.rng.Uint64(), w.rng.IntN(1e5), w.rng.IntN(200), w.rng.Uint64())
	binary.BigEndian.PutUint64(v.RequestID[8:], w.rng.Uint64())
	state := causal.AppendState(nil, causal.State{Versions: []causal.Version{v}})
	return archive.Item{Bucket: w.bucket, Key: storage.AppendRangeKey(nil, w.key(i)), State: state}
}

func (w *syntheticArchive) upload(n archive.Name, header []byte, sizes []int, blocks io.ReaderAt) int64 {
	object, size, err := archiveKey.Seal(n.String(), rand.NewChaCha8([32]byte{}), header,
		archive.Blocks{Sizes: sizes, Data: io.NewSectionReader(blocks, 0, math.MaxInt64)})
	return must(size, w.folder.Create(w.t.Context(), n.String(), must(object, err), size))
}

func (w *syntheticArchive) writeFullBackup(items int) {
	var partitions [numPartitions][]int
	for i := range items {
		p := w.key(i).Token >> 56
		partitions[p] = append(partitions[p], i)
	}
	var writer archive.BlockWriter
	var packed bytes.Buffer
	must(0, writer.Begin(&packed))
	full := archive.FullBackupHeader{Buckets: []uint64{w.bucket}}
	for p, members := range partitions {
		before := len(writer.BlockSizes)
		for _, i := range members {
			must(0, writer.Add(w.item(i, 0)))
		}
		must(0, writer.End())
		full.Ranges = append(full.Ranges, archive.Range{
			FirstLeaf: uint16(p << 8), LastLeaf: uint16(p<<8 + 255), LowWatermark: w.boundary(0), End: w.boundary(0),
			NumBlocks: len(writer.BlockSizes) - before,
		})
	}
	header, sizes, blocks := archive.EncodeIndexedFullBackup(full, archive.ObjectBody{
		BlockSizes: writer.BlockSizes, BlockContents: writer.BlockContents, Blocks: bytes.NewReader(packed.Bytes()),
	})
	name := archive.Name{Kind: archive.KindFullBackup, SeqNum: 1, From: w.boundary(-1), End: w.boundary(0)}
	w.fullBackupBytes = w.upload(name, header, sizes, blocks)
}

func (w *syntheticArchive) writeLog(items, seconds, rate int, skipped []int) {
	s := must(spool.Open(spool.Options{FS: vfs.Default, Dir: w.t.TempDir(), MaxPendingBytes: 1 << 30}))
	name := archive.Name{Kind: archive.KindLog, Node: [16]byte{1}, ProcessID: 1, End: w.boundary(0)}
	segment := archive.Segment{ProcessID: 1, End: w.boundary(0)}
	for second := 1; second <= seconds; second++ {
		if slices.Contains(skipped, second) {
			continue
		}
		segment.From, segment.End = segment.End, w.boundary(second)
		must(s.Write(segment, func(add func(archive.Item) error, _ func() error) error {
			for range rate - 1 {
				must(0, add(w.item(1+w.rng.IntN(items-1), second)))
			}
			return add(w.item(0, second))
		}))
		if second%packSeconds == 0 || second == seconds {
			name.SeqNum, name.From, name.End = name.SeqNum+1, name.End, segment.End
			header, sizes, blocks, err := s.LogObjectContents(archive.LogHeader{Frontier: name.End, ArchivedUntil: name.End}, s.PendingFiles())
			must(0, err)
			w.logBytes += w.upload(name, header, sizes, blocks)
			must(0, s.MarkArchived(s.PendingFiles(), name.End.Time()))
		}
	}
}

// result records a query for item 0.
type result struct {
	bytes      atomic.Int64
	numChanges int
	last       restore.ItemChange
	notices    []string
}

func (*result) Authorize(*pb.Bucket, bool) error { return nil }
func (*result) Done(causal.HLC) error            { return nil }

func (*result) Key(*pb.Bucket) (*pb.ItemKey, error) {
	return &pb.ItemKey{PartitionKey: []byte("order:0")}, nil
}

func (r *result) Charge(bytes int) error {
	r.bytes.Add(int64(bytes))
	return nil
}

func (r *result) Notice(n *pb.HistoryNotice) error {
	r.notices = append(r.notices, fmt.Sprint(n.GetKind(), " ", n.GetFromMs(), n.GetToMs()))
	return nil
}

func (r *result) Change(c restore.ItemChange) error {
	r.numChanges, r.last = r.numChanges+1, c
	return nil
}

// read runs history or, if the seconds are equal, get --at.
func (w *syntheticArchive) read(first, last int) *result { return must(w.tryRead(first, last)) }

func (w *syntheticArchive) tryRead(first, last int) (*result, error) {
	r := new(result)
	return r, restore.NewReader(w.archive, archiveKey, slog.Default()).ReadItem(w.t.Context(), restore.ItemQuery{
		Bucket: "b", First: w.boundary(first), Last: w.boundary(last), Strict: first == last,
		FS: vfs.Default, Dir: w.t.TempDir(), Consumer: r,
	})
}

// cost checks the result of a read, and returns its bytes.
func (w *syntheticArchive) cost(first, last int) int64 {
	r := w.read(first, last)
	if r.numChanges != last-first+1 || r.last.State.MaxHLC() != w.boundary(last)-1 {
		w.t.Errorf("seconds %d to %d have %d states, of which the last is %+v", first, last, r.numChanges, r.last)
	}
	return r.bytes.Load()
}

func TestReadsNeedLittleOfTheFullBackup(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		w := start(t, 1).syntheticArchive(100_000, 60, 200)
		allowance := w.fullBackupBytes / 40 // one range, and the headers
		if got := w.cost(0, 0); got > allowance || got < w.fullBackupBytes/numPartitions/2 {
			t.Errorf("get --at read %d bytes of a full backup of %d", got, w.fullBackupBytes)
		}
		if got := w.cost(0, 60); got > allowance+w.logBytes {
			t.Errorf("history read %d bytes, with a log of %d", got, w.logBytes)
		}
	})
}

// BenchmarkPast reads an archive with a million items, and an hour of 1,000 writes a second.
func BenchmarkPast(b *testing.B) {
	const hour = 3600
	w := start(b, 1).syntheticArchive(1_000_000, hour, 1000)
	run := func(name string, first, last int) {
		b.Run(name, func(b *testing.B) {
			var read int64
			for b.Loop() {
				read = w.cost(first, last)
			}
			b.ReportMetric(float64(read)/1e6, "MB-read/op")
			b.ReportMetric(float64(w.fullBackupBytes)/1e6, "MB-full-backup")
		})
	}
	run("get at the full backup", 0, 0)
	run("get an hour later", hour, hour)
	run("history of the hour", 0, hour)
}
