package hinted

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	peer      = ring.NodeID{1}
	otherPeer = ring.NodeID{2}
)

// replayFixture combines a hint store, a Replayer, and fake targets that record the items they accept.
type replayFixture struct {
	t        *testing.T
	fs       vfs.FS
	store    *storage.Store
	clock    *causal.Clock
	opts     Options
	replayer *Replayer

	mu           sync.Mutex
	down, slow   map[ring.NodeID]bool
	acceptedKeys map[ring.NodeID][]string // accepted sort keys, in order
	sendTimes    []time.Time
	// deliveryErr returns the delivery error for an item. If it is nil, all items are accepted.
	deliveryErr func(target ring.NodeID, h Handoff) error
	// onSend runs while a batch is in flight, without mu held.
	onSend func()

	localIsOwner    bool                    // the result of IsLocalOwner
	ownersChangedFn func(storage.Hint) bool // implements OwnersChanged; may be nil

	stop func()
}

func fixtureOf(o *Options) *replayFixture { return o.Sender.(*replayFixture) }

func (g *replayFixture) FullyHealthy(id ring.NodeID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.down[id] && !g.slow[id]
}

func (g *replayFixture) Responsive(id ring.NodeID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.down[id]
}

func (g *replayFixture) Name(id ring.NodeID) string    { return id.String() }
func (g *replayFixture) IsLocalOwner(storage.Key) bool { return g.localIsOwner }
func (g *replayFixture) RingChangedSince(uint64) bool  { return g.ownersChangedFn != nil }
func (g *replayFixture) OwnersChanged(h storage.Hint) bool {
	return g.ownersChangedFn != nil && g.ownersChangedFn(h)
}

func newReplayFixture(t *testing.T, tune func(*Options)) *replayFixture {
	g := &replayFixture{
		t: t, fs: vfs.NewMem(), down: make(map[ring.NodeID]bool), acceptedKeys: make(map[ring.NodeID][]string),
	}
	g.openStore()
	g.opts = Options{
		Store:   g.store.HintStore(),
		Members: g, Sender: g,
		Now: time.Now, Rand: rand.New(rand.NewPCG(1, 2)), Logger: slog.New(slog.DiscardHandler), Budget: budget.New(budget.Settings{Now: time.Now}),
	}
	if tune != nil {
		tune(&g.opts)
	}
	t.Cleanup(func() {
		if g.stop != nil {
			g.stop()
		}
		if err := g.store.Close(); err != nil {
			t.Errorf("close the store: %v", err)
		}
	})
	return g
}

// bytesPerSecond is the handoff rate limit that withRateLimit sets.
const bytesPerSecond = 100_000

func withRateLimit(o *Options) {
	o.Budget = budget.New(budget.Settings{HintsRate: bytesPerSecond, Now: time.Now})
}

func (g *replayFixture) openStore() {
	g.t.Helper()
	s, err := storage.Open(storage.Options{Dir: "data", FS: g.fs, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		g.t.Fatal(err)
	}
	g.store = s
	bound := causal.NewHLC(time.Now().Add(time.Hour).UnixMilli(), 0)
	if err := s.SetHLCBound(context.Background(), bound); err != nil {
		g.t.Fatal(err)
	}
	g.clock = causal.NewClock(time.Now, time.Second, 0)
	g.clock.RaiseBound(bound)
	s.UseClock(g.clock)
}

// startReplayer starts the Replayer; g.stop ends it.
func (g *replayFixture) startReplayer() {
	g.t.Helper()
	r := New(g.opts)
	g.replayer = r
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })
	g.stop = func() {
		cancel()
		running.Wait()
		g.stop = nil
	}
}

