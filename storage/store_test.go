package storage

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

func TestOpenTwice(t *testing.T) {
	for name, o := range map[string]Options{
		"memory": {FS: vfs.NewMem(), Dir: "/data/node"},
		"disk":   {Dir: t.TempDir()},
	} {
		t.Run(name, func(t *testing.T) {
			set := func(to *Options) { to.Dir, to.FS = o.Dir, o.FS }
			s := openTestStore(t, nil, set)
			_, err := tryOpenTestStore(nil, set)
			var locked *LockedError
			if !errors.Is(err, ErrLocked) || !errors.As(err, &locked) {
				t.Fatalf("got %v", err)
			}
			s.put(t, testKey("a", ""), s.newWrite("1"))
			mustClose(t, s)
			wantValues(t, openTestStore(t, nil, set).get(t, testKey("a", "")), "1")
		})
	}
}

// The directory lock also excludes other processes. The test re-executes itself to check that.
func TestOpenInAnotherProcess(t *testing.T) {
	const variable = "STARLING_TEST_LOCKED_DIR"
	if dir := os.Getenv(variable); dir != "" {
		if _, err := tryOpenTestStore(nil, func(o *Options) { o.Dir = dir }); !errors.Is(err, ErrLocked) {
			t.Fatalf("got %v", err)
		}
		return
	}
	dir := t.TempDir()
	s := openTestStore(t, nil, func(o *Options) { o.Dir = dir })
	child := exec.Command(os.Args[0], "-test.run=^TestOpenInAnotherProcess$")
	child.Env = append(os.Environ(), variable+"="+dir)
	if out, err := child.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	s.put(t, testKey("a", ""), s.newWrite("1"))
}

func TestIdentitySurvivesRestart(t *testing.T) {
	fs := vfs.NewMem()
	named := func(o *Options) { o.Name = "one" }
	s := openTestStore(t, fs, named)
	id := s.Identity()
	if id.NodeID == (NodeID{}) || id.Name != "one" || id.HasCluster() {
		t.Fatalf("got %+v", id)
	}
	must(t, s.BindToCluster(testNodeID(4), "birds"))
	must(t, s.BindToCluster(testNodeID(4), "birds"))
	var cluster *ClusterMismatchError
	if err := s.BindToCluster(testNodeID(5), "birds"); !errors.As(err, &cluster) || s.Err() != nil {
		t.Fatalf("got %v", err)
	}
	mustClose(t, s)

	s = openTestStore(t, fs)
	want := id
	want.ClusterID, want.Cluster = testNodeID(4), "birds"
	if got := s.Identity(); got != want {
		t.Fatalf("got %+v, want %+v", got, want)
	}
	mustClose(t, s)
	if got := openTestStore(t, fs, func(o *Options) { o.Name = "two" }).Identity(); got.NodeID != id.NodeID ||
		got.Name != "two" {
		t.Fatalf("got %+v", got)
	}
}

func TestOpenRejectsInvalidOptions(t *testing.T) {
	for _, o := range []Options{{}, {Dir: "d", CacheBytes: 1}, {Dir: "d", MaxSiblings: -1},
		{Dir: "d", HintBytesTotal: -1}} {
		if s, err := Open(o); err == nil {
			_ = s.Close()
			t.Errorf("%+v was opened", o)
		}
	}
}

func TestOperationsFailAfterClose(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	_, c, err := s.Put(context.Background(), PutRequest{Key: testKey("a", ""), Write: s.newWrite("1"), Sync: true})
	must(t, err)
	mustClose(t, s)
	must(t, c.Wait(context.Background()))
	ctx := context.Background()
	for i, err := range s.allOpErrors(ctx) {
		if !errors.Is(err, ErrClosed) {
			t.Errorf("operation %d: %v", i, err)
		}
	}
	if err := s.Close(); !errors.Is(err, ErrClosed) {
		t.Errorf("closed twice: %v", err)
	}
	if s.HintStore().Stats() != nil || s.Metrics().DiskBytes != 0 {
		t.Error("a closed store reports metrics")
	}
}

