package storage

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

func padToSummaryThreshold(prefix string) string {
	return prefix + strings.Repeat(".", defaultMinSummarizedBytes)
}

func withoutSummaries(o *Options) { o.minSummarizedBytes = math.MaxInt }

// recordsWithPrefix returns the stored keys and values of one kind.
func (s *testStore) recordsWithPrefix(t testing.TB, prefix byte) (records []string) {
	t.Helper()
	must(t, s.engine.forEachRecord([]byte{prefix}, []byte{prefix + 1}, func(key, value []byte) (bool, error) {
		records = append(records, string(key)+"="+string(value))
		return true, nil
	}))
	return records
}

func (s *testStore) wantSummaries(t testing.TB, want int) {
	t.Helper()
	if got := len(s.recordsWithPrefix(t, summaryPrefix)); got != want {
		t.Fatalf("got %d summaries, want %d", got, want)
	}
}

func (s *testStore) wantDigest(t testing.TB, k Key, want causal.State) {
	t.Helper()
	if got, _, _, err := s.StartGetDigest(k, register.Standing{}); err != nil || got != want.Digest() {
		t.Fatalf("got digest %v and error %v, want %v", got, err, want.Digest())
	}
}

// Digest reads and overwrites of a large item use its summary (a copy of the record without the
// values) instead of reading the old value. To detect such a read, the test corrupts the value.
func TestSummaryReplacesReadOfOldValue(t *testing.T) {
	k := testKey("a", "")
	replacing := func(s *testStore, old causal.State) causal.Write {
		w := s.newWrite("new")
		w.Context = old.Context()
		return w
	}
	for name, overwrite := range map[string]func(*testing.T, *testStore, causal.State){
		"put": func(t *testing.T, s *testStore, old causal.State) { s.put(t, k, replacing(s, old)) },
		"batch": func(t *testing.T, s *testStore, old causal.State) {
			s.putBatch(t, []PutRequest{{Key: k, Write: replacing(s, old)}})
		},
		"merge": func(t *testing.T, s *testStore, old causal.State) {
			state, v := causal.Mint(causal.Siblings, old, 1, old.MaxHLC()+1, replacing(s, old))
			s.merge(t, MergeRequest{Key: k, State: state, NewWriteTimestamp: v.Dot.HLC})
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := openTestStore(t, vfs.NewMem(), withItemCache(-1))
			old := s.put(t, k, s.newWrite(padToSummaryThreshold("old"))).State
			must(t, s.FaultInjector().InjectCorruption(t.Context(), k))
			s.wantDigest(t, k, old)
			sibling := PutRequest{Key: k, Write: s.newWrite("sibling")}
			if _, _, err := s.Put(t.Context(), sibling); !errors.As(err, new(*CorruptRecordError)) {
				t.Fatalf("a write that keeps the old value: got error %v, want a corrupt record", err)
			}
			overwrite(t, s, old)
			wantValues(t, s.get(t, k), "new")
			s.wantSummaries(t, 0)
			s.checkMerkleLeaves(t)
		})
	}
}

// summaryWorkload applies seeded operations to a store, and describes their results.
type summaryWorkload struct {
	*testStore
	rng     *rand.Rand
	policy  causal.Policy
	puts    []PutRequest
	history map[string][]causal.State // earlier states of each item
}

func (w *summaryWorkload) randomPut(t *testing.T, k Key, base causal.State) PutRequest {
	id, err := causal.NewRequestID(w.time.ms.Load(), seededReader(w.rng.Uint64()))
	must(t, err)
	p := PutRequest{Key: k, Policy: w.policy, Write: causal.Write{RequestID: id, Value: []byte(id.String())}}
	if w.rng.IntN(5) > 0 {
		p.Write.Value = []byte(padToSummaryThreshold(id.String()))
	}
	if w.rng.IntN(4) > 0 {
		p.Write.Context = base.Context()
	}
	p.Write.Tombstone = w.rng.IntN(10) == 0
	return p
}

