package transfer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const bucket = 7

// streamFixture is a test fixture: a new owner of the only partition, and the real stores that it streams
// from.
type streamFixture struct {
	t              testing.TB
	fs             *vfs.MemFS
	store          *storage.Store
	sources        map[ring.NodeID]*storage.Store
	opts           Options
	streamTask     Task
	hlc            causal.HLC
	requests       []*peerpb.PullRange
	requestSources []ring.NodeID // the source of each request
	// interceptReply, if set, can modify each reply before the streamer sees it.
	interceptReply   func(id ring.NodeID, page *peerpb.PullRangeReply, err *error)
	down             map[ring.NodeID]bool
	seenGCThresholds []causal.HLC
	// checkpointThreshold is copied to Streamer.checkpointBytes.
	checkpointThreshold int64
}

// simulateClients simulates client load on this node until the test ends.
func (r *streamFixture) simulateClients() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { r.opts.Budget.RunThrottle(ctx) })
	running.Go(func() {
		for workers.Sleep(ctx, 10*time.Millisecond) {
			r.opts.Budget.ObserveLatency(time.Millisecond)
		}
	})
	r.t.Cleanup(func() { cancel(); running.Wait() })
	time.Sleep(2 * time.Second)
}

func openStore(t testing.TB, fs vfs.FS, dir string) *storage.Store {
	t.Helper()
	s, err := storage.Open(storage.Options{Dir: dir, FS: fs, CacheBytes: 1 << 20, MemTableBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil && !errors.Is(err, storage.ErrClosed) {
			t.Errorf("close: %v", err)
		}
	})
	s.UseClock(causal.NewClock(time.Now, time.Second, 0))
	return s
}

// verifyTrees verifies a store's Merkle hashes, as a node does at startup.
func verifyTrees(t testing.TB, s *storage.Store) *storage.Store {
	t.Helper()
	if _, err := s.MerkleTrees().Recount(context.Background(), storage.LeafRange{WholeStore: true},
		func(int) error { return nil }); err != nil {
		t.Fatal(err)
	}
	return s
}

// newStreamFixture returns a fixture with sources 1 to 3, two of which are required.
func newStreamFixture(t testing.TB) *streamFixture {
	r := &streamFixture{
		t: t, fs: vfs.NewCrashableMem(), sources: map[ring.NodeID]*storage.Store{}, hlc: causal.NewHLC(1_000, 0), down: map[ring.NodeID]bool{}, checkpointThreshold: 1,
	}
	r.store = verifyTrees(t, openStore(t, r.fs, "/new"))
	r.streamTask = Task{
		Transfer:           storage.Transfer{LastToken: math.MaxUint64, Group: 3, OriginEpoch: 5},
		NumRequiredSources: 2,
		OwnersChangedEpoch: 5,
	}
	for i := 1; i <= 3; i++ {
		r.sources[nodeID(i)] = verifyTrees(t, openStore(t, vfs.NewMem(), "/source"))
		r.streamTask.Sources = append(r.streamTask.Sources, nodeID(i))
	}
	r.opts = Options{
		Fetcher: r, Members: r, Catalog: r, Watermarks: r, Clock: causal.NewClock(time.Now, math.MaxInt64, 0),
		Budget: budget.New(budget.Settings{Now: time.Now}), Logger: slog.New(slog.DiscardHandler),
	}
	return r
}

func (r *streamFixture) Name(id ring.NodeID) string       { return id.String() }
func (r *streamFixture) FullyHealthy(id ring.NodeID) bool { return !r.down[id] }
func (r *streamFixture) IsDistant(ring.NodeID) bool       { return false }
func (r *streamFixture) BucketsInGroup(int) []uint64      { return []uint64{bucket} }
func (r *streamFixture) IsKnownBucket(b uint64) bool      { return b == bucket }

func (r *streamFixture) Policy(b uint64, _ int) (causal.Policy, bool, error) {
	if b != bucket {
		return 0, false, ErrUnknownBucket
	}
	return causal.Siblings, true, nil
}

