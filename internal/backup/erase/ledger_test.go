package erase

import (
	"context"
	"crypto/rand"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/fake/metadatatest"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newLedgerOpener returns a function that opens the same ledger, as a restart does.
func newLedgerOpener(t *testing.T, now func() time.Time) func() *Ledger {
	store := must(storage.Open(storage.Options{Dir: "data", FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20}))
	t.Cleanup(func() { _ = store.Close() })
	manager := must(metadata.New(metadata.Options{
		ID: ring.NodeID{1}, Cluster: "test", Store: store, Rand: rand.Reader, Clock: metadatatest.Clock{}, Peers: metadatatest.OfflinePeers{},
	}))
	t.Cleanup(func() { manager.Close() })
	return func() *Ledger { return NewLedger(store, manager, now) }
}

func numberedItem(i int) causal.ItemKey {
	return causal.ItemKey{Bucket: uint64(1 + i%3), Partition: fmt.Append(nil, i)}
}

// addRecords erases the items from first to end.
func addRecords(l *Ledger, first, end int) {
	for i := first; i < end; i++ {
		item := numberedItem(i)
		must(l.Add(context.Background(), l.RecordName(item.Bucket, archive.Selection{Key: item.Partition}, 100)))
	}
}

func TestLedgerAddsRecordsAtAConstantCost(t *testing.T) {
	const batch = 256
	l := newLedgerOpener(t, time.Now)()
	var allocations [3]uint64
	for i := range allocations {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		addRecords(l, i*batch, (i+1)*batch)
		runtime.ReadMemStats(&after)
		allocations[i] = after.Mallocs - before.Mallocs
	}
	if allocations[2] > 2*allocations[0] {
		t.Errorf("batches of %d records need %v allocations", batch, allocations)
	}
}

func TestLedgerKeepsRecordsUntilTheyExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var skipped time.Duration
		open := newLedgerOpener(t, func() time.Time { return time.Now().Add(skipped) })
		l := open()
		skip := func(d time.Duration) {
			skipped += d
			ctx, cancel := context.WithTimeout(t.Context(), ledgerInterval+time.Second)
			defer cancel()
			l.Run(ctx)
		}
		wantErased := func(isErased func(int) bool) {
			t.Helper()
			for _, l = range []*Ledger{l, open()} {
				for i := range 300 {
					s := must(l.FilterState(t.Context(), numberedItem(i), causal.State{Versions: []causal.Version{{Dot: causal.Dot{HLC: 50}}}}))
					if s.Live() == isErased(i) {
						t.Fatalf("after %v, item %d is delivered as %+v", skipped, i, s)
					}
				}
			}
		}
		addRecords(l, 0, 150)
		skip(minLedgerRetention / 2)
		wantErased(func(i int) bool { return i < 150 })
		addRecords(l, 150, 200)
		addRecords(l, 3, 4) // an erasure that is still waiting
		skip(minLedgerRetention / 2)
		wantErased(func(i int) bool { return i == 3 || 150 <= i && i < 200 })
		skip(minLedgerRetention)
		wantErased(func(int) bool { return false })
		addRecords(l, 200, 300)
		wantErased(func(i int) bool { return i >= 200 })
	})
}
