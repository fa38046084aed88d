package maintenance

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// busyArchive is the archive of five busy nodes that is pruned daily. Each node uploads a log object
// every two seconds, combines them every ten minutes, and takes a full backup once a day. The
// original log objects remain for the last two days, as they do just before a prune.
//
// Objects have no items, and their headers are sealed when they are read.
type busyArchive struct {
	key     archive.Key
	start   time.Time
	days    int
	entries []store.Entry // sorted by name
}

const (
	busyNodes     = 5
	busyBucket    = 7
	logsPerPack   = 300
	secondsPerDay = 24 * 60 * 60
)

func (a *busyArchive) boundaryAt(second int) causal.HLC {
	return archive.BoundaryBefore(a.start.Add(time.Duration(second) * time.Second))
}

func newBusyArchive(b *testing.B, days int) *busyArchive {
	key, err := archive.NewKey(rand.Reader)
	must(b, err)
	a := &busyArchive{key: key, start: time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC), days: days}
	add := func(name fmt.Stringer, end causal.HLC) {
		a.entries = append(a.entries, store.Entry{
			Name: clusterFolder + "/" + name.String(), Size: 1 << 20, ModTime: end.Time(),
		})
	}
	add(archive.MetadataName{At: a.boundaryAt(0), Fingerprint: 1}, a.boundaryAt(0))
	for node := range busyNodes {
		n := archive.Name{Node: [16]byte{byte(node)}, ProcessID: uint64(node + 1)}
		for number := 1; 2*number <= days*secondsPerDay; number++ {
			n.Kind, n.SeqNum, n.From, n.End =
				archive.KindLog, uint64(number), a.boundaryAt(2*number-2), a.boundaryAt(2*number)
			if 2*number > (days-2)*secondsPerDay {
				add(n, n.End)
			}
			if pack := n; number%logsPerPack == 0 {
				pack.From, pack.NumEarlierMerged = a.boundaryAt(2*(number-logsPerPack)), logsPerPack-1
				add(pack, n.End)
			}
		}
		for day := range days {
			n.Kind, n.SeqNum, n.From, n.End =
				archive.KindFullBackup, uint64(day+1),
				a.boundaryAt(day*secondsPerDay+30), a.boundaryAt(day*secondsPerDay+90)
			add(n, n.End)
		}
	}
	slices.SortFunc(a.entries, func(x, y store.Entry) int { return strings.Compare(x.Name, y.Name) })
	return a
}

// header returns the header of the object with this name in the cluster's folder.
func (a *busyArchive) header(name string) ([]byte, error) {
	n, _ := archive.ParseName(name)
	switch n.Kind {
	case archive.KindLog:
		log := archive.LogHeader{Frontier: n.From, ArchivedUntil: n.End}
		for node := range busyNodes {
			log.Members = append(log.Members, archive.MemberProgress{Node: [16]byte{byte(node)}, ArchivedUntil: n.From})
		}
		return log.Append(nil), nil
	case archive.KindFullBackup:
		base := archive.FullBackupHeader{Buckets: []uint64{busyBucket}}
		for p := int(n.Node[0]); p < 256; p += busyNodes {
			base.Ranges = append(base.Ranges, archive.Range{FirstLeaf: uint16(p << 8),
				LastLeaf: uint16(p<<8 | 0xff), LowWatermark: n.From, End: n.End})
		}
		return base.Append(nil), nil
	}
	return json.Marshal(Metadata{
		ArchivingEnabled: true, ArchivingChangedAt: a.boundaryAt(0), LogStart: a.boundaryAt(0),
		Buckets: []Bucket{{ID: busyBucket, CreatedAt: a.boundaryAt(1), DroppedAt: causal.MaxHLC}},
	})
}

func (a *busyArchive) read(_ context.Context, path string, from, size int64) (io.ReadCloser, error) {
	name := strings.TrimPrefix(path, clusterFolder+"/")
	header, err := a.header(name)
	if err != nil {
		return nil, err
	}
	object, _, err := a.key.Seal(name, bytes.NewReader(make([]byte, 16)), header,
		archive.Blocks{Data: bytes.NewReader(nil)})
	if err != nil {
		return nil, err
	}
	sealed, err := io.ReadAll(object)
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(sealed), from, size)), err
}

func (a *busyArchive) list(_ context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		first, _ := slices.BinarySearchFunc(a.entries, max(prefix, after+"\x00"), func(e store.Entry, name string) int {
			return strings.Compare(e.Name, name)
		})
		for _, e := range a.entries[first:] {
			if !strings.HasPrefix(e.Name, prefix) || !yield(e, nil) {
				return
			}
		}
	}
}

// BenchmarkPlanning measures the CPU cost of planning. Its baseline is "list", which only parses the
// object names. Run it with -cpu 1, so that the elapsed time includes garbage collection.
func BenchmarkPlanning(b *testing.B) {
	for _, days := range []int{7, 35} {
		busy := newBusyArchive(b, days)
		a := &Archive{batchSize: batchSize, opts: Options{
			Store: memarchive.Overrides{Read: busy.read, List: busy.list}.Apply(memarchive.New().Store()),
			Key:   busy.key, Rand: rand.Reader, ParseMetadata: parseMetadata,
			Now: func() time.Time { return busy.start.AddDate(0, 0, days) }, Progress: func(string, int, int) {},
		}}
		run := func(name string, plan func(context.Context) error) {
			b.Run(fmt.Sprintf("days=%d/%s", days, name), func(b *testing.B) {
				for b.Loop() {
					must(b, plan(b.Context()))
				}
				b.ReportMetric(float64(len(busy.entries)), "objects")
			})
		}
		run("list", func(ctx context.Context) error {
			for e := range a.opts.Store.Sub(clusterFolder).List(ctx, "", "") {
				archive.ParseName(e.Name)
			}
			return nil
		})
		run("restore", func(ctx context.Context) error {
			h, err := history.Read(ctx, a.opts.Store.Sub(clusterFolder), a.opts.Key)
			if err != nil {
				return err
			}
			if _, err := h.PlanCut(ctx, history.Bucket{ID: busyBucket, Created: busy.boundaryAt(1)}, h.Frontier,
				busy.boundaryAt(0)); err != nil {
				return err
			}
			_, _, err = h.IsInexactAt(ctx, h.Frontier)
			return err
		})
		run("verify", func(ctx context.Context) error {
			r, err := a.Verify(ctx, clusterFolder, 0)
			if err == nil && (len(r.Problems) > 0 || len(r.RestorableTimes) != 1) {
				err = fmt.Errorf("the archive is not intact: %+v", r)
			}
			return err
		})
		run("prune", func(ctx context.Context) error {
			p, err := a.PlanPrune(ctx, clusterFolder, time.Duration(days-1)*MinRetention)
			if err == nil && len(p.UnneededLogs) == 0 {
				err = fmt.Errorf("nothing to prune: %s", p.BlockedReason)
			}
			return err
		})
	}
}