func (g *replayFixture) Send(_ context.Context, target ring.NodeID, batch []Handoff) []error {
	g.mu.Lock()
	during := g.onSend
	g.mu.Unlock()
	if during != nil {
		during()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sendTimes = append(g.sendTimes, time.Now())
	errs := make([]error, len(batch))
	for i, h := range batch {
		if g.deliveryErr != nil {
			errs[i] = g.deliveryErr(target, h)
		}
		if errs[i] == nil {
			g.acceptedKeys[target] = append(g.acceptedKeys[target], string(h.Hint.Key.Sort))
		}
	}
	return errs
}

func key(sort string) storage.Key {
	return storage.Key{Bucket: 7, Token: uint64(ring.TokenOf(7, []byte("p"))), Partition: []byte("p"), Sort: []byte(sort)}
}

// addHint stores a new version of an item as a fallback copy, with a hint for target.
func (g *replayFixture) addHint(target ring.NodeID, sort string, size int) {
	g.t.Helper()
	h, err := g.clock.Now()
	if err != nil {
		g.t.Fatal(err)
	}
	state, _ := causal.Mint(causal.LastWriteWins, causal.State{}, causal.Actor(h), h, causal.Write{Value: bytes.Repeat([]byte{'v'}, size)})
	errs := g.store.Merge(context.Background(), []storage.MergeRequest{{
		Key: key(sort), Policy: causal.LastWriteWins, State: state, FallbackFor: storage.NodeID(target), Sync: true,
	}})
	if errs[0] != nil {
		g.t.Fatal(errs[0])
	}
}

// addHints stores n hints for the target and returns their sort keys, oldest first.
func (g *replayFixture) addHints(target ring.NodeID, n, size int) (sorts []string) {
	g.t.Helper()
	for i := range n {
		s := fmt.Sprintf("%03d", (i*37)%1000) // creation order differs from key order
		g.addHint(target, s, size)
		sorts = append(sorts, s)
	}
	return sorts
}

func (g *replayFixture) pendingHints(target ring.NodeID) int64 {
	for _, s := range g.store.HintStore().Stats() {
		if s.Target == storage.NodeID(target) {
			return s.Items
		}
	}
	return 0
}

func (g *replayFixture) setDown(id ring.NodeID, down bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.down[id] = down
}

func (g *replayFixture) deliveredTo(id ring.NodeID) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.acceptedKeys[id])
}

// advanceTime advances fake time by d and waits for the bubble's goroutines to block.
func advanceTime(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestHintsAreSentOldestFirstAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, nil)
		want := g.addHints(peer, 3*maxBatchItems, 10)
		wantOther := g.addHints(otherPeer, 5, 10)
		g.startReplayer()
		advanceTime(10 * time.Millisecond)
		if got := g.deliveredTo(peer); !slices.Equal(got, want) {
			t.Errorf("the target accepted %v, want %v", got, want)
		}
		if got := g.deliveredTo(otherPeer); !slices.Equal(got, wantOther) {
			t.Errorf("the other target accepted %v, want %v", got, wantOther)
		}
		if n := g.pendingHints(peer) + g.pendingHints(otherPeer); n != 0 {
			t.Errorf("%d hints are left", n)
		}
		if s := g.replayer.Stats(); s.Delivered != 3*maxBatchItems+5 ||
			s.Failed+s.AckedButChanged != 0 || s.CorruptHints != 0 || s.ActiveTargets != 0 || s.DeliveredBytes == 0 {
			t.Errorf("stats are %+v", s)
		}
	})
}

func TestHintsAreAcknowledgedIndividually(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, nil)
		refused := map[string]int{"037": 1, "111": 3}
		g.deliveryErr = func(_ ring.NodeID, h Handoff) error {
			if s := string(h.Hint.Key.Sort); refused[s] > 0 {
				refused[s]--
				return errors.New("not now")
			}
			return nil
		}
		g.addHints(peer, 10, 10)
		g.startReplayer()
		advanceTime(10 * time.Millisecond)
		if n := g.pendingHints(peer); n != 2 {
			t.Fatalf("%d hints are left after the first pass, want the two refused", n)
		}
		advanceTime(2 * time.Second)
		if n := g.pendingHints(peer); n != 0 {
			t.Errorf("%d hints are left", n)
		}
		if got := g.deliveredTo(peer); len(got) != 10 {
			t.Errorf("the target accepted %v", got)
		}
		if s := g.replayer.Stats(); s.Delivered != 10 || s.Failed != 4 {
			t.Errorf("stats are %+v", s)
		}
	})
}

func TestItemChangedInFlightIsResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, nil)
		g.addHint(peer, "a", 10)
		var once sync.Once
		g.onSend = func() { once.Do(func() { g.addHint(peer, "a", 20) }) }
		var last causal.Digest
		g.deliveryErr = func(_ ring.NodeID, h Handoff) error { last = h.State.Digest(); return nil }
		g.localIsOwner = true
		g.startReplayer()
		advanceTime(10 * time.Millisecond)
		if got := g.deliveredTo(peer); !slices.Equal(got, []string{"a", "a"}) {
			t.Fatalf("the target accepted %v", got)
		}
		state, err := g.store.Get(context.Background(), key("a"))
		if err != nil || state.Digest() != last {
			t.Errorf("the last state sent is not the current state (%v)", err)
		}
		if s := g.replayer.Stats(); s.AckedButChanged != 1 || s.Delivered != 1 || g.pendingHints(peer) != 0 {
			t.Errorf("stats are %+v", s)
		}
	})
}

func TestReplayPausesWhileTargetIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, withRateLimit)
		want := g.addHints(peer, 4*maxBatchItems, 1000)
		g.startReplayer()
		advanceTime(time.Second)
		g.setDown(peer, true)
		synctest.Wait()
		before := len(g.deliveredTo(peer))
		if before == 0 || before == len(want) {
			t.Fatalf("%d hints were sent before the target went down", before)
		}
		advanceTime(30 * time.Minute)
		if now := len(g.deliveredTo(peer)); now != before {
			t.Errorf("%d hints were sent to a target that is down", now-before)
		}
		g.setDown(peer, false)
		g.replayer.Wake(peer)
		advanceTime(10 * time.Second)
		if got := g.deliveredTo(peer); !slices.Equal(got, want) {
			t.Errorf("the target accepted %v, want %v", got, want)
		}
	})
}

func TestReplayIsThrottled(t *testing.T) {
	for _, size := range []int{100, 5_000, 100_000} { // batches are limited to 64 items or 1 MiB
		synctest.Test(t, func(t *testing.T) {
			const total = 2_000_000
			g := newReplayFixture(t, withRateLimit)
			n := min(total/size, 400)
			g.addHints(peer, n, size)
			start := time.Now()
			g.startReplayer()
			for g.pendingHints(peer) > 0 {
				advanceTime(50 * time.Millisecond)
				if time.Since(start) > time.Minute {
					t.Fatalf("%d hints are left after a minute", g.pendingHints(peer))
				}
			}
			took := g.sendTimes[len(g.sendTimes)-1].Sub(start).Seconds()
			want := float64(g.replayer.Stats().DeliveredBytes) / bytesPerSecond
			if slack := 0.1*want + 0.05; took < want-slack || took > want+slack {
				t.Errorf("%d hints of %d bytes took %.2f s, want %.2f s", n, size, took, want)
			}
		})
	}
}

func TestFailingTargetBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, nil)
		g.deliveryErr = func(ring.NodeID, Handoff) error { return errors.New("overloaded") }
		g.addHints(peer, 3, 10)
		g.startReplayer()
		advanceTime(time.Minute)
		if n := len(g.sendTimes); n < 8 || n > 20 {
			t.Fatalf("%d tries in a minute", n)
		}
		for i, limit := 1, 100*time.Millisecond; i < len(g.sendTimes); i, limit = i+1, min(2*limit, 10*time.Second) {
			if gap := g.sendTimes[i].Sub(g.sendTimes[i-1]); gap < limit/2 || gap > limit {
				t.Errorf("try %d came %v after the one before, want %v to %v", i, gap, limit/2, limit)
			}
		}
		if n := g.pendingHints(peer); n != 3 {
			t.Errorf("%d hints are left, want all 3", n)
		}
	})
}

func TestRejectedItemsDoNotBlockReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, nil)
		rejected := g.addHints(peer, maxBatchItems+5, 10)[:maxBatchItems] // a whole batch
		g.deliveryErr = func(_ ring.NodeID, h Handoff) error {
			if slices.Contains(rejected, string(h.Hint.Key.Sort)) {
				return errors.New("never")
			}
			return nil
		}
		g.startReplayer()
		advanceTime(5 * time.Second)
		if n := g.pendingHints(peer); n != maxBatchItems {
			t.Errorf("%d hints are left, want those refused", n)
		}
	})
}

func TestOnlyOwnersKeepRecords(t *testing.T) {
	for _, owner := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			g := newReplayFixture(t, func(o *Options) { fixtureOf(o).localIsOwner = owner })
			g.addHint(peer, "a", 10)
			g.addHint(otherPeer, "a", 10) // one record now has hints for two targets
			g.setDown(otherPeer, true)
			g.startReplayer()
			advanceTime(10 * time.Millisecond)
			if state, err := g.store.Get(context.Background(), key("a")); err != nil || !state.Live() {
				t.Fatalf("the record is gone before its last target has it (%v)", err)
			}
			g.setDown(otherPeer, false)
			advanceTime(2 * time.Second)
			state, err := g.store.Get(context.Background(), key("a"))
			if err != nil || state.Live() != owner {
				t.Errorf("owner %v: record present: %v (%v)", owner, state.Live(), err)
			}
		})
	}
}

func TestReplayResumesAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, withRateLimit)
		want := g.addHints(peer, 4*maxBatchItems, 1000)
		g.startReplayer()
		advanceTime(time.Second)
		g.stop()
		if err := g.store.Close(); err != nil {
			t.Fatal(err)
		}
		before := len(g.deliveredTo(peer))
		g.openStore()
		g.opts.Store = g.store.HintStore()
		g.startReplayer()
		advanceTime(10 * time.Second)
		got := g.deliveredTo(peer)
		if before == 0 || before >= len(want) || g.pendingHints(peer) != 0 {
			t.Fatalf("%d were sent before the restart, %d are left", before, g.pendingHints(peer))
		}
		if !slices.Equal(got, want) {
			t.Errorf("the target accepted %v, want %v", got, want)
		}
	})
}

