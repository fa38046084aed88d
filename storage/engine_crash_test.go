package storage

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/causal"
)

// checkAfterCrash simulates a power loss and runs check on the recovered store. It does so twice,
// keeping 0% and 50% of the unsynced data.
func checkAfterCrash(t *testing.T, fs *vfs.MemFS, check func(t *testing.T, s *testStore)) {
	t.Helper()
	for _, percent := range []int{0, 50} {
		clone := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent,
			RNG: rand.New(rand.NewPCG(uint64(percent), 1))})
		t.Run(fmt.Sprintf("keeping %d%%", percent), func(t *testing.T) { check(t, openTestStore(t, clone)) })
	}
}

// Every acknowledged operation survives an immediate power loss.
func TestAcknowledgedIsDurable(t *testing.T) {
	ctx := context.Background()
	k := testKey("a", "1")
	for name, step := range map[string]func(t *testing.T, s *testStore) func(t *testing.T, s *testStore){
		"open": func(t *testing.T, s *testStore) func(t *testing.T, s *testStore) {
			id := s.Identity()
			return func(t *testing.T, s *testStore) {
				if s.Identity() != id {
					t.Errorf("got %+v, want %+v", s.Identity(), id)
				}
			}
		},
		"bind to cluster": func(t *testing.T, s *testStore) func(t *testing.T, s *testStore) {
			must(t, s.BindToCluster(testNodeID(3), "birds"))
			return func(t *testing.T, s *testStore) {
				if id := s.Identity(); id.ClusterID != testNodeID(3) || id.Cluster != "birds" {
					t.Errorf("got %+v", id)
				}
			}
		},
		"put": func(t *testing.T, s *testStore) func(t *testing.T, s *testStore) {
			s.put(t, k, s.newWrite("x"), testNodeID(1))
			return func(t *testing.T, s *testStore) {
				wantValues(t, s.get(t, k), "x")
				if len(s.hints(t, testNodeID(1))) != 1 {
					t.Error("the hint is gone")
				}
			}
		},
		"put again, synced": func(t *testing.T, s *testStore) func(t *testing.T, s *testStore) {
			w := s.newWrite("x")
			_, _, err := s.Put(ctx, PutRequest{Key: k, Write: w})
			must(t, err)
			if r := s.put(t, k, w); !r.AlreadyApplied {
				t.Fatal("the retry was not recognized")
			}
			return func(t *testing.T, s *testStore) { wantValues(t, s.get(t, k), "x") }
		},
		"merge": func(t *testing.T, s *testStore) func(t *testing.T, s *testStore) {
			s.merge(t, MergeRequest{Key: k, State: s.remoteState(t, "x"), Sync: true})
			return func(t *testing.T, s *testStore) { wantValues(t, s.get(t, k), "x") }
		},
		"merge again, synced": func(t *testing.T, s *testStore) func(t *testing.T, s *testStore) {
			state := s.remoteState(t, "x")
			s.merge(t, MergeRequest{Key: k, State: state})
			s.merge(t, MergeRequest{Key: k, State: state, Sync: true})
			return func(t *testing.T, s *testStore) { wantValues(t, s.get(t, k), "x") }
		},
		"add hint": func(t *testing.T, s *testStore) func(t *testing.T, s *testStore) {
			_, _, err := s.Put(ctx, PutRequest{Key: k, Write: s.newWrite("x")})
			must(t, err)
			must(t, s.HintStore().Add(ctx, k, testNodeID(1), 1))
			return func(t *testing.T, s *testStore) {
				wantValues(t, s.get(t, k), "x")
				if len(s.hints(t, testNodeID(1))) != 1 {
					t.Error("the hint is gone")
				}
			}
		},
		"ack hint": func(t *testing.T, s *testStore) func(t *testing.T, s *testStore) {
			s.put(t, k, s.newWrite("x"), testNodeID(1))
			if !s.mustAckHint(t, s.hints(t, testNodeID(1))[0], s.get(t, k).Digest(), true) {
				t.Fatal("the hint was not deleted")
			}
			return func(t *testing.T, s *testStore) {
				if len(s.hints(t, testNodeID(1))) != 0 || len(s.get(t, k).Versions) != 0 {
					t.Error("the delivered hint or its item reappeared")
				}
			}
		},
		"meta": func(t *testing.T, s *testStore) func(t *testing.T, s *testStore) {
			must(t, s.SetMeta("doc", []byte("one")))
			must(t, s.SetHLCBound(t.Context(), 99))
			return func(t *testing.T, s *testStore) {
				if b, err := s.Meta("doc"); string(b) != "one" || err != nil || s.HLCBound() != 99 {
					t.Errorf("got %q, %v, bound %d", b, err, s.HLCBound())
				}
			}
		},
		"drop": func(t *testing.T, s *testStore) func(t *testing.T, s *testStore) {
			s.put(t, k, s.newWrite("x"), testNodeID(1))
			must(t, s.DropBucket(ctx, k.Bucket))
			return func(t *testing.T, s *testStore) {
				if len(s.hints(t, testNodeID(1))) != 0 || len(s.get(t, k).Versions) != 0 {
					t.Error("the dropped bucket is back")
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewCrashableMem()
			check := step(t, openTestStore(t, fs))
			checkAfterCrash(t, fs, check)
		})
	}
}

// This test simulates a power loss before every disk write of the first Open and of BindToCluster.
// The next Open must succeed, and the node and cluster IDs must not change once they have been
// exposed.
func TestCrashDuringFirstOpen(t *testing.T) {
	for _, percent := range []int{0, 50} {
		mem := vfs.NewCrashableMem()
		rng := rand.New(rand.NewPCG(uint64(percent), 2))
		type moment struct {
			fs    *vfs.MemFS
			id    NodeID // zero until Open has returned
			bound bool
		}
		var mu sync.Mutex // operations come from Pebble's goroutines too
		var images []moment
		var now moment
		s := openTestStore(t, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				mu.Lock()
				defer mu.Unlock()
				m := now
				m.fs = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng})
				images = append(images, m)
			}
			return nil
		})))
		withLock := func(change func()) {
			mu.Lock()
			defer mu.Unlock()
			change()
		}
		withLock(func() { now.id = s.Identity().NodeID })
		must(t, s.BindToCluster(testNodeID(3), "birds"))
		withLock(func() { now.bound = true })
		s.put(t, testKey("a", ""), s.newWrite("x"))
		mustClose(t, s)
		for i, m := range images {
			recovered, err := tryOpenTestStore(m.fs)
			if err != nil {
				t.Fatalf("crash %d of %d: %v", i, len(images), err)
			}
			id := recovered.Identity()
			if m.id != (NodeID{}) && id.NodeID != m.id || m.bound && id.ClusterID != testNodeID(3) {
				t.Fatalf("crash %d of %d: %+v", i, len(images), id)
			}
			mustClose(t, recovered)
		}
	}
}