// allOpErrors calls every operation and returns their errors.
func (s *testStore) allOpErrors(ctx context.Context) []error {
	k := testKey("a", "")
	_, get := s.Get(ctx, k)
	_, _, put := s.Put(ctx, PutRequest{Key: k, Write: s.newWrite("1"), Sync: true})
	_, _, rng := s.Range(ctx, RangeRequest{Bucket: 7})
	_, hints := s.HintStore().List(testNodeID(1), nil, 10)
	_, _, state := s.HintStore().ItemState(ctx, Hint{Key: k})
	_, ack := s.AckHint(ctx, Hint{Key: k}, [16]byte{}, false)
	_, meta := s.Meta("a")
	_, isolate := s.Quarantine().AddCorruptRecord(ctx, AppendKey(nil, k))
	_, repair := s.Quarantine().Repair(ctx, RepairRequest{Key: k})
	_, _, vote := s.Acceptor().StartVote(ctx, VoteRequest{Key: k,
		Message: register.Message[causal.State]{Kind: register.Query}})
	return []error{
		isolate, repair, vote,
		get, put, rng, hints, state, ack, meta, s.SetMeta("a", nil), s.SetHLCBound(context.Background(), 1<<60),
		s.Merge(ctx, []MergeRequest{{Key: k}})[0], s.HintStore().Add(ctx, k, testNodeID(1), 1), s.DropBucket(ctx,
			7), s.BindToCluster(testNodeID(4), "birds"),
	}
}

// Operations do not start if their context is done, and they stop waiting for a stripe lock when it
// expires.
func TestOperationsHonorContext(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	canceledCtx, cancel := context.WithCancel(context.Background())
	cancel()
	for i, err := range s.allOpErrors(canceledCtx) {
		if err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("operation %d: %v", i, err)
		}
	}
	if len(s.get(t, testKey("a", "")).Versions) > 0 {
		t.Error("written after the context ended")
	}
	stripe := stripeIndex(testKey("a", "").Token)
	must(t, s.engine.stripes.lock(context.Background(), stripe))
	shortCtx, cancel := context.WithTimeout(context.Background(), 5*time.Millisecond)
	defer cancel()
	_, _, err := s.Put(shortCtx, PutRequest{Key: testKey("a", ""), Write: s.newWrite("1")})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
	if err := s.DropBucket(shortCtx, 7); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
	s.engine.stripes.unlock(stripe)
	s.put(t, testKey("a", ""), s.newWrite("1"))
}

func TestMeta(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	if b, err := s.Meta("doc"); b != nil || err != nil {
		t.Fatalf("got %v, %v", b, err)
	}
	must(t, s.SetMeta("doc", []byte("one")))
	must(t, s.SetMeta("empty", []byte{}))
	must(t, s.SetMeta("gone", []byte("x")))
	must(t, s.SetMeta("gone", nil))
	for _, name := range []string{"", string(make([]byte, 256))} {
		if err := s.SetMeta(name, nil); err == nil {
			t.Errorf("a name of %d bytes was accepted", len(name))
		}
	}
	mustClose(t, s)
	s = openTestStore(t, fs)
	if b, err := s.Meta("doc"); string(b) != "one" || err != nil {
		t.Fatalf("got %q, %v", b, err)
	}
	if b, err := s.Meta("empty"); b == nil || len(b) != 0 || err != nil {
		t.Fatalf("got %v, %v", b, err)
	}
	if b, err := s.Meta("gone"); b != nil || err != nil {
		t.Fatalf("got %v, %v", b, err)
	}
	s.setRaw(t, metaKey("doc"), []byte("damaged"))
	var corrupt *CorruptRecordError
	if _, err := s.Meta("doc"); !errors.As(err, &corrupt) {
		t.Fatalf("got %v", err)
	}
}

func TestHLCBound(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	if s.HLCBound() != 0 {
		t.Fatal("a new store has a bound")
	}
	must(t, s.SetHLCBound(t.Context(), 1000))
	must(t, s.SetHLCBound(t.Context(), 500))
	if s.HLCBound() != 1000 {
		t.Fatalf("got %d", s.HLCBound())
	}
	mustClose(t, s)
	if got := openTestStore(t, fs).HLCBound(); got != 1000 {
		t.Fatalf("got %d", got)
	}
}

func TestMetrics(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	for range 5 {
		s.put(t, testKey("a", ""), s.newWrite("1"))
	}
	m := s.Metrics()
	if m.Fsync.Count == 0 || m.DiskBytes == 0 || m.WALBytesWritten == 0 || m.MemTableBytes == 0 ||
		len(m.Fsync.Buckets) == 0 {
		t.Fatalf("got %+v", m)
	}
	if err := dbOf(s.engine).Flush(); err != nil {
		t.Fatal(err)
	}
	if m := s.Metrics(); m.BytesFlushed == 0 || m.BytesCompacted != 0 {
		t.Errorf("after a flush: %+v", m)
	}
}
