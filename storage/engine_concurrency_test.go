package storage

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/causal"
)

// walSyncBlocker is an errorfs.Injector that blocks WAL fsyncs until it can receive from unblock.
type walSyncBlocker struct{ unblock chan struct{} }

func (f *walSyncBlocker) String() string { return "slow log" }

func (f *walSyncBlocker) MaybeError(op errorfs.Op) error {
	if strings.HasSuffix(op.Path, ".log") && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData) {
		<-f.unblock
	}
	return nil
}

// openWithBlockedWAL opens a store whose log doesn't sync until release is called.
func openWithBlockedWAL(t *testing.T) (s *testStore, release func()) {
	f := &walSyncBlocker{unblock: make(chan struct{})}
	passed := make(chan struct{})
	go func() { // let Open's own syncs pass
		for {
			select {
			case f.unblock <- struct{}{}:
			case <-passed:
				return
			}
		}
	}()
	s = openTestStore(t, errorfs.Wrap(vfs.NewMem(), f))
	close(passed)
	synctest.Wait()
	return s, func() { close(f.unblock) }
}

// A write is neither acknowledged nor visible until its fsync completes. It does not block other
// writes, even to the same item, and waiters can give up through their context.
func TestWriteIsInvisibleUntilDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, release := openWithBlockedWAL(t)
		ctx := context.Background()
		k := testKey("a", "")
		w := s.newWrite("x")
		_, commit, err := s.Put(ctx, PutRequest{Key: k, Write: w, Sync: true})
		must(t, err)
		_, second, err := s.Put(ctx, PutRequest{Key: k, Write: s.newWrite("y"), Sync: true})
		must(t, err)
		repeated, third, err := s.Put(ctx, PutRequest{Key: k, Write: w, Sync: true})
		if err != nil || !repeated.AlreadyApplied {
			t.Fatalf("got %+v, %v", repeated, err)
		}

		shortCtx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		for name, wait := range map[string]func() error{
			"commit":   func() error { return commit.Wait(shortCtx) },
			"repeated": func() error { return third.Wait(shortCtx) },
			"get":      func() error { _, err := s.Get(shortCtx, k); return err },
			"range":    func() error { _, _, err := s.Range(shortCtx, RangeRequest{Bucket: 7}); return err },
			"hint":     func() error { _, _, err := s.HintStore().ItemState(shortCtx, Hint{Key: k}); return err },
			"merge": func() error {
				return s.Merge(shortCtx, []MergeRequest{{Key: k, State: repeated.State, Sync: true}})[0]
			},
		} {
			if err := wait(); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s did not wait: %v", name, err)
			}
		}
		// An unsynced write does not wait for the fsync.
		_, memory, err := s.Put(ctx, PutRequest{Key: testKey("b", ""), Write: s.newWrite("z")})
		must(t, errors.Join(err, memory.Wait(ctx)))
		wantValues(t, s.get(t, testKey("b", "")), "z")

		got := make(chan string)
		go func() { got <- joinedValues(s.get(t, k)) }()
		synctest.Wait()
		release()
		if v := <-got; v != "x,y" {
			t.Errorf("got %q", v)
		}
		must(t, errors.Join(commit.Wait(ctx), second.Wait(ctx), third.Wait(ctx)))
		mustClose(t, s)
	})
}

// Close waits for in-flight commits, which then succeed.
func TestCloseWaitsForCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, release := openWithBlockedWAL(t)
		ctx := context.Background()
		_, commit, err := s.Put(ctx, PutRequest{Key: testKey("a", ""), Write: s.newWrite("x"), Sync: true})
		must(t, err)
		reader := make(chan error)
		go func() { _, err := s.Get(ctx, testKey("a", "")); reader <- err }()
		synctest.Wait()
		closed := make(chan error)
		go func() { closed <- s.Close() }()
		synctest.Wait()
		select {
		case <-closed:
			t.Fatal("did not wait")
		default:
		}
		release()
		must(t, errors.Join(<-reader, <-closed, commit.Wait(ctx)))
	})
}

