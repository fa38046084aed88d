package transfer

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// BenchmarkStreamRanges streams 100,000 items of 1 KiB in 64 ranges to an empty store with production
// settings. Each range is read from two of three identical sources. The byte count covers only the
// items, and gRPC overhead is not included.
func BenchmarkStreamRanges(b *testing.B) {
	r := newStreamFixture(b)
	const ranges, items = 64, 100_000
	value := make([]byte, 1<<10)
	for from := 0; from < items; from += 500 {
		var merges []storage.MergeRequest
		for i := range 500 {
			r.hlc++
			s, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(r.hlc), r.hlc, causal.Write{Value: value})
			merges = append(merges, storage.MergeRequest{
				Key: storageKey(bucket, fmt.Sprint(from+i)), State: s, Group: 3,
			})
		}
		for _, s := range r.sources {
			if err := errors.Join(s.Merge(context.Background(), merges)...); err != nil {
				b.Fatal(err)
			}
		}
	}
	r.opts.Fetcher = fetcherFunc(func(
		ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PullRange,
	) (*peerpb.PullRangeReply, error) {
		source := PageServer{Store: r.sources[id], Catalog: r}
		part, err := ParseRange(req)
		if err != nil {
			return nil, err
		}
		return source.ReadPage(ctx, part, req)
	})
	b.SetBytes(items << 10)
	for b.Loop() {
		b.StopTimer()
		store, err := storage.Open(storage.Options{Dir: b.TempDir(), FS: vfs.Default, CacheBytes: 32 << 20, MemTableBytes: 24 << 20})
		if err != nil {
			b.Fatal(err)
		}
		store.UseClock(causal.NewClock(time.Now, time.Second, 0))
		o := r.opts
		o.Store = store
		p := New(o)
		var tasks []Task
		for i := range uint64(ranges) {
			w := r.streamTask
			w.FirstToken = i << 58
			w.LastToken = w.FirstToken | (1<<58 - 1)
			tasks = append(tasks, w)
		}
		b.StartTimer()
		err = p.Stream(context.Background(), 6, tasks)
		b.StopTimer()
		if done := p.Progress(); err != nil || done.CompletedRanges != ranges {
			b.Fatal(fmt.Errorf("%+v: %w", done, err))
		}
		if err := store.Close(); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
	}
}
