package storage

import (
	"errors"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/protocol/register"
)

// testLeaf is the Merkle leaf that holds all items of the tests in this file.
var testLeaf = leafID{7, 3}

func testLeafKey(i int) Key { return keyInLeaf(testLeaf.bucket, int(testLeaf.leaf), strconv.Itoa(i)) }

func (s *testStore) fillTestLeaf(t *testing.T, items int) {
	merges, state := make([]MergeRequest, items), s.remoteState(t, "[1]")
	for i := range merges {
		merges[i] = MergeRequest{Key: testLeafKey(i), State: state}
	}
	must(t, errors.Join(s.Merge(t.Context(), merges)...))
}

func (s *testStore) recountTestLeaf(t *testing.T) {
	_, err := s.trees.Recount(t.Context(), testLeaf.asRange(), noThrottle)
	must(t, err)
}

func (s *testStore) addCorruptRecord(t *testing.T, k Key) {
	_, err := s.Quarantine().AddCorruptRecord(t.Context(), AppendKey(nil, k))
	must(t, err)
}

// countRecordsPerHold returns the records that job reads in all, and the most that it reads during one hold
// of any latch.
func (s *testStore) countRecordsPerHold(job func()) (total, most uint64) {
	type hold struct {
		stripe          int
		previousRelease uint64
	}
	records, stripes := map[hold]uint64{}, s.engine.stripes
	s.engine.reads.observe.Store(new(func(n uint64) {
		total += n
		stripes.beginRead() // makes the next release change releasedAt
		for i := range stripes {
			if len(stripes[i].latch) > 0 {
				h := hold{i, stripes[i].releasedAt.Load()}
				records[h] += n
				most = max(most, records[h])
			}
		}
	}))
	defer s.engine.reads.observe.Store(nil)
	job()
	return total, most
}

func TestJobsReadFewRecordsPerLatchHold(t *testing.T) {
	const items, maxPerHold = 1000, 300
	s, ctx, id := openTestStore(t, vfs.NewMem(), func(o *Options) { o.MaxChunkItems = 128 }), t.Context(), IndexID{7, 1}
	check := func(name string, job func()) {
		total, most := s.countRecordsPerHold(job)
		t.Logf("%s: %d records, at most %d per hold", name, total, most)
		if total < items {
			t.Errorf("%s did not read the whole leaf", name)
		}
		if most > maxPerHold {
			t.Errorf("%s read %d records under one latch, want at most %d", name, most, maxPerHold)
		}
		s.checkMerkleLeaves(t)
	}
	s.fillTestLeaf(t, items)
	whole := ScrubPosition{Bucket: testLeaf.bucket, Leaf: int(testLeaf.leaf)}
	check("scrub", func() {
		_, _, _, err := s.trees.Scrub(ctx, whole, noThrottle)
		must(t, err)
	})
	must(t, s.FaultInjector().addToLeaf(ctx, testLeaf, sizedLeaf{bytes: uncountedBytes}))
	check("size count", func() { must(t, s.trees.CountSizes(ctx, noThrottle)) })
	must(t, s.FaultInjector().InjectLeafError(ctx, whole.Bucket, whole.Leaf, Leaf{Items: 1}))
	check("recount", func() {
		_, err := s.trees.Recount(ctx, testLeaf.asRange(), noThrottle)
		must(t, err)
	})
	check("quarantine of an intact record", func() { s.addCorruptRecord(t, testLeafKey(0)) })
	must(t, s.FaultInjector().InjectCorruption(ctx, testLeafKey(0)))
	check("quarantine", func() { s.addCorruptRecord(t, testLeafKey(0)) })
	definition, err := index.Compile(index.Field{Pointer: "/0", Type: index.Number})
	must(t, err)
	check("index build", func() {
		must(t, s.Indexes().Add(ctx, id, definition))
		for progress := 0.0; progress < 1; {
			_, progress, err = s.Indexes().BuildStep(ctx, id)
			must(t, err)
		}
	})
	check("index scrub", func() { must(t, s.Indexes().Scrub(ctx, noThrottle)) })
	for i := range items {
		s.setRaw(t, append([]byte{quarantineIndexPrefix}, AppendKey(nil, testLeafKey(i))[1:]...), nil)
	}
	check("range drop with a large quarantine index", func() { s.dropAllLeaves(t, whole.Bucket) })
	for i := range items {
		k := keyInLeaf(8, whole.Leaf, strconv.Itoa(i))
		s.vote(t, k, register.Message[causal.State]{Kind: register.Prepare, Ballot: ballot(1, 1)})
	}
	check("bucket drop with promises", func() { must(t, s.DropBucket(ctx, 8)) })
	s.wantNoCountedPromises(t)
}

func (s *testStore) wantNoCountedPromises(t *testing.T) {
	t.Helper()
	for i := range s.promises.filterCounts {
		if n := s.promises.filterCounts[i].Load(); n != 0 {
			t.Fatalf("counter %d of the promise filter is %d after the drop", i, n)
		}
	}
}