func (r *streamFixture) HandleSourceGCThreshold(ctx context.Context, w Task, gcThreshold causal.HLC) error {
	r.seenGCThresholds = append(r.seenGCThresholds, gcThreshold)
	c := r.store.WatermarksFor(3, 0)
	c.GCThreshold, c.Rebuilding = gcThreshold, w.State == ReplicaComplete
	return r.store.WatermarkStore().Set(ctx, 0, []storage.Watermarks{c})
}

func (r *streamFixture) AdvanceStreamedWatermarks(ctx context.Context, updates []WatermarkUpdate) error {
	c := r.store.WatermarksFor(3, 0)
	c.LowWatermark = updates[0].LowWatermark
	return r.store.WatermarkStore().Set(ctx, 0, []storage.Watermarks{c})
}

// fetcherFunc is a Fetcher for tests that intercept requests.
type fetcherFunc func(context.Context, ring.NodeID, uint64, *peerpb.PullRange) (*peerpb.PullRangeReply, error)

func (f fetcherFunc) FetchPage(
	ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PullRange,
) (*peerpb.PullRangeReply, error) {
	return f(ctx, id, epoch, req)
}

// watermarksWithHook replaces the AdvanceStreamedWatermarks method of Watermarks.
type watermarksWithHook struct {
	Watermarks
	advance func(context.Context, []WatermarkUpdate) error
}

func (h watermarksWithHook) AdvanceStreamedWatermarks(ctx context.Context, updates []WatermarkUpdate) error {
	return h.advance(ctx, updates)
}

func (r *streamFixture) FetchPage(
	ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PullRange,
) (*peerpb.PullRangeReply, error) {
	r.requests, r.requestSources = append(r.requests, req), append(r.requestSources, id)
	source := PageServer{Store: r.sources[id], Catalog: r}
	part, err := ParseRange(req)
	if err != nil {
		r.t.Errorf("invalid request %v: %v", req, err)
	}
	page, err := source.ReadPage(ctx, part, req)
	if page == nil {
		page = new(peerpb.PullRangeReply)
	}
	if r.interceptReply != nil {
		r.interceptReply(id, page, &err)
	}
	return page, err
}

// isFullRange reports whether the request covers the task's entire range.
func (r *streamFixture) isFullRange(req *peerpb.PullRange) bool {
	return req.FirstToken == r.streamTask.FirstToken && req.LastToken == r.streamTask.LastToken
}

func storageKey(b uint64, partition string) storage.Key {
	return storage.Key{Bucket: b, Token: uint64(ring.TokenOf(b, []byte(partition))), Partition: []byte(partition), Sort: []byte{}}
}

// putOnSources stores a new version on some sources.
func (r *streamFixture) putOnSources(partition string, size int, on ...int) causal.State {
	r.t.Helper()
	r.hlc++
	s, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(r.hlc), r.hlc, causal.Write{Value: []byte(strings.Repeat("v", size))})
	for _, i := range on {
		r.merge(r.sources[nodeID(i)], partition, s)
	}
	return s
}

func (r *streamFixture) merge(on *storage.Store, partition string, s causal.State) {
	r.t.Helper()
	merges := []storage.MergeRequest{{Key: storageKey(bucket, partition), State: s, Group: 3, Sync: true}}
	if err := errors.Join(on.Merge(context.Background(), merges)...); err != nil {
		r.t.Fatal(err)
	}
}

// fillSources stores a different two thirds of 900 items on each source, about five pages per source.
func (r *streamFixture) fillSources() { r.fillSourcesWith(900, 2<<10) }

func (r *streamFixture) fillSourcesWith(items, size int) {
	r.t.Helper()
	merges := make(map[ring.NodeID][]storage.MergeRequest)
	value := []byte(strings.Repeat("v", size))
	for i := range items {
		r.hlc++
		s, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(r.hlc), r.hlc, causal.Write{Value: value})
		for _, on := range []ring.NodeID{nodeID(1 + i%3), nodeID(1 + (i+1)%3)} {
			merges[on] = append(merges[on], storage.MergeRequest{Key: storageKey(bucket, fmt.Sprint("p", i)),
				State: s, Group: 3})
		}
	}
	for on, list := range merges {
		for some := range slices.Chunk(list, 256) {
			if err := errors.Join(r.sources[on].Merge(context.Background(), some)...); err != nil {
				r.t.Fatal(err)
			}
		}
	}
}

