package backup

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// A watch reads the archive of a departed node unless the ring history proves that the node left
// before the watch starts.
func TestWatchReadsDepartedNodes(t *testing.T) {
	since := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	epoch := func(number uint64, kind peerpb.EpochChange_Kind, offset time.Duration) []metadata.EpochChange {
		at := causal.NewHLC(since.Add(offset).UnixMilli(), 0)
		return []metadata.EpochChange{{Number: number, Kind: kind, InstalledAt: uint64(at)}}
	}
	const begun, committed = peerpb.EpochChange_KIND_BEGUN, peerpb.EpochChange_KIND_COMMITTED
	for name, c := range map[string]struct {
		history []metadata.EpochChange
		lost    bool
		read    bool
	}{
		"left later":                            {history: epoch(4, committed, time.Hour), read: true},
		"left just before":                      {history: epoch(4, committed, -time.Second), read: true},
		"left long before":                      {history: epoch(4, committed, -time.Hour)},
		"epoch forgotten":                       {history: epoch(70, committed, time.Hour), read: true},
		"epoch forgotten long before":           {history: epoch(70, committed, -time.Hour)},
		"only an earlier epoch is known":        {history: epoch(2, committed, -time.Hour), read: true},
		"declared dead during a long rebalance": {history: epoch(4, begun, -time.Hour), read: true},
		"data lost long before":                 {history: epoch(4, committed, -time.Hour), lost: true, read: true},
	} {
		id := ring.NodeID{1}
		w := new(ChangeFeed).Watch(1, nil, causal.NewHLC(since.UnixMilli(), 0), nil)
		snap := &metadata.Snapshot{
			History: c.history, Departed: map[ring.NodeID]metadata.Departure{id: {Epoch: 4,
				HandedOffOrDead: true, DataLost: c.lost}},
		}
		w.addDepartedSources(snap)
		if got := w.sources[id] != nil; got != c.read {
			t.Errorf("%s: reads the node's archive: %v, want %v", name, got, c.read)
		}
		delete(w.sources, id) // as Round does when it has read everything
		if w.addDepartedSources(snap); len(w.sources) > 0 {
			t.Errorf("%s: reads the node's archive twice", name)
		}
	}
}