// corruptHintStore is a hint store that simulates corruption of one item's hint and another item's record.
type corruptHintStore struct {
	*storage.HintStore
	hint, record string
}

func (s corruptHintStore) List(target storage.NodeID, after *storage.Hint, limit int) ([]storage.Hint, error) {
	list, err := s.HintStore.List(target, after, limit)
	n := len(list)
	list = slices.DeleteFunc(list, func(h storage.Hint) bool { return string(h.Key.Sort) == s.hint })
	if len(list) < n {
		err = errors.Join(err, &storage.CorruptRecordError{RecordKind: "hint", Err: errors.New("torn")})
	}
	return list, err
}

func (s corruptHintStore) ItemState(ctx context.Context, h storage.Hint) (causal.State, bool, error) {
	if string(h.Key.Sort) == s.record {
		return causal.State{}, false, &storage.CorruptRecordError{RecordKind: "item", Err: errors.New("torn")}
	}
	return s.HintStore.ItemState(ctx, h)
}

func TestCorruptHintsDoNotBlockReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, nil)
		g.opts.Store = corruptHintStore{HintStore: g.store.HintStore(), hint: "037", record: "111"}
		g.addHints(peer, 2*maxBatchItems+2, 10)
		g.startReplayer()
		advanceTime(time.Minute)
		if got := g.deliveredTo(peer); len(got) != 2*maxBatchItems {
			t.Errorf("the target accepted %v, want the %d that can be read", got, 2*maxBatchItems)
		}
		if s := g.replayer.Stats(); s.CorruptHints != 2 || s.Delivered != 2*maxBatchItems {
			t.Errorf("stats are %+v", s)
		}
	})
}

func TestConcurrentTargetsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, nil)
		var mu sync.Mutex
		active, peak := 0, 0
		g.onSend = func() {
			mu.Lock()
			active++
			peak = max(peak, active)
			mu.Unlock()
			time.Sleep(time.Second)
			mu.Lock()
			active--
			mu.Unlock()
		}
		for i := range 6 {
			g.addHint(ring.NodeID{byte(i + 1)}, fmt.Sprint(i), 10)
		}
		g.startReplayer()
		advanceTime(10 * time.Second)
		if peak != maxConcurrentTargets {
			t.Errorf("%d targets were sent to at once, want %d", peak, maxConcurrentTargets)
		}
		if s := g.replayer.Stats(); s.Delivered != 6 {
			t.Errorf("stats are %+v", s)
		}
	})
}

func TestFullTargetReceivesOnlyDeletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isFull, deliveredAll atomic.Bool
		isFull.Store(true)
		g := newReplayFixture(t, func(o *Options) {
			o.IsDiskFull = func(ring.NodeID) bool { return isFull.Load() }
			o.BeginPass = func(ring.NodeID) func() { return func() { deliveredAll.Store(true) } }
		})
		values := g.addHints(peer, 2*maxBatchItems, 10)
		_, _, err := g.store.Put(t.Context(), storage.PutRequest{
			Key: key("deleted"), Write: causal.Write{Tombstone: true}, FallbackFor: []storage.NodeID{storage.NodeID(peer)},
		})
		if err != nil {
			t.Fatal(err)
		}
		g.startReplayer()
		advanceTime(time.Minute)
		if got := g.deliveredTo(peer); !slices.Equal(got, []string{"deleted"}) || deliveredAll.Load() {
			t.Fatalf("the full target received %v; reported as complete: %t", got, deliveredAll.Load())
		}
		isFull.Store(false)
		advanceTime(pollInterval)
		if got := g.deliveredTo(peer)[1:]; !slices.Equal(got, values) {
			t.Errorf("with space, the target received %v", got)
		}
	})
}

// A retry can add its request ID to a version's history, which the digest does not cover.
func TestHistoryGrownInFlightIsResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, id := newReplayFixture(t, nil), causal.RequestID{15: 1}
		g.addHint(peer, "a", 10)
		state, err := g.store.Get(t.Context(), key("a"))
		if err != nil {
			t.Fatal(err)
		}
		g.onSend = sync.OnceFunc(func() {
			lww := causal.LastWriteWins
			m := storage.MergeRequest{Key: key("a"), Policy: lww, State: lww.WithOverwritten(state, id), FallbackFor: storage.NodeID(peer)}
			if err := g.store.Merge(t.Context(), []storage.MergeRequest{m})[0]; err != nil {
				t.Error(err)
			}
		})
		var last causal.State
		g.deliveryErr = func(_ ring.NodeID, h Handoff) error { last = h.State; return nil }
		g.startReplayer()
		advanceTime(10 * time.Millisecond)
		if _, sent := last.FindRequest(id); !sent || g.pendingHints(peer) > 0 {
			t.Errorf("the ID was sent: %t; %d hints are left", sent, g.pendingHints(peer))
		}
	})
}
