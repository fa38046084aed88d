package history

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// lightWorkload writes to the buckets 1 to 5 in turn. At one write per bucket and second, its packs have no stripes.
func lightWorkload(t *testing.T) *workload {
	var writes uint64
	return newWorkload(t, func(*rand.Rand) uint64 {
		writes++
		return 1 + writes%5
	})
}

func planWholeLog(t *testing.T, s *store.Store, bucket uint64) *ConsistentCut {
	t.Helper()
	h, err := Read(t.Context(), s, testKey)
	must(t, err)
	cut, err := h.PlanCut(t.Context(), Bucket{ID: bucket, Created: boundaryAt(0) + 1}, h.Frontier, boundaryAt(0))
	must(t, err)
	return cut
}

func countItems(ctx context.Context, cut *ConsistentCut) (int64, error) {
	var n atomic.Int64
	err := cut.ForEachItem(ctx, func([]byte, causal.State) error { n.Add(1); return nil })
	return n.Load(), err
}

// slowReads delays each read of s, and records how many are in flight.
func slowReads(s *store.Store, inFlight *peakMeter) *store.Store {
	var slow memarchive.Overrides
	slow.Read = func(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
		inFlight.add(1)
		defer inFlight.add(-1)
		time.Sleep(30 * time.Millisecond)
		return s.Read(ctx, name, from, size)
	}
	return slow.Apply(s)
}

func TestPackOfALightLoadTakesFewRequests(t *testing.T) {
	w := lightWorkload(t)
	w.writeLog(240, 5, 120, false)
	if got := w.restore(1).requests.Load(); got > 2*3 {
		t.Errorf("a restore of two packs took %d requests, want at most 6", got)
	}
	var m readMeter
	changes := 0
	must(t, ForEachChange(t.Context(), m.wrap(w.backend.Store()), testKey, [16]byte{}, 1, boundaryAt(0),
		func(archive.Item) error { changes++; return nil }))
	if changes != 240 || m.requests.Load() > 2*3 {
		t.Errorf("a feed read %d changes with %d requests, want 240 with at most 6", changes, m.requests.Load())
	}
}

func TestRangesOfAFullBackupAreJoined(t *testing.T) {
	w := lightWorkload(t)
	w.writeFullBackup(5)
	if got := w.restore(1).requests.Load(); got > 5 {
		t.Errorf("256 ranges took %d requests, want at most 5", got)
	}
}

func TestObjectsAreReadInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := lightWorkload(t)
		w.writeLog(200, 5, 2, false)
		var inFlight peakMeter
		s := slowReads(w.backend.Store(), &inFlight)
		cut := planWholeLog(t, s, 1)
		for name, read := range map[string]func() error{
			"cut": func() error { _, err := countItems(t.Context(), cut); return err },
			"feed": func() error {
				return ForEachChange(t.Context(), s, testKey, [16]byte{}, 1, boundaryAt(0), func(archive.Item) error { return nil })
			},
		} {
			inFlight.peak = 0
			if must(t, read()); inFlight.peak < maxReadAhead/2 || inFlight.peak > 2*maxReadAhead {
				t.Errorf("%s: up to %d requests were in flight", name, inFlight.peak)
			}
		}
	})
}

// While the consumer is blocked, a read holds its window and an extent for each decoder, but no more.
func TestReadAheadOfLargeValuesIsBounded(t *testing.T) {
	const valueBytes = 3 << 20
	synctest.Test(t, func(t *testing.T) {
		w := &archiveWriter{t: t, backend: memarchive.New(), process: 1}
		value := make([]byte, valueBytes)
		_, _ = rand.NewChaCha8([32]byte{}).Read(value)
		for s := range 12 {
			w.writeLogObject(boundaryAt(s+1), boundaryAt(s+1),
				map[archive.Segment][]testWrite{segmentBetween(s, s+1): {{1, string(value), withinSecond(s)}}})
		}
		var m readMeter
		s := m.wrap(w.backend.Store())
		cut := planWholeLog(t, s, 7)
		check := func(name string, limit int64, read func(block func() error) error) {
			m.bytes.Store(0)
			release, result := make(chan struct{}), make(chan error)
			go func() { result <- read(func() error { <-release; return io.ErrClosedPipe }) }()
			if synctest.Wait(); m.bytes.Load() < valueBytes || m.bytes.Load() > limit {
				t.Errorf("%s: read %d bytes ahead, want at most %d", name, m.bytes.Load(), limit)
			}
			close(release)
			if err := <-result; !errors.Is(err, io.ErrClosedPipe) {
				t.Errorf("%s: got %v, want the consumer's error", name, err)
			}
		}
		check("cut", maxFetchedBytes+maxDecoders*valueBytes, func(block func() error) error {
			return cut.ForEachItem(t.Context(), func([]byte, causal.State) error { return block() })
		})
		check("feed", maxFeedFetchedBytes, func(block func() error) error {
			return ForEachChange(t.Context(), s, testKey, [16]byte{}, 7, boundaryAt(0), func(archive.Item) error { return block() })
		})
	})
}

