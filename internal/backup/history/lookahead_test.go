package history

import (
	"sync"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/memarchive"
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
	w := &writer{t: t, backend: memarchive.New(), node: 1, process: 1}
	for _, s := range []causal.State{first, put(first, 4, "rejected"), put(first, 7, "other"), rival, rejection} {
		w.logState(t, s)
	}
	p, blocks := packState(t, rejection)
	head := archive.LogHeader{Frontier: second(100), ArchivedUntil: second(100)}
	head.Segments = []archive.Segment{{From: second(9), End: second(10), Process: 1, BlockCounts: p.BlockCounts}}
	pack := archive.Name{Kind: archive.KindLog, Node: [16]byte{1}, Process: 1, Number: 5, NumEarlierMerged: 1,
		From: second(8), End: second(10)}
	w.seal(pack, head.Append(nil), p.BlockSizes, blocks)
	w.backend.Change(pack.String(), func(b []byte) []byte { return b[:len(b)-1] })

	cut, err := read(t, w.backend).PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0), Linearizable: true},
		second(7), second(0))
	must(t, err)
	var mu sync.Mutex
	var item Merger
	_, err = cut.ReadWithFallback(t.Context(), func(c *Cut) error {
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
	place := cluster(t, 100, 999, 999)
	for _, text := range place.Names() {
		if n, _ := archive.ParseName(text); n.Node[0] == 1 && n.End == second(80) {
			place.Change(text, func([]byte) []byte { return nil })
		}
	}
	h := read(t, place)
	for at, want := range map[int]int{5: 0, 20: 1, 79: 1, 90: 0} {
		if gaps := h.LookaheadGaps(second(at)); len(gaps) != want {
			t.Errorf("at %d: %v", at, gaps)
		}
	}
}