// This test simulates repeated power losses during concurrent writes. Every write that was
// acknowledged or read before a crash must survive it.
func TestCrashUnderLoad(t *testing.T) { withAndWithoutIndex(t, testCrashUnderLoad) }

func testCrashUnderLoad(t *testing.T, setUp, check func(*testStore, testing.TB)) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	setUp(s, t)
	s.put(t, testKey("first", ""), s.newWrite(`"v"`)) // no crash image is empty
	const writers = 8
	var mu sync.Mutex
	acknowledged := map[string]causal.Dot{}
	var wg sync.WaitGroup
	defer wg.Wait()
	for w := range writers {
		wg.Go(func() {
			for i := range 40 {
				k := testKey(fmt.Sprint(w), fmt.Sprint(i))
				r, c, err := s.Put(context.Background(), PutRequest{Key: k, Write: s.newWrite(`"v"`), Sync: true})
				if err == nil && i%2 == 0 {
					err = c.Wait(context.Background())
				} else if err == nil {
					// A successful read guarantees durability, just like an acknowledgment.
					_, err = s.Get(context.Background(), k)
				}
				if err != nil {
					t.Errorf("put: %v", err)
					return
				}
				mu.Lock()
				acknowledged[string(AppendKey(nil, k))] = r.Version.Dot
				mu.Unlock()
			}
		})
	}
	for round := range 6 {
		mu.Lock()
		want := map[string]causal.Dot{}
		for k, d := range acknowledged {
			want[k] = d
		}
		mu.Unlock()
		clone := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 30 * (round % 2),
			RNG: rand.New(rand.NewPCG(uint64(round), 1))})
		recovered := openTestStore(t, clone)
		for k, d := range want {
			at, err := DecodeKey([]byte(k))
			must(t, err)
			if vs := recovered.get(t, at).Versions; len(vs) != 1 || vs[0].Dot != d {
				t.Fatalf("round %d: %q lost: %+v", round, k, vs)
			}
		}
		check(recovered, t)
		mustClose(t, recovered)
	}
}

// An inspection of the directory does not make a crash look like a clean shutdown, nor the reverse.
func TestKeepAfterCrash(t *testing.T) {
	mem := vfs.NewCrashableMem()
	s := openTestStore(t, mem)
	must(t, s.trees.setNeedsRecount(t.Context(), false)) // a pending recount prevents the record of a clean shutdown
	crashed := mem.CrashClone(vfs.CrashCloneCfg{})
	must(t, s.Close())
	for fs, want := range map[vfs.FS]bool{mem: false, crashed: true} {
		must(t, openTestStore(t, fs, func(o *Options) { o.KeepAfterCrash = true }).Close())
		if got := openTestStore(t, fs).AfterCrash(); got != want {
			t.Errorf("AfterCrash is %t, want %t", got, want)
		}
	}
}