func TestCutsOfOneHistoryShareTheirReads(t *testing.T) {
	w := lightWorkload(t)
	w.writeLog(120, 5, 60, false)
	var m readMeter
	cut := planWholeLog(t, m.wrap(w.backend.Store()), 1)
	_, err := countItems(t.Context(), cut)
	must(t, err)
	m.requests.Store(0)
	earlier, err := cut.Earlier(t.Context(), boundaryAt(60))
	must(t, err)
	if n, err := countItems(t.Context(), earlier); err != nil || n != 60 || m.requests.Load() != 0 {
		t.Errorf("an earlier cut read %d items with %d requests (%v), want 60 with none", n, m.requests.Load(), err)
	}
	// This is how an item's history looks up the outcome of each transaction.
	for second := 1; second <= 120; second++ {
		earlier, err := cut.Earlier(t.Context(), boundaryAt(second))
		must(t, err)
		records, err := earlier.ForBucket(t.Context(), Bucket{ID: 2, Created: boundaryAt(second-1) + 1})
		must(t, err)
		if n, err := countItems(t.Context(), records); err != nil || n != 1 {
			t.Fatalf("second %d: got %d records, %v", second, n, err)
		}
	}
	if got := m.requests.Load(); got > 2 {
		t.Errorf("reading each second of two packs took %d requests, want 2", got)
	}
}

func TestInexactTimesReadsEachSegmentOnce(t *testing.T) {
	w := &archiveWriter{t: t, backend: memarchive.New(), process: 1}
	value := make([]byte, archive.MaxExtentBytes) // too large for the cache
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	w.writeLogObject(boundaryAt(50), boundaryAt(50),
		map[archive.Segment][]testWrite{segmentBetween(0, 50): {{1, string(value), withinSecond(0)}}})
	var m readMeter
	h, err := Read(t.Context(), m.wrap(w.backend.Store()), testKey)
	must(t, err)
	inexact, undecided, err := h.InexactTimes(t.Context(), boundaryAt(1), boundaryAt(50))
	if must(t, err); len(inexact)+len(undecided) > 0 {
		t.Errorf("got the inexact times %v and the undecided times %v, want none", inexact, undecided)
	}
	if got := m.requests.Load(); got > 2 {
		t.Errorf("49 seconds inside one segment took %d requests, want 2", got)
	}
}

func TestRetryDoesNotGetTheSameBadBytes(t *testing.T) {
	w := lightWorkload(t)
	w.writeLog(60, 5, 60, false)
	name := w.backend.Names()[0]
	var intact []byte
	w.backend.MutateObject(name, func(b []byte) []byte {
		intact = bytes.Clone(b)
		return append(bytes.Clone(b[:len(b)/2]), make([]byte, len(b)-len(b)/2)...)
	})
	cut := planWholeLog(t, w.backend.Store(), 1)
	if _, err := countItems(t.Context(), cut); !isDamaged(err) {
		t.Fatalf("got %v, want damage", err)
	}
	w.backend.MutateObject(name, func([]byte) []byte { return intact })
	again, err := cut.Earlier(t.Context(), cut.At())
	must(t, err)
	if n, err := countItems(t.Context(), again); err != nil || n != 60 {
		t.Errorf("after the repair: got %d items, %v", n, err)
	}
}

func TestUnusedFullBackupsCannotFailAPlan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &archiveWriter{t: t, backend: memarchive.New(), process: 1}
		w.writeLogObject(boundaryAt(40), boundaryAt(40), nil)
		const needed, parts = 16, archive.NumLeaves / 16
		for i := range 2 * needed {
			first := uint16(i % needed * parts)
			w.writeRangeBackup(archive.Range{FirstLeaf: first, LastLeaf: first + parts - 1,
				LowWatermark: boundaryAt(i), End: boundaryAt(i + 1)}, testWrite{first, "x", withinSecond(0)})
		}
		// The unused headers fail at once. After a delay, the plan could cancel those reads before they are counted.
		var unused atomic.Int64
		var failing memarchive.Overrides
		slow := slowReads(w.backend.Store(), new(peakMeter))
		failing.Read = func(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
			if n, _ := archive.ParseName(name); strings.HasPrefix(name, "base/") && n.End <= boundaryAt(needed) {
				return nil, []error{store.ErrCold, store.ErrNotFound, io.ErrUnexpectedEOF}[unused.Add(1)%3]
			}
			return slow.Read(ctx, name, from, size)
		}
		cut := planWholeLog(t, failing.Apply(slow), 7)
		if n, err := countItems(t.Context(), cut); err != nil || n != needed || len(cut.DamageErrors()) > 0 {
			t.Errorf("got %d items, %v and the damage %v", n, err, cut.DamageErrors())
		}
		if got := unused.Load(); got == 0 || got >= needed {
			t.Errorf("%d unused headers were requested, want 1 to %d", got, needed-1)
		}
	})
}
