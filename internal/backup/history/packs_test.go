package history

import (
	"bytes"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/memarchive"
)

// writeHour archives an hour of changes, 50 per second, in objects that span the given number of
// seconds. size is the number of objects per pack.
func writeHour(t testing.TB, seconds int, size uint64) *memarchive.Backend {
	place := memarchive.New()
	rng := rand.New(rand.NewPCG(1, 1))
	n := archive.Name{Kind: archive.KindLog, Node: [16]byte{1}, Process: 1, NumEarlierMerged: size - 1}
	for from := 0; from < 3600; from += seconds {
		l := archive.LogHeader{Frontier: second(from), ArchivedUntil: second(from + seconds)}
		var blocks bytes.Buffer
		var sizes []int
		for s := from; s < from+seconds; s++ {
			var p archive.Packer
			must(t, p.Begin(&blocks))
			for i := range 50 {
				must(t, p.Add(write{uint16(i * 1300), string(make([]byte, 500+rng.IntN(500))), withinSecond(s)}.item()))
			}
			must(t, p.End())
			l.Segments, sizes = append(l.Segments,
				archive.Segment{From: second(s), End: second(s + 1), Process: 1, BlockCounts: p.BlockCounts}),
				append(sizes, p.BlockSizes...)
		}
		n.Number, n.From, n.End = n.Number+size, second(from), second(from+seconds)
		(&writer{t: t, backend: place}).seal(n, l.Append(nil), sizes, &blocks)
	}
	return place
}

// BenchmarkHour reads an hour of one node's log from a store with 10 ms of latency per request.
func BenchmarkHour(b *testing.B) {
	for name, c := range map[string]struct {
		seconds int
		size    uint64
	}{"objects": {2, 1}, "packs": {600, 300}} {
		b.Run(name, func(b *testing.B) {
			place := writeHour(b, c.seconds, c.size)
			var reads atomic.Int64
			place.Fail(func(operation, _ string) error {
				if operation == "read" {
					reads.Add(1)
					time.Sleep(10 * time.Millisecond)
				}
				return nil
			})
			for b.Loop() {
				h := read(b, place)
				cut, err := h.PlanCut(b.Context(), Bucket{ID: 7, Created: second(0) + 1}, h.Frontier, second(0))
				must(b, err)
				must(b, cut.ForEachItem(b.Context(), func([]byte, causal.State) error { return nil }))
			}
			b.ReportMetric(float64(reads.Load())/float64(b.N), "requests/op")
			b.ReportMetric(float64(len(place.Names())), "objects")
		})
	}
}

// TestPacksReplaceOriginals checks that packs are read instead of the log objects that they
// contain.
func TestPacksReplaceOriginals(t *testing.T) {
	place := memarchive.New()
	w := &writer{t: t, backend: place, node: 1, process: 11}
	w.log(0, second(1), map[archive.Segment][]write{segmentBetween(0, 1): {{1, "one", withinSecond(0)}}})
	w.log(0, second(2), map[archive.Segment][]write{segmentBetween(1, 2): {{1, "two", withinSecond(1)}}})
	singles := place.Names()
	var blocks bytes.Buffer
	l := archive.LogHeader{Frontier: second(2), ArchivedUntil: second(2)}
	var sizes []int
	for i, x := range []write{{1, "one", withinSecond(0)}, {1, "two", withinSecond(1)}} {
		var p archive.Packer
		must(t, p.Begin(&blocks))
		must(t, p.Add(x.item()))
		must(t, p.End())
		l.Segments, sizes = append(l.Segments, archive.Segment{From: second(i), End: second(i + 1), Process: 11,
			BlockCounts: p.BlockCounts}), append(sizes, p.BlockSizes...)
	}
	w.seal(archive.Name{Kind: archive.KindLog, Node: [16]byte{1}, Process: 11, Number: 2, NumEarlierMerged: 1,
		From: second(0), End: second(2)}, l.Append(nil), sizes, &blocks)
	for _, name := range singles {
		place.Change(name, func([]byte) []byte { return []byte("damaged") })
	}
	for at, want := range map[int]int{1: 1, 2: 2} {
		if got, err := values(t, read(t, place), second(at), second(0)+1, second(0)); err != nil || len(got[1]) != want {
			t.Errorf("at %d: %v, %v", at, got, err)
		}
	}
}
