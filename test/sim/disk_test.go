package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/storage"
)

// TestSlowDiskKeepsClockRunning makes a store rotate its WAL early, while syncs are slow and another
// goroutine writes. The test hangs if that writer has to wait for Pebble's mutex in fake time.
func TestSlowDiskKeepsClockRunning(t *testing.T) {
	const bucket = 7
	for name, rotate := range map[string]func(context.Context, *storage.Store) error{
		"DropBucket": func(ctx context.Context, s *storage.Store) error { return s.DropBucket(ctx, bucket) },
		"Reclaimer": func(ctx context.Context, s *storage.Store) error {
			_, err := s.DropRange(ctx, []uint64{bucket}, 0, storage.LeafCount-1,
				func() bool { return true }, func(int) error { return nil })
			s.Disk().RunReclaimer(ctx)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				must := func(err error) {
					t.Helper()
					if err != nil {
						t.Error(err)
					}
				}
				d := newDisk(rand.New(rand.NewPCG(1, 1)))
				s, err := storage.Open(storage.Options{Dir: "/data", FS: d.open(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
				if err != nil {
					t.Fatal(err)
				}
				defer func() { must(s.Close()) }()
				for i := range 8 {
					now := causal.NewHLC(time.Now().UnixMilli(), 0)
					write := causal.Write{Value: []byte("v"), RequestID: causal.RequestID{1}}
					state, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(now), now, write)
					key := storage.Key{Bucket: bucket, Partition: fmt.Append(nil, i)}
					must(s.Merge(t.Context(), []storage.MergeRequest{{Key: key, Policy: causal.Siblings, State: state}})[0])
				}

				d.setFaults(diskFaults{syncDelay: time.Second})
				defer d.setFaults(diskFaults{})
				ctx, cancel := context.WithTimeout(t.Context(), 12*time.Minute) // the reclaimer flushes after ten
				defer cancel()
				var writer sync.WaitGroup
				defer writer.Wait()
				writer.Go(func() {
					for sleep(ctx, 700*time.Millisecond) == nil {
						must(s.SetMetaNoSync("m", nil))
					}
				})
				must(rotate(ctx, s))
			})
		})
	}
}