func (w *summaryWorkload) applyRandomOp(t *testing.T) string {
	name := fmt.Sprint(w.rng.IntN(6))
	k, states := testKey(name, ""), append(w.history[name], w.get(t, testKey(name, "")))
	w.history[name] = states
	w.wantDigest(t, k, states[len(states)-1])
	base := states[max(0, len(states)-1-w.rng.IntN(3))]
	p := w.randomPut(t, k, base)
	w.time.advance(time.Millisecond)
	switch w.rng.IntN(12) {
	case 0, 1, 2, 3:
		h := causal.NewHLC(w.time.ms.Load(), 0)
		must(t, w.clock.Observe(h))
		state, _ := causal.Mint(w.policy, base, causal.Actor(w.rng.Uint32()), h, p.Write)
		m := MergeRequest{Key: k, Policy: w.policy, State: state, NewWriteTimestamp: h}
		return fmt.Sprint(w.Merge(t.Context(), slices.Repeat([]MergeRequest{m}, 1+w.rng.IntN(2))))
	case 4:
		return fmt.Sprint(w.Merge(t.Context(), []MergeRequest{{Key: k, Policy: w.policy, State: base, NewWriteTimestamp: 1}}))
	case 5:
		if len(w.puts) > 0 {
			p = w.puts[max(0, len(w.puts)-1-w.rng.IntN(5))] // a retry
		}
	case 6:
		p.TTLUpdate = &causal.TTLUpdate{} // keep the TTL
	case 7:
		if name == "0" {
			p.FallbackFor = []NodeID{testNodeID(1)}
		}
	case 8:
		if r := w.putBatch(t, []PutRequest{p}); r[0].Written {
			w.puts = append(w.puts, p)
			return "written" + joinedValues(r[0].State)
		}
	}
	w.puts = append(w.puts, p)
	r, _, err := w.Put(t.Context(), p)
	return putOutcome(r, err) + joinedValues(r.State)
}

func TestSummariesDoNotChangeResults(t *testing.T) {
	for seed := range uint64(4) {
		var both [2]*summaryWorkload
		for i, change := range []func(*Options){func(*Options) {}, withoutSummaries} {
			s := openTestStore(t, vfs.NewMem(), withItemCache(-1), change, func(o *Options) {
				o.Rand, o.MaxStateBytes = seededReader(seed), 4*defaultMinSummarizedBytes
			})
			both[i] = &summaryWorkload{
				testStore: s, rng: rand.New(rand.NewPCG(seed, 1)), policy: causal.Policy(seed % 2),
				history: map[string][]causal.State{},
			}
		}
		for step := range 500 {
			if got, want := both[0].applyRandomOp(t), both[1].applyRandomOp(t); got != want {
				t.Fatalf("seed %d, step %d: got %.200q, want %.200q", seed, step, got, want)
			}
		}
		for name := range both[0].history {
			got, want := both[0].get(t, testKey(name, "")), both[1].get(t, testKey(name, ""))
			if describeVersions(got) != describeVersions(want) {
				t.Errorf("seed %d: item %s differs", seed, name)
			}
		}
		if !both[0].engine.summaries.inUse.Load() || both[1].engine.summaries.inUse.Load() {
			t.Errorf("seed %d: only the first store must have summaries", seed)
		}
		both[0].checkMerkleLeaves(t)
	}
}

func TestSummariesSurviveRestarts(t *testing.T) {
	fs, k := vfs.NewCrashableMem(), testKey("a", "")
	s := openTestStore(t, fs)
	state := s.put(t, k, s.newWrite(padToSummaryThreshold("v"))).State
	must(t, s.FaultInjector().InjectCorruption(t.Context(), k))
	for range 2 {
		checkAfterCrash(t, fs, func(t *testing.T, s *testStore) { s.wantDigest(t, k, state) })
		mustClose(t, s)
		s = openTestStore(t, fs)
		s.wantDigest(t, k, state)
	}
	must(t, s.DropBucket(t.Context(), k.Bucket))
	s.wantSummaries(t, 0)
}

// An older release overwrites items without updating their summaries, so the next Open must delete
// all summaries.
func TestSummariesAreDeletedAfterADowngrade(t *testing.T) {
	fs, k := vfs.NewMem(), testKey("a", "")
	s := openTestStore(t, fs)
	s.put(t, k, s.newWrite(padToSummaryThreshold("old")))
	newer := record{state: s.remoteState(t, padToSummaryThreshold("new"))}
	mustClose(t, s)

	db, err := pebble.Open("/data/node/"+databaseDir, &pebble.Options{FS: s.contentFS(fs), Logger: pebbleLogger{s.engine.health}})
	must(t, err)
	must(t, errors.Join(db.Set(AppendKey(nil, k), appendRecord(nil, AppendKey(nil, k), &newer), nil), db.Close()))

	s = openTestStore(t, fs)
	s.wantSummaries(t, 0)
	s.put(t, testKey("b", ""), s.newWrite(padToSummaryThreshold("b")))
	s.wantDigest(t, k, newer.state)
}