// This test runs a mix of concurrent operations on a few items. Every acknowledged write must be in
// the final state, the hint accounting must be correct, and nothing may deadlock.
func TestConcurrentOpsLoseNoWrites(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	ctx := context.Background()
	const workers, rounds, items = 8, 60, 5
	var mu sync.Mutex
	written := map[string]map[causal.Dot]bool{}
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(uint64(w), 11))
			for range rounds {
				k := testKey(fmt.Sprint(r.IntN(items)), "")
				dot, err := s.randomOp(ctx, r, k)
				if err != nil {
					t.Errorf("got %v", err)
					return
				}
				if dot != (causal.Dot{}) {
					mu.Lock()
					if written[string(k.Partition)] == nil {
						written[string(k.Partition)] = map[causal.Dot]bool{}
					}
					written[string(k.Partition)][dot] = true
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	for i := range items {
		state := s.get(t, testKey(fmt.Sprint(i), ""))
		want := written[fmt.Sprint(i)]
		for _, v := range state.Versions {
			delete(want, v.Dot)
		}
		if len(want) > 0 {
			t.Errorf("item %d lost %v", i, want)
		}
	}
	s.checkHintUsage(t)
}

// randomOp applies a random operation to k. If that creates a version, it returns the version's
// dot.
func (s *testStore) randomOp(ctx context.Context, r *rand.Rand, k Key) (causal.Dot, error) {
	switch r.IntN(7) {
	case 0, 1:
		p, c, err := s.Put(ctx, PutRequest{Key: k, Write: s.newWrite("p"), Sync: r.IntN(2) == 0,
			FallbackFor: []NodeID{testNodeID(byte(1 + r.IntN(3)))}})
		if err == nil {
			err = c.Wait(ctx)
		}
		var limit *ItemLimitError
		if errors.As(err, &limit) {
			return causal.Dot{}, nil
		}
		return p.Version.Dot, err
	case 2:
		h, err := s.clock.Now()
		if err != nil {
			return causal.Dot{}, err
		}
		state, v := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(testSeeds.Add(1)), h,
			causal.Write{Value: []byte("m")})
		other := testKey(fmt.Sprint(r.IntN(5)), "")
		errs := s.Merge(ctx, []MergeRequest{
			{Key: k, State: state, Sync: true, FallbackFor: testNodeID(1)},
			{Key: other, State: s.getIgnoringError(other), Sync: true},
		})
		return v.Dot, errors.Join(errs...)
	case 3:
		_, err := s.Get(ctx, k)
		return causal.Dot{}, err
	case 4:
		_, _, err := s.Range(ctx, RangeRequest{Bucket: k.Bucket, LimitItems: 3})
		return causal.Dot{}, err
	case 5:
		return causal.Dot{}, s.HintStore().Add(ctx, k, testNodeID(byte(1+r.IntN(3))), 1)
	default:
		hints, err := s.HintStore().List(testNodeID(byte(1+r.IntN(3))), nil, 4)
		var batch []HintAck
		for _, h := range hints {
			batch = append(batch, HintAck{Hint: h, SentDigest: s.getIgnoringError(h.Key).Digest()})
		}
		_, errs := s.HintStore().Ack(ctx, batch)
		return causal.Dot{}, errors.Join(append(errs, err)...)
	}
}

func (s *testStore) getIgnoringError(k Key) causal.State {
	state, _ := s.Get(context.Background(), k)
	return state
}

// Stripe locks are acquired in a fixed order regardless of item order, and are released if the wait
// is canceled.
func TestStripeLockOrderAndCancel(t *testing.T) {
	s := newStripes()
	ctx := context.Background()
	tokens := []uint64{5, stripeCount + 5, 3, 5, 2*stripeCount + 900}
	got := sortedStripes(len(tokens), func(i int) uint64 { return tokens[i] << (64 - LeafBits) })
	if fmt.Sprint(got) != "[3 5 900]" {
		t.Fatalf("got %v", got)
	}
	must(t, s.lock(ctx, 900))
	canceledCtx, cancel := context.WithCancel(ctx)
	cancel()
	if err := s.lock(canceledCtx, got...); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v", err)
	}
	must(t, s.lock(ctx, 3, 5))
	s.unlock(3, 5, 900)
}