func (r *streamFixture) setWatermarks(on *storage.Store, lowWatermark, gcThreshold causal.HLC) {
	r.t.Helper()
	if err := on.WatermarkStore().Set(context.Background(), 0,
		[]storage.Watermarks{{Group: 3, LowWatermark: lowWatermark, GCThreshold: gcThreshold}}); err != nil {
		r.t.Fatal(err)
	}
}

// newStreamer returns a Streamer for the new owner's store.
func (r *streamFixture) newStreamer() *Streamer {
	r.opts.Store = r.store
	p := New(r.opts)
	p.checkpointBytes = r.checkpointThreshold
	return p
}

// streamWithTimeout runs streamTask with timeout d and returns the Streamer that it used.
func (r *streamFixture) streamWithTimeout(epoch uint64, d time.Duration) (*Streamer, error) {
	r.t.Helper()
	p := r.newStreamer()
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	return p, p.Stream(ctx, epoch, []Task{r.streamTask})
}

func (r *streamFixture) streamToEnd() *Streamer {
	r.t.Helper()
	p, err := r.streamWithTimeout(6, time.Hour)
	if err != nil {
		r.t.Fatalf("Stream: %v (%+v)", err, p.Progress())
	}
	if !r.isRangeComplete() {
		r.t.Fatal("Stream succeeded, but the range is not complete")
	}
	return p
}

// requireStuck asserts that streaming times out without completing the range. If an error is given,
// the last streaming error must contain its text.
func (r *streamFixture) requireStuck(wantErr error) {
	r.t.Helper()
	p, err := r.streamWithTimeout(6, 8*time.Second)
	if !errors.Is(err, context.DeadlineExceeded) || r.isRangeComplete() {
		r.t.Fatalf("complete too early: %v", err)
	}
	if wantErr != nil && !strings.Contains(p.Progress().LastError, wantErr.Error()) {
		r.t.Errorf("last error %q, want %v", p.Progress().LastError, wantErr)
	}
}

func (r *streamFixture) isRangeComplete() bool {
	marks, err := r.store.TransferLog().Completed()
	if err != nil {
		r.t.Fatal(err)
	}
	return len(CompletedRangeIndexes(marks, []RangeQuery{{r.streamTask.Transfer, SourceNeed{Any: r.streamTask.NumRequiredSources}}})) == 1
}

// crashAndReopen simulates a power failure and reopens the new owner's store.
func (r *streamFixture) crashAndReopen() {
	r.t.Helper()
	r.fs = r.fs.CrashClone(vfs.CrashCloneCfg{})
	if err := r.store.Close(); err != nil {
		r.t.Fatal(err)
	}
	r.store = openStore(r.t, r.fs, "/new")
}

func storedItems(t testing.TB, s *storage.Store) map[string]string {
	t.Helper()
	items, _, err := s.Range(context.Background(), storage.RangeRequest{Bucket: bucket})
	if err != nil {
		t.Fatal(err)
	}
	out := make(map[string]string)
	for _, item := range items {
		out[string(item.Key)] = item.State.Digest().String()
	}
	return out
}

// requireItemsFrom asserts that the new owner has every item of the given sources.
func (r *streamFixture) requireItemsFrom(sourceIDs ...int) {
	r.t.Helper()
	own := storedItems(r.t, r.store)
	for _, i := range sourceIDs {
		for key, digest := range storedItems(r.t, r.sources[nodeID(i)]) {
			if own[key] != digest {
				r.t.Fatalf("an item of source %d is missing; the new owner has %d items", i, len(own))
			}
		}
	}
}

// itemKey prefixes a range key with its bucket ID, to form the key used in pages.
func itemKey(bucket uint64, rangeKey []byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, bucket), rangeKey...)
}
