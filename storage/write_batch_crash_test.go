package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/long"
)

// crashImage is a file system after a crash, and the number of batches acknowledged before it.
type crashImage struct {
	fs           *vfs.MemFS
	ackedBatches int
}

// crashRecorder is an errorfs.Injector that simulates a crash before every write operation.
type crashRecorder struct {
	mem             *vfs.MemFS
	unsyncedPercent int

	mu           sync.Mutex
	rng          *rand.Rand // nil while not recording
	ackedBatches int
	images       []crashImage
}

func (r *crashRecorder) String() string { return "crash recorder" }

func (r *crashRecorder) MaybeError(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
		r.record(0)
	}
	return nil
}

// record counts newly acknowledged batches and then takes a crash image.
func (r *crashRecorder) record(newlyAcknowledged int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ackedBatches += newlyAcknowledged
	if r.rng != nil {
		fs := r.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: r.unsyncedPercent, RNG: r.rng})
		r.images = append(r.images, crashImage{fs, r.ackedBatches})
	}
}

func (r *crashRecorder) setRNG(rng *rand.Rand) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rng = rng
}

// mergeBatch simulates a replica that receives a batch of writes from a coordinator. It creates a
// version for each PutRequest and merges the versions into the store.
func (s *testStore) mergeBatch(t testing.TB, puts []PutRequest) {
	t.Helper()
	merges := make([]MergeRequest, len(puts))
	for i, p := range puts {
		h, err := s.clock.Now()
		must(t, err)
		state, _ := causal.Mint(p.Policy, causal.State{}, causal.Actor(testSeeds.Add(1)), h, p.Write)
		merges[i] = MergeRequest{
			Key: p.Key, Policy: p.Policy, State: state, NewWriteTimestamp: h, FromClientBatch: true, Sync: true,
		}
	}
	must(t, errors.Join(s.Merge(t.Context(), merges)...))
}

// Batch number i adds a sibling to the items of all earlier batches, and creates
// newItemsPerCrashBatch more. The larger batches span several blocks of the write-ahead log.
const crashBatches, newItemsPerCrashBatch = 3, 20

func crashBatchValue(i int) string { return `"` + strings.Repeat(fmt.Sprint(i), 498) + `"` }

// countWholeBatches returns the number of batches that s holds, and fails if any is incomplete.
func (s *testStore) countWholeBatches(t *testing.T) int {
	t.Helper()
	numItems := len(s.itemRecords(t))
	if numItems%newItemsPerCrashBatch != 0 {
		t.Fatalf("%d items survived, which is a partial batch", numItems)
	}
	numBatches := numItems / newItemsPerCrashBatch
	for i := range numItems {
		got, want := map[string]bool{}, numBatches-i/newItemsPerCrashBatch
		versions := s.get(t, testKey(fmt.Sprint("k", i), "")).Versions
		for _, v := range versions {
			got[string(v.Value)] = true
		}
		for batch := i / newItemsPerCrashBatch; batch < numBatches; batch++ {
			if !got[crashBatchValue(batch)] || len(versions) != want {
				t.Fatalf("item %d has %d versions, want one from each of %d batches", i, len(versions), want)
			}
		}
	}
	return numBatches
}

func TestCrashDuringBatches(t *testing.T) { withAndWithoutIndex(t, testCrashDuringBatches) }

func testCrashDuringBatches(t *testing.T, setUp, check func(*testStore, testing.TB)) {
	for name, write := range map[string]func(*testStore, testing.TB, []PutRequest){
		"put":   func(s *testStore, t testing.TB, puts []PutRequest) { s.putBatch(t, puts) },
		"merge": (*testStore).mergeBatch,
	} {
		for _, percent := range []int{0, 80, 100} {
			t.Run(fmt.Sprintf("%s keeping %d%%", name, percent), func(t *testing.T) {
				if percent == 80 {
					long.Test(t) // Pebble takes seconds to search torn log records for flipped bits
				}
				r := &crashRecorder{mem: vfs.NewCrashableMem(), unsyncedPercent: percent}
				s := openTestStore(t, errorfs.Wrap(r.mem, r))
				setUp(s, t)
				for i := range crashBatches {
					r.setRNG(rand.New(rand.NewPCG(uint64(i), 3)))
					write(s, t, s.newPuts("k", (i+1)*newItemsPerCrashBatch, crashBatchValue(i)))
					r.record(1)
					r.setRNG(nil)
					if i == 0 {
						must(t, dbOf(s.engine).Flush())
					}
				}
				for i, image := range r.images {
					recovered := openTestStore(t, image.fs)
					if n := recovered.countWholeBatches(t); n < image.ackedBatches {
						t.Fatalf("crash %d: %d of %d acknowledged batches survived", i, n, image.ackedBatches)
					}
					recovered.checkMerkleLeaves(t)
					check(recovered, t)
					mustClose(t, recovered)
				}
			})
		}
	}
}
