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
	peer  = ring.NodeID{1}
	other = ring.NodeID{2}
)

// rig combines a hint store, a Replayer, and fake targets that record the items they accept.
type rig struct {
	t     *testing.T
	fs    vfs.FS
	store *storage.Store
	clock *causal.Clock
	o     Options
	r     *Replayer

	mu           sync.Mutex
	down         map[ring.NodeID]bool
	acceptedKeys map[ring.NodeID][]string // accepted sort keys, in order
	sends        []time.Time
	// refuse returns the delivery error for an item. If it is nil, all items are accepted.
	refuse func(target ring.NodeID, h Handoff) error
	// during runs while a batch is in flight, without mu held.
	during func()

	owner bool                    // the result of IsLocalOwner
	moved func(storage.Hint) bool // implements OwnersChanged; may be nil

	stop func()
}

func rigOf(o *Options) *rig { return o.Sender.(*rig) }

func (g *rig) FullyHealthy(id ring.NodeID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.down[id]
}

func (g *rig) Name(id ring.NodeID) string        { return id.String() }
func (g *rig) IsLocalOwner(storage.Key) bool     { return g.owner }
func (g *rig) OwnersChanged(h storage.Hint) bool { return g.moved != nil && g.moved(h) }

func newRig(t *testing.T, tune func(*Options)) *rig {
	g := &rig{t: t, fs: vfs.NewMem(), down: make(map[ring.NodeID]bool), acceptedKeys: make(map[ring.NodeID][]string)}
	g.open()
	g.o = Options{
		Store:   g.store.HintStore(),
		Members: g, Sender: g,
		Now: time.Now, Rand: rand.New(rand.NewPCG(1, 2)), Logger: slog.New(slog.DiscardHandler), Budget: budget.New(budget.Settings{Now: time.Now}),
	}
	if tune != nil {
		tune(&g.o)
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

func (g *rig) open() {
	g.t.Helper()
	s, err := storage.Open(storage.Options{Dir: "data", FS: g.fs, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		g.t.Fatal(err)
	}
	g.store = s
	bound := causal.NewHLC(time.Now().Add(time.Hour).UnixMilli(), 0)
	if err := s.SetHLCBound(bound); err != nil {
		g.t.Fatal(err)
	}
	g.clock = causal.NewClock(time.Now, time.Second, 0)
	g.clock.RaiseBound(bound)
	s.UseClock(g.clock)
}

// run starts the Replayer; g.stop ends it.
func (g *rig) run() {
	g.t.Helper()
	r := New(g.o)
	g.r = r
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })
	g.stop = func() {
		cancel()
		running.Wait()
		g.stop = nil
	}
}

func (g *rig) Send(_ context.Context, target ring.NodeID, batch []Handoff) []error {
	g.mu.Lock()
	during := g.during
	g.mu.Unlock()
	if during != nil {
		during()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sends = append(g.sends, time.Now())
	errs := make([]error, len(batch))
	for i, h := range batch {
		if g.refuse != nil {
			errs[i] = g.refuse(target, h)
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

// hint stores a new version of an item as a fallback copy, with a hint for target.
func (g *rig) hint(target ring.NodeID, sort string, size int) {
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

// hints stores n hints for the target and returns their sort keys, oldest first.
func (g *rig) hints(target ring.NodeID, n, size int) (sorts []string) {
	g.t.Helper()
	for i := range n {
		s := fmt.Sprintf("%03d", (i*37)%1000) // creation order differs from key order
		g.hint(target, s, size)
		sorts = append(sorts, s)
	}
	return sorts
}

func (g *rig) pendingHints(target ring.NodeID) int64 {
	for _, s := range g.store.HintStore().Stats() {
		if s.Target == storage.NodeID(target) {
			return s.Items
		}
	}
	return 0
}

func (g *rig) setDown(id ring.NodeID, down bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.down[id] = down
}

func (g *rig) deliveredTo(id ring.NodeID) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.acceptedKeys[id])
}

// pause advances fake time by d and waits for the bubble's goroutines to block.
func pause(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestHintsAreSentOldestFirstAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		want := g.hints(peer, 3*maxBatchItems, 10)
		wantOther := g.hints(other, 5, 10)
		g.run()
		pause(10 * time.Millisecond)
		if got := g.deliveredTo(peer); !slices.Equal(got, want) {
			t.Errorf("the target accepted %v, want %v", got, want)
		}
		if got := g.deliveredTo(other); !slices.Equal(got, wantOther) {
			t.Errorf("the other target accepted %v, want %v", got, wantOther)
		}
		if n := g.pendingHints(peer) + g.pendingHints(other); n != 0 {
			t.Errorf("%d hints are left", n)
		}
		if s := g.r.Stats(); s.Delivered != 3*maxBatchItems+5 || s.Failed+s.Changed != 0 || s.Corrupt != 0 || s.Active != 0 || s.Bytes == 0 {
			t.Errorf("stats are %+v", s)
		}
	})
}

func TestHintsAreAcknowledgedIndividually(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		refused := map[string]int{"037": 1, "111": 3}
		g.refuse = func(_ ring.NodeID, h Handoff) error {
			if s := string(h.Hint.Key.Sort); refused[s] > 0 {
				refused[s]--
				return errors.New("not now")
			}
			return nil
		}
		g.hints(peer, 10, 10)
		g.run()
		pause(10 * time.Millisecond)
		if n := g.pendingHints(peer); n != 2 {
			t.Fatalf("%d hints are left after the first pass, want the two refused", n)
		}
		pause(2 * time.Second)
		if n := g.pendingHints(peer); n != 0 {
			t.Errorf("%d hints are left", n)
		}
		if got := g.deliveredTo(peer); len(got) != 10 {
			t.Errorf("the target accepted %v", got)
		}
		if s := g.r.Stats(); s.Delivered != 10 || s.Failed != 4 {
			t.Errorf("stats are %+v", s)
		}
	})
}

func TestItemChangedInFlightIsResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		g.hint(peer, "a", 10)
		var once sync.Once
		g.during = func() { once.Do(func() { g.hint(peer, "a", 20) }) }
		var last causal.Digest
		g.refuse = func(_ ring.NodeID, h Handoff) error { last = h.State.Digest(); return nil }
		g.owner = true
		g.run()
		pause(10 * time.Millisecond)
		if got := g.deliveredTo(peer); !slices.Equal(got, []string{"a", "a"}) {
			t.Fatalf("the target accepted %v", got)
		}
		state, err := g.store.Get(context.Background(), key("a"))
		if err != nil || state.Digest() != last {
			t.Errorf("the last state sent is not the current state (%v)", err)
		}
		if s := g.r.Stats(); s.Changed != 1 || s.Delivered != 1 || g.pendingHints(peer) != 0 {
			t.Errorf("stats are %+v", s)
		}
	})
}

func TestReplayPausesWhileTargetIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, withRateLimit)
		want := g.hints(peer, 4*maxBatchItems, 1000)
		g.run()
		pause(time.Second)
		g.setDown(peer, true)
		synctest.Wait()
		before := len(g.deliveredTo(peer))
		if before == 0 || before == len(want) {
			t.Fatalf("%d hints were sent before the target went down", before)
		}
		pause(30 * time.Minute)
		if now := len(g.deliveredTo(peer)); now != before {
			t.Errorf("%d hints were sent to a target that is down", now-before)
		}
		g.setDown(peer, false)
		g.r.Wake(peer)
		pause(10 * time.Second)
		if got := g.deliveredTo(peer); !slices.Equal(got, want) {
			t.Errorf("the target accepted %v, want %v", got, want)
		}
	})
}

func TestReplayIsThrottled(t *testing.T) {
	for _, size := range []int{100, 5_000, 100_000} { // batches are limited to 64 items or 1 MiB
		synctest.Test(t, func(t *testing.T) {
			const total = 2_000_000
			g := newRig(t, withRateLimit)
			n := min(total/size, 400)
			g.hints(peer, n, size)
			start := time.Now()
			g.run()
			for g.pendingHints(peer) > 0 {
				pause(50 * time.Millisecond)
				if time.Since(start) > time.Minute {
					t.Fatalf("%d hints are left after a minute", g.pendingHints(peer))
				}
			}
			took := g.sends[len(g.sends)-1].Sub(start).Seconds()
			want := float64(g.r.Stats().Bytes) / bytesPerSecond
			if slack := 0.1*want + 0.05; took < want-slack || took > want+slack {
				t.Errorf("%d hints of %d bytes took %.2f s, want %.2f s", n, size, took, want)
			}
		})
	}
}

func TestFailingTargetBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		g.refuse = func(ring.NodeID, Handoff) error { return errors.New("overloaded") }
		g.hints(peer, 3, 10)
		g.run()
		pause(time.Minute)
		if n := len(g.sends); n < 8 || n > 20 {
			t.Fatalf("%d tries in a minute", n)
		}
		for i, limit := 1, 100*time.Millisecond; i < len(g.sends); i, limit = i+1, min(2*limit, 10*time.Second) {
			if gap := g.sends[i].Sub(g.sends[i-1]); gap < limit/2 || gap > limit {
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
		g := newRig(t, nil)
		never := g.hints(peer, maxBatchItems+5, 10)[:maxBatchItems] // a whole batch
		g.refuse = func(_ ring.NodeID, h Handoff) error {
			if slices.Contains(never, string(h.Hint.Key.Sort)) {
				return errors.New("never")
			}
			return nil
		}
		g.run()
		pause(5 * time.Second)
		if n := g.pendingHints(peer); n != maxBatchItems {
			t.Errorf("%d hints are left, want those refused", n)
		}
	})
}

func TestOnlyOwnersKeepRecords(t *testing.T) {
	for _, owner := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			g := newRig(t, func(o *Options) { rigOf(o).owner = owner })
			g.hint(peer, "a", 10)
			g.hint(other, "a", 10) // one record now has hints for two targets
			g.setDown(other, true)
			g.run()
			pause(10 * time.Millisecond)
			if state, err := g.store.Get(context.Background(), key("a")); err != nil || !state.Live() {
				t.Fatalf("the record is gone before its last target has it (%v)", err)
			}
			g.setDown(other, false)
			pause(2 * time.Second)
			state, err := g.store.Get(context.Background(), key("a"))
			if err != nil || state.Live() != owner {
				t.Errorf("owner %v: record present: %v (%v)", owner, state.Live(), err)
			}
		})
	}
}

func TestReplayResumesAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, withRateLimit)
		want := g.hints(peer, 4*maxBatchItems, 1000)
		g.run()
		pause(time.Second)
		g.stop()
		if err := g.store.Close(); err != nil {
			t.Fatal(err)
		}
		before := len(g.deliveredTo(peer))
		g.open()
		g.o.Store = g.store.HintStore()
		g.run()
		pause(10 * time.Second)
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
		err = errors.Join(err, &storage.CorruptRecordError{What: "hint", Err: errors.New("torn")})
	}
	return list, err
}

func (s corruptHintStore) ItemState(ctx context.Context, h storage.Hint) (causal.State, bool, error) {
	if string(h.Key.Sort) == s.record {
		return causal.State{}, false, &storage.CorruptRecordError{What: "item", Err: errors.New("torn")}
	}
	return s.HintStore.ItemState(ctx, h)
}

func TestCorruptHintsDoNotBlockReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		g.o.Store = corruptHintStore{HintStore: g.store.HintStore(), hint: "037", record: "111"}
		g.hints(peer, 2*maxBatchItems+2, 10)
		g.run()
		pause(time.Minute)
		if got := g.deliveredTo(peer); len(got) != 2*maxBatchItems {
			t.Errorf("the target accepted %v, want the %d that can be read", got, 2*maxBatchItems)
		}
		if s := g.r.Stats(); s.Corrupt != 2 || s.Delivered != 2*maxBatchItems {
			t.Errorf("stats are %+v", s)
		}
	})
}

func TestConcurrentTargetsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		var mu sync.Mutex
		now, most := 0, 0
		g.during = func() {
			mu.Lock()
			now++
			most = max(most, now)
			mu.Unlock()
			time.Sleep(time.Second)
			mu.Lock()
			now--
			mu.Unlock()
		}
		for i := range 6 {
			g.hint(ring.NodeID{byte(i + 1)}, fmt.Sprint(i), 10)
		}
		g.run()
		pause(10 * time.Second)
		if most != maxConcurrentTargets {
			t.Errorf("%d targets were sent to at once, want %d", most, maxConcurrentTargets)
		}
		if s := g.r.Stats(); s.Delivered != 6 {
			t.Errorf("stats are %+v", s)
		}
	})
}