// Open deletes all summaries if minSummarizedBytes has changed. With a higher threshold, the
// summaries of records below it would no longer be updated.
func TestSummariesAreDeletedIfTheLimitChanges(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	s.put(t, testKey("a", ""), s.newWrite(padToSummaryThreshold("v")))
	s.wantSummaries(t, 1)
	mustClose(t, s)
	openTestStore(t, fs, withoutSummaries).wantSummaries(t, 0)
}

func TestCorruptSummaryIsIgnored(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem(), withItemCache(-1)), testKey("a", "")
	state := s.put(t, k, s.newWrite(padToSummaryThreshold("v"))).State
	summary, err := s.engine.read(summaryKey(AppendKey(nil, k)))
	must(t, err)
	summary[len(summary)/2] ^= 1
	s.setRaw(t, summaryKey(AppendKey(nil, k)), summary)
	s.wantDigest(t, k, state)
	wantValues(t, s.overwrite(t, k, "new").State, "new")
	s.checkMerkleLeaves(t)
}

func TestIngestedItemsHaveSummaries(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(-1))
	merges := make([]MergeRequest, 2*minIngestBytes/defaultMinSummarizedBytes)
	for i := range merges {
		merges[i] = MergeRequest{Key: testKey(fmt.Sprint(i), ""), State: s.remoteState(t, padToSummaryThreshold("v"))}
	}
	slices.SortFunc(merges, func(a, b MergeRequest) int { return bytes.Compare(AppendKey(nil, a.Key), AppendKey(nil, b.Key)) })
	errs, c := s.StartBulkMerge(t.Context(), merges)
	must(t, errors.Join(append(errs, c.Wait(t.Context()))...))
	if dbOf(s.engine).Metrics().Ingest.Count != 1 {
		t.Fatal("the batch was not ingested")
	}
	s.wantSummaries(t, len(merges))
	s.wantDigest(t, merges[0].Key, merges[0].State)
}

func TestLeafIsCorrectAfterOverwritingACorruptRecord(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem(), withItemCache(-1)), testKey("a", "")
	w := s.newWrite("new")
	w.Context = s.put(t, k, s.newWrite(padToSummaryThreshold("old"))).State.Context()
	must(t, s.FaultInjector().InjectCorruption(t.Context(), k))
	if stats, err := s.MerkleTrees().Recount(t.Context(), LeafRange{WholeStore: true},
		noDelay); err != nil || stats.CorruptItems != 1 {
		t.Fatalf("recount: got %+v and error %v, want one corrupt item", stats, err)
	}
	s.put(t, k, w)
	s.quarantineCorrupt(t)
	wantValues(t, s.get(t, k), "new")
	s.checkMerkleLeaves(t)
}

// A late attempt without its value replaces a touched one, of which the merge has read only the summary.
func TestLateAttemptInheritsSummarizedValue(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem(), withItemCache(-1)), testKey("a", "")
	w := s.newWrite(padToSummaryThreshold("v"))
	w.TTL = time.Minute
	h, err := s.clock.Now()
	must(t, err)
	retry, _ := causal.Mint(causal.Siblings, causal.State{}, 1, h, w)
	permanent, _ := causal.Touch(retry, nil, h+1, 0)
	s.merge(t, MergeRequest{Key: k, State: permanent})
	s.wantSummaries(t, 1)

	late, _ := causal.Mint(causal.Siblings, causal.State{}, 2, h+2, w)
	late, _ = causal.Siblings.DiscardValues(late, causal.MaxHLC, causal.MaxHLC)
	s.merge(t, MergeRequest{Key: k, State: late, NewWriteTimestamp: h + 2})
	if v := s.get(t, k).Versions[0]; !bytes.Equal(v.Value, w.Value) || v.ExpiresAt != 0 {
		t.Errorf("got %d bytes that expire at %v, want %d permanent ones", len(v.Value), v.ExpiresAt, len(w.Value))
	}
}
