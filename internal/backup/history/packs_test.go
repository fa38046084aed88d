package history

import (
	"bytes"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// archiveHourOfLog archives an hour of changes, 50 per second, in objects that span the given number of
// seconds. size is the number of objects per pack.
func archiveHourOfLog(t testing.TB, seconds int, size uint64) *memarchive.Backend {
	place := memarchive.New()
	rng := rand.New(rand.NewPCG(1, 1))
	n := archive.Name{Kind: archive.KindLog, Node: [16]byte{1}, ProcessID: 1, NumEarlierMerged: size - 1}
	for from := 0; from < 3600; from += seconds {
		l := archive.LogHeader{Frontier: boundaryAt(from), ArchivedUntil: boundaryAt(from + seconds)}
		var blocks bytes.Buffer
		var sizes []int
		for s := from; s < from+seconds; s++ {
			var p archive.BlockWriter
			must(t, p.Begin(&blocks))
			for i := range 50 {
				must(t, p.Add(testWrite{
					uint16(i * 1300), string(make([]byte, 500+rng.IntN(500))), withinSecond(s),
				}.item()))
			}
			must(t, p.End())
			l.Segments, sizes = append(l.Segments,
				archive.Segment{From: boundaryAt(s), End: boundaryAt(s + 1), ProcessID: 1, BlockCounts: p.BlockCounts}),
				append(sizes, p.BlockSizes...)
		}
		n.SeqNum, n.From, n.End = n.SeqNum+size, boundaryAt(from), boundaryAt(from+seconds)
		(&archiveWriter{t: t, backend: place}).sealAndUpload(n, l.Append(nil), sizes, &blocks)
	}
	return place
}

// BenchmarkReadHourOfLog reads an hour of one node's log from a store with 10 ms of latency per request.
func BenchmarkReadHourOfLog(b *testing.B) {
	for name, c := range map[string]struct {
		seconds int
		size    uint64
	}{"objects": {2, 1}, "packs": {600, 300}} {
		b.Run(name, func(b *testing.B) {
			place := archiveHourOfLog(b, c.seconds, c.size)
			var reads atomic.Int64
			place.SetFailureHook(func(operation, _ string) error {
				if operation == "read" {
					reads.Add(1)
					time.Sleep(10 * time.Millisecond)
				}
				return nil
			})
			for b.Loop() {
				h := mustReadHistory(b, place)
				cut, err := h.PlanCut(b.Context(), Bucket{ID: 7, Created: boundaryAt(0) + 1}, h.Frontier, boundaryAt(0))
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
	w := &archiveWriter{t: t, backend: place, node: 1, process: 11}
	w.writeLogObject(0, boundaryAt(1),
		map[archive.Segment][]testWrite{segmentBetween(0, 1): {{1, "one", withinSecond(0)}}})
	w.writeLogObject(0, boundaryAt(2),
		map[archive.Segment][]testWrite{segmentBetween(1, 2): {{1, "two", withinSecond(1)}}})
	singles := place.Names()
	var blocks bytes.Buffer
	l := archive.LogHeader{Frontier: boundaryAt(2), ArchivedUntil: boundaryAt(2)}
	var sizes []int
	for i, x := range []testWrite{{1, "one", withinSecond(0)}, {1, "two", withinSecond(1)}} {
		var p archive.BlockWriter
		must(t, p.Begin(&blocks))
		must(t, p.Add(x.item()))
		must(t, p.End())
		l.Segments, sizes = append(l.Segments,
			archive.Segment{From: boundaryAt(i), End: boundaryAt(i + 1), ProcessID: 11,
				BlockCounts: p.BlockCounts}), append(sizes, p.BlockSizes...)
	}
	w.sealAndUpload(archive.Name{Kind: archive.KindLog, Node: [16]byte{1}, ProcessID: 11,
		SeqNum: 2, NumEarlierMerged: 1,
		From: boundaryAt(0), End: boundaryAt(2)}, l.Append(nil), sizes, &blocks)
	for _, name := range singles {
		place.MutateObject(name, func([]byte) []byte { return []byte("damaged") })
	}
	for at, want := range map[int]int{1: 1, 2: 2} {
		if got, err := restoredValues(t, mustReadHistory(t, place), boundaryAt(at),
			boundaryAt(0)+1, boundaryAt(0)); err != nil || len(got[1]) != want {
			t.Errorf("at %d: %v, %v", at, got, err)
		}
	}
}

// A restore reads the originals of a cold pack, so they decide whether its time is exact.
func TestColdPackHidesNoInexactTime(t *testing.T) {
	place := memarchive.New()
	w := &archiveWriter{t: t, backend: place, node: 1, process: 11}
	for from := 0; from < 400; from += 4 {
		w.writeLogObject(boundaryAt(from+4), boundaryAt(from+4),
			map[archive.Segment][]testWrite{segmentBetween(from, from+4): {{1, "x", withinSecond(from + 3)}}})
	}
	pack := archive.Name{Kind: archive.KindLog, Node: [16]byte{1}, ProcessID: 11,
		SeqNum: 12, NumEarlierMerged: 1, From: boundaryAt(40), End: boundaryAt(48)}
	w.sealAndUpload(pack, nil, nil, new(bytes.Buffer))
	place.SetFailureHook(func(operation, name string) error {
		if operation == "read" && name == pack.String() {
			return store.ErrCold
		}
		return nil
	})
	if got, _, err := mustReadHistory(t, place).InexactTimes(t.Context(), boundaryAt(41), boundaryAt(43)); len(got) == 0 {
		t.Errorf("the pack's period has no inexact times: %v", err)
	}
	for at, want := range map[int]bool{42: true, 44: false} {
		if _, got, err := mustReadHistory(t, place).IsInexactAt(t.Context(), boundaryAt(at)); err != nil || got != want {
			t.Errorf("second %d: inexact is %t: %v", at, got, err)
		}
	}
}
