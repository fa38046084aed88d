package history

import (
	"sync"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// A proposal made before the restore time may be rejected after it. If the pack that records the
// rejection is damaged, the restore must find the rejection in the original log objects.
func TestRejectionsAreReadDespiteADamagedPack(t *testing.T) {
	ballot := func(n int) causal.Ballot { return causal.Ballot{Number: uint64(withinSecond(n)), Actor: 1} }
	put := func(on causal.State, n int, value string) causal.State {
		w := causal.Write{RequestID: requestIDAt(t, withinSecond(n)), Value: []byte(value)}
		return causal.ApplyRegisterWrite(on, causal.Dot{Actor: 1, HLC: withinSecond(n)}, w, 0).WithBallot(ballot(n))
	}
	first := put(causal.State{}, 1, "first")
	rival := put(first, 8, "rival")
	rejection := causal.RecordRejection(rival, causal.Dot{Actor: 1, HLC: withinSecond(9)}, requestIDAt(t, withinSecond(4))).WithBallot(ballot(9))
	w := &archiveWriter{t: t, backend: memarchive.New(), node: 1, process: 1}
	for _, s := range []causal.State{first, put(first, 4, "rejected"), put(first, 7, "other"), rival, rejection} {
		w.writeStateToLog(t, s)
	}
	p, blocks := packState(t, rejection)
	head := archive.LogHeader{Frontier: boundaryAt(100), ArchivedUntil: boundaryAt(100)}
	head.Segments = []archive.Segment{
		{From: boundaryAt(9), End: boundaryAt(10), ProcessID: 1, BlockCounts: p.BlockCounts},
	}
	pack := archive.Name{Kind: archive.KindLog, Node: [16]byte{1}, ProcessID: 1, SeqNum: 5, NumEarlierMerged: 1,
		From: boundaryAt(8), End: boundaryAt(10)}
	w.sealAndUpload(pack, head.Append(nil), p.BlockSizes, blocks)
	w.backend.MutateObject(pack.String(), func(b []byte) []byte { return b[:len(b)-1] })

	cut, err := mustReadHistory(t, w.backend).PlanCut(t.Context(),
		Bucket{ID: 7, Created: withinSecond(0), Linearizable: true},
		boundaryAt(7), boundaryAt(0))
	must(t, err)
	var mu sync.Mutex
	var item Merger
	_, err = cut.ReadWithFallback(t.Context(), func(c *ConsistentCut) error {
		item = Merger{}
		return c.ForEachItem(t.Context(), func(_ []byte, s causal.State) error {
			mu.Lock()
			defer mu.Unlock()
			item.Add(causal.Linear, s)
			return nil
		})
	})
	must(t, err)
	if got := string(item.Take().Versions[0].Value); got != "first" {
		t.Errorf("the cut has %q", got)
	}
}

func TestLookaheadGaps(t *testing.T) {
	place := threeNodeArchive(t, 100, 999, 999)
	for _, text := range place.Names() {
		if n, _ := archive.ParseName(text); n.Node[0] == 1 && n.End == boundaryAt(80) {
			place.MutateObject(text, func([]byte) []byte { return nil })
		}
	}
	h := mustReadHistory(t, place)
	for at, want := range map[int]int{5: 0, 20: 1, 79: 1, 90: 0} {
		if gaps := h.LookaheadGaps(boundaryAt(at)); len(gaps) != want {
			t.Errorf("at %d: %v", at, gaps)
		}
	}
}

// Without the log after its time, a cut cannot tell whether a write was rejected, unless it has a commit record.
func TestCutWithoutLookaheadIsInexact(t *testing.T) {
	for name, c := range map[string]struct {
		coverage          archive.Spans
		isChosen, inexact bool
	}{
		"complete":        {coverage: archive.AllTime},
		"end of a copy":   {coverage: archive.Spans{{End: boundaryAt(20)}}},
		"pruned":          {coverage: archive.Spans{{End: boundaryAt(7)}, {From: boundaryAt(90), End: causal.MaxHLC}}, inexact: true},
		"pruned, decided": {coverage: archive.Spans{{End: boundaryAt(7)}, {From: boundaryAt(90), End: causal.MaxHLC}}, isChosen: true},
	} {
		w := &archiveWriter{t: t, backend: memarchive.New(), node: 1, process: 1}
		dot := causal.Dot{Actor: 1, HLC: withinSecond(4)}
		w.writeStateToLog(t, causal.ApplyRegisterWrite(causal.State{}, dot, causal.Write{RequestID: requestIDAt(t, dot.HLC)}, 0).
			WithBallot(causal.Ballot{Number: uint64(dot.HLC), Actor: 1}))
		if c.isChosen {
			w.writeStateToSegment(t, causal.State{Floor: dot.HLC}, boundaryAt(5))
		}
		h := mustReadHistory(t, w.backend)
		h.completeLogSpans = c.coverage
		cut, err := h.PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0), Linearizable: true}, boundaryAt(7), boundaryAt(0))
		must(t, err)
		if inexact, err := cut.IsInexact(t.Context()); err != nil || inexact != c.inexact {
			t.Errorf("%s: IsInexact() = %t, %v; want %t", name, inexact, err, c.inexact)
		}
	}
}
