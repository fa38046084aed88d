package history

import (
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/causal"
)

func TestEstimateBytes(t *testing.T) {
	for name, write := range map[string]func(*workload){
		"short log":   func(w *workload) { w.writeLog(3, 60, 1, false) },
		"long log":    func(w *workload) { w.writeLog(300, 60, 2, false) },
		"full backup": func(w *workload) { w.writeFullBackup(60) },
	} {
		w, meter := newWorkload(t, uniformPicker(3)), new(readMeter)
		write(w)
		h, err := Read(t.Context(), meter.wrap(w.backend.Store()), testKey)
		must(t, err)
		cut, err := h.PlanCut(t.Context(), Bucket{ID: 2, Created: boundaryAt(0) + 1}, h.Frontier, boundaryAt(0))
		must(t, err)
		include := func(key []byte) bool { return key[7]%2 == 0 }
		meter.requests.Store(0)
		got, err := cut.EstimateBytes(t.Context(), include)
		must(t, err)
		if n := meter.requests.Load(); n > 3*sizeSamples {
			t.Errorf("%s: the estimate took %d requests", name, n)
		}
		var want atomic.Uint64
		must(t, cut.ForEachItem(t.Context(), func(key []byte, s causal.State) error {
			if include(key) {
				want.Add(uint64(len(key) + s.Size()))
			}
			return nil
		}))
		if got == 0 || got < want.Load()*85/100 || got > want.Load()*115/100 {
			t.Errorf("%s: estimated %d bytes, want %d within 15%%", name, got, want.Load())
		}
	}
}
