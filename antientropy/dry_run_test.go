package antientropy

import (
	"fmt"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/storage"
)

// Owners purge independently, so a dry run must not report garbage that only one of them still has.
func TestDryRunIgnoresGarbage(t *testing.T) {
	at := func(minute int64) causal.HLC { return causal.NewHLC(1_700_000_000_000+minute*60_000, 0) }
	watermark := at(10)
	live := causal.Version{Dot: causal.Dot{Actor: 1, HLC: at(1)}, Value: []byte("live")}
	expired := causal.Version{Dot: causal.Dot{Actor: 2, HLC: at(2)}, Value: []byte("expired"), ExpiresAt: at(3)}
	tombstone := causal.Version{Dot: causal.Dot{Actor: 3, HLC: at(4)}, Tombstone: true}
	recentTombstone := causal.Version{Dot: causal.Dot{Actor: 3, HLC: at(11)}, Tombstone: true}
	type versions = []causal.Version
	for name, c := range map[string]struct {
		replicas [2]versions
		want     uint64
	}{
		"expired value":          {[2]versions{{expired}, nil}, 0},
		"old tombstone":          {[2]versions{{tombstone}, nil}, 0},
		"expired sibling":        {[2]versions{{live, expired}, {live}}, 0},
		"different garbage":      {[2]versions{{live, expired}, {live, tombstone}}, 0},
		"recent tombstone":       {[2]versions{{recentTombstone}, nil}, 1},
		"missing value":          {[2]versions{{live, expired}, nil}, 1},
		"tombstone versus value": {[2]versions{{tombstone}, {live}}, 1},
	} {
		for first := range 2 {
			t.Run(fmt.Sprint(name, "/", first), func(t *testing.T) {
				p, k := newReplicaPair(t), itemKey(bucketA, "k", "")
				for i, store := range p.stores {
					p.put(k, causal.State{Versions: c.replicas[(first+i)%2]}, i)
					marks := []storage.Watermarks{{Group: 3, LowWatermark: watermark, GCThreshold: watermark}}
					if err := store.WatermarkStore().Set(t.Context(), 0, marks); err != nil {
						t.Fatal(err)
					}
				}
				got, err := New(p.opts).Sync(t.Context(), responderID, Scope{DryRun: true})
				if err != nil || got.Unlike != c.want {
					t.Errorf("%d items differ (%v), want %d", got.GetUnlike(), err, c.want)
				}
			})
		}
	}
}
