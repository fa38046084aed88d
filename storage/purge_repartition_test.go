package storage

import (
	"context"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// After a partition split, each part inherits the partition's watermarks. Undoing a split combines
// the parts' watermarks conservatively. The new partition count survives a restart.
func TestRepartitionWatermarks(t *testing.T) {
	marks := func(p, low, gcThreshold int) Watermarks {
		return Watermarks{Group: 3, Partition: p, LowWatermark: causal.HLC(low), GCThreshold: causal.HLC(gcThreshold)}
	}
	rebuilding := func(p, gcThreshold int) Watermarks {
		return Watermarks{Group: 3, Partition: p, GCThreshold: causal.HLC(gcThreshold), Rebuilding: true}
	}
	for name, c := range map[string]struct {
		from, to     int
		before, want []Watermarks
	}{
		"same partition count": {2, 2, []Watermarks{marks(1, 20, 10)}, []Watermarks{marks(1, 20, 10)}},
		"split": {2, 4, []Watermarks{marks(1, 20, 10)},
			[]Watermarks{marks(4, 20, 10), marks(5, 20, 10), marks(6, 20, 10), marks(7, 20, 10)}},
		"split while rebuilding": {
			2, 3, []Watermarks{rebuilding(0, 10)}, []Watermarks{rebuilding(0, 10), rebuilding(1, 10)},
		},
		"split undone": {3, 2, []Watermarks{marks(2, 20, 10), marks(3, 20, 10)},
			[]Watermarks{marks(1, 20, 10)}},
		"lowest low watermark wins": {3, 2, []Watermarks{marks(2, 20, 10), marks(3, 30, 10)},
			[]Watermarks{marks(1, 20, 10)}},
		"one part has no watermarks": {3, 2, []Watermarks{marks(2, 20, 0)}, nil},
		"one part has a higher GC threshold": {3, 2, []Watermarks{marks(2, 20, 5), marks(3, 30, 25)},
			[]Watermarks{rebuilding(1, 25)}},
		"one part is rebuilding": {
			3, 2, []Watermarks{marks(2, 20, 5), rebuilding(3, 7)}, []Watermarks{rebuilding(1, 7)},
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			s := openTestStore(t, fs)
			ctx := context.Background()
			must(t, s.WatermarkStore().Set(ctx, c.from, c.before))
			if got := s.WatermarkStore().AllForPartitionBits(c.to); !slices.Equal(got, c.want) {
				t.Errorf("before the change: %v, want %v", got, c.want)
			}
			if got := s.WatermarkStore().All(); !slices.Equal(got, c.before) {
				t.Errorf("AllForPartitionBits modified the watermarks: %v", got)
			}
			other := Watermarks{Group: 2, Partition: 0, LowWatermark: 1}
			must(t, s.WatermarkStore().Set(ctx, c.to, []Watermarks{other}))
			want := append([]Watermarks{other}, c.want...)
			if got := s.WatermarkStore().All(); !slices.Equal(got, want) {
				t.Errorf("after it: %v, want %v", got, want)
			}
			mustClose(t, s)
			s = openTestStore(t, fs)
			if got := s.WatermarkStore().All(); !slices.Equal(got, want) {
				t.Errorf("after a restart: %v, want %v", got, want)
			}
			mustClose(t, s)
		})
	}
}