// Each event happens after a job has read a leaf, and before the job corrects it. If the event had to wait
// for the job, synctest would report a deadlock.
func TestLeafChangesDuringRecount(t *testing.T) {
	const items = 20
	type action func(*testStore, *testing.T)
	corrupt, alsoCorrupt, cached := testLeafKey(0), testLeafKey(1), testLeafKey(items)
	quarantine := func(k Key) action { return func(s *testStore, t *testing.T) { s.addCorruptRecord(t, k) } }
	jobs := map[string]action{
		"recount": (*testStore).recountTestLeaf, "quarantine": quarantine(corrupt),
		"restore from the cache": quarantine(cached),
		"joint quarantine": func(s *testStore, t *testing.T) {
			for _, k := range []Key{corrupt, alsoCorrupt, cached} {
				s.engine.corruptKeys.add(AppendKey(nil, k))
			}
			s.quarantineCorrupt(t)
		},
	}
	events := map[string]action{
		"recount": (*testStore).recountTestLeaf, "quarantine": quarantine(corrupt),
		"other quarantine": quarantine(alsoCorrupt), "restore from the cache": quarantine(cached),
		"overwrite":                     func(s *testStore, t *testing.T) { s.overwrite(t, testLeafKey(5), "new") },
		"overwrite of a corrupt record": func(s *testStore, t *testing.T) { s.overwrite(t, cached, "new") },
		"overwrite and quarantine": func(s *testStore, t *testing.T) {
			s.overwrite(t, cached, "new")
			s.quarantineCorrupt(t)
		},
		"range drop":  func(s *testStore, t *testing.T) { s.dropAllLeaves(t, testLeaf.bucket) },
		"bucket drop": func(s *testStore, t *testing.T) { must(t, s.DropBucket(t.Context(), testLeaf.bucket)) },
	}
	run := func(t *testing.T, job, event action, damaged []Key) {
		s := openTestStore(t, vfs.NewMem())
		s.fillTestLeaf(t, items)
		s.overwrite(t, cached, "old")
		must(t, dbOf(s.engine).Set(AppendKey(nil, cached), []byte("nonsense"), nil))
		for _, k := range damaged {
			must(t, s.FaultInjector().InjectCorruption(t.Context(), k))
		}
		observe := &s.engine.reads.observe
		observe.Store(new(func(records uint64) {
			if records >= items {
				observe.Store(nil)
				event(s, t)
				s.overwrite(t, testLeafKey(items+1), "new")
			}
		}))
		job(s, t)
		if observe.Load() != nil {
			t.Fatal("the job did not read the leaf")
		}
		// Quarantines recount the leaf, and would hide an error. The leaf may be wrong until then only
		// if a write has replaced a corrupt record.
		value, err := s.engine.read(AppendKey(nil, cached))
		must(t, err)
		if r, err := decodeRecord(AppendKey(nil, cached), value); err == nil && joinedValues(r.state) == "new" {
			s.quarantineCorrupt(t)
		}
		if found, err := s.trees.Recount(t.Context(), testLeaf.asRange(), noThrottle); err != nil || found.CorrectedLeaves > 0 {
			t.Fatalf("the leaf was wrong: %+v, %v", found, err)
		}
		s.quarantineCorrupt(t)
		s.checkMerkleLeaves(t)
	}
	for jobName, job := range jobs {
		for eventName, event := range events {
			t.Run(jobName+"/"+eventName, func(t *testing.T) {
				for _, damaged := range [][]Key{nil, {corrupt, alsoCorrupt}} {
					synctest.Test(t, func(t *testing.T) { run(t, job, event, damaged) })
				}
			})
		}
	}
}

func TestCorruptRecordsOfALeafShareItsReads(t *testing.T) {
	const items, corrupt = 1000, 100
	s := openTestStore(t, vfs.NewMem())
	s.fillTestLeaf(t, items)
	for i := range corrupt {
		must(t, s.FaultInjector().InjectCorruption(t.Context(), testLeafKey(i)))
	}
	s.engine.corruptKeys.add(AppendKey(nil, testLeafKey(0))) // its quarantine finds the others
	quarantined, before := 0, s.engine.reads.records.Load()
	for range 4 {
		quarantined += s.quarantineCorrupt(t)
	}
	if quarantined != corrupt {
		t.Errorf("quarantined %d records, want %d", quarantined, corrupt)
	}
	if read := s.engine.reads.records.Load() - before; read > 3*items {
		t.Errorf("read %d records of a leaf of %d", read, items)
	}
	s.checkMerkleLeaves(t)
}

// A purge has listed a bucket's promises when the bucket is dropped. Only one of them may uncount each.
func TestBucketDropDuringPromisePurge(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	for i := range 10 {
		s.vote(t, testLeafKey(i), register.Message[causal.State]{Kind: register.Prepare, Ballot: ballot(1, 1)})
	}
	s.promises.watermarks.durableClosedTimestamp.durable.Store(ballot(1, 1).Number)
	observe := &s.engine.reads.observe
	observe.Store(new(func(uint64) {
		observe.Store(nil)
		must(t, s.promises.purgeKey(t.Context(), promiseKey(AppendKey(nil, testLeafKey(0)))))
		must(t, s.DropBucket(t.Context(), testLeaf.bucket))
	}))
	must(t, s.promises.purge(t.Context()))
	s.wantNoCountedPromises(t)
}
