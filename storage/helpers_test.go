package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(keystreamCheckedTests{m}) }

// testStartMillis is the initial time of the fake clock, in Unix milliseconds.
const testStartMillis = int64(1_700_000_000_000)

// fakeTime is a manually advanced clock.
type fakeTime struct{ ms atomic.Int64 }

func newFakeTime() *fakeTime {
	f := &fakeTime{}
	f.ms.Store(testStartMillis)
	return f
}

func (f *fakeTime) now() time.Time          { return time.UnixMilli(f.ms.Load()) }
func (f *fakeTime) advance(d time.Duration) { f.ms.Add(d.Milliseconds()) }

// seededReader returns a reader of reproducible random bytes. It is not safe for concurrent use.
func seededReader(seed uint64) io.Reader {
	var key [32]byte
	binary.LittleEndian.PutUint64(key[:], seed)
	return rand.NewChaCha8(key)
}

// testSeeds provides unique seeds, so that each store generates different IDs and actors.
var testSeeds atomic.Uint64

type testStore struct {
	*Store
	clock *causal.Clock
	time  *fakeTime
}

// openTestStore opens a store on fs with a fake clock. Test cleanup closes the store if it is still open.
func openTestStore(t testing.TB, fs vfs.FS, change ...func(*Options)) *testStore {
	t.Helper()
	return openTestStoreAt(t, fs, testStartMillis, change...)
}

// openTestStoreAt is like openTestStore, but starts the clock at the given Unix time in milliseconds.
func openTestStoreAt(t testing.TB, fs vfs.FS, millis int64, change ...func(*Options)) *testStore {
	t.Helper()
	ts, err := tryOpenTestStoreAt(fs, millis, change...)
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	t.Cleanup(func() {
		if err := ts.Close(); err != nil && err != ErrClosed && ts.Err() == nil {
			t.Errorf("close: %v", err)
		}
	})
	return ts
}

func tryOpenTestStore(fs vfs.FS, change ...func(*Options)) (*testStore, error) {
	return tryOpenTestStoreAt(fs, testStartMillis, change...)
}

func tryOpenTestStoreAt(fs vfs.FS, millis int64, change ...func(*Options)) (*testStore, error) {
	o := Options{
		Dir: "/data/node", FS: fs, Rand: seededReader(testSeeds.Add(1)), Logger: slog.New(slog.DiscardHandler),
		CacheBytes: 1 << 20, MemTableBytes: 1 << 20, valueSeparation: defaultValueSeparation,
	}
	o.valueSeparation.MinimumSize = 1 // exercise value separation in all tests, even with small values
	withEncryptFlag(&o)
	for _, c := range change {
		c(&o)
	}
	s, err := Open(o)
	if err != nil {
		return nil, err
	}
	ts := &testStore{Store: s, time: newFakeTime()}
	ts.time.ms.Store(millis)
	ts.clock = causal.NewClock(ts.time.now, 500*time.Millisecond, s.HLCBound())
	ts.clock.RaiseBound(causal.MaxHLC)
	s.UseClock(ts.clock)
	return ts, nil
}

func mustClose(t testing.TB, s *testStore) {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}
}

// testKey returns an item key in bucket 7, the default test bucket. Its token is a hash of partition.
func testKey(partition, sort string) Key { return bucketKey(7, partition, sort) }

func bucketKey(bucket uint64, partition, sort string) Key {
	token := uint64(14695981039346656037)
	for _, c := range []byte(partition) {
		token = (token ^ uint64(c)) * 1099511628211
	}
	token = (token ^ token>>32) * 0xff51afd7ed558ccd // mix the high bits, which select the leaf and lock stripe
	return Key{Bucket: bucket, Token: token, Partition: []byte(partition), Sort: []byte(sort)}
}

// newWrite returns a write of value with a fresh request id.
func (s *testStore) newWrite(value string) causal.Write {
	id, err := causal.NewRequestID(s.time.ms.Load(), seededReader(testSeeds.Add(1)))
	if err != nil {
		panic(err)
	}
	return causal.Write{RequestID: id, Value: []byte(value)}
}

// put applies w, waits until it is durable, and returns the result.
func (s *testStore) put(t testing.TB, k Key, w causal.Write, hintFor ...NodeID) PutResult {
	t.Helper()
	r, c, err := s.Put(context.Background(), PutRequest{Key: k, Write: w, Sync: true, FallbackFor: hintFor, Epoch: 5})
	if err != nil {
		t.Fatalf("put: %v", err)
	}
	if err := c.Wait(context.Background()); err != nil {
		t.Fatalf("wait: %v", err)
	}
	return r
}

// overwrite puts a value that supersedes all existing versions.
func (s *testStore) overwrite(t testing.TB, k Key, value string) PutResult {
	t.Helper()
	w := s.newWrite(value)
	w.Context = s.get(t, k).Context()
	return s.put(t, k, w)
}

func (s *testStore) get(t testing.TB, k Key) causal.State {
	t.Helper()
	state, err := s.Get(context.Background(), k)
	if err != nil {
		t.Fatalf("get: %v", err)
	}
	return state
}

func (s *testStore) merge(t testing.TB, m MergeRequest) {
	t.Helper()
	if err := s.Merge(context.Background(), []MergeRequest{m})[0]; err != nil {
		t.Fatalf("merge: %v", err)
	}
}

// remoteState returns a state as another node would write it: a single version with a new actor.
func (s *testStore) remoteState(t testing.TB, value string) causal.State {
	t.Helper()
	h, err := s.clock.Now()
	if err != nil {
		t.Fatal(err)
	}
	state, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(testSeeds.Add(1)), h, s.newWrite(value))
	return state
}

// joinedValues returns the values of a state's versions in dot order, separated by commas.
func joinedValues(s causal.State) string {
	var parts [][]byte
	for _, v := range s.Versions {
		parts = append(parts, v.Value)
	}
	return string(bytes.Join(parts, []byte(",")))
}

func wantValues(t testing.TB, s causal.State, want string) {
	t.Helper()
	if got := joinedValues(s); got != want {
		t.Fatalf("values %q, want %q", got, want)
	}
}

func testNodeID(b byte) NodeID { return NodeID{0: b, 15: b} }

// setRaw writes a key and value directly to the engine, bypassing the store's encoding and
// bookkeeping.
func (s *testStore) setRaw(t testing.TB, key, value []byte) {
	t.Helper()
	b := s.engine.newBatch()
	b.invalidatesWholeCache = true
	if err := b.Set(key, value, nil); err != nil {
		t.Fatal(err)
	}
	c, err := s.engine.apply(b, true, metaStripe)
	if err == nil {
		err = s.engine.awaitCommit(context.Background(), c)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// AckHint acknowledges the delivery of a single hint.
func (s *testStore) AckHint(ctx context.Context, h Hint, sent causal.Digest, drop bool) (deleted bool, err error) {
	done, errs := s.HintStore().Ack(ctx, []HintAck{{Hint: h, SentDigest: sent, DropIfHandedOff: drop}})
	return done[0], errs[0]
}

// GetCached returns the parts of GetCachedItem's result.
func (s *Store) GetCached(k Key, digestOnly bool) (state causal.State, digest causal.Digest, c Commit, ok bool) {
	item, ok := s.GetCachedItem(k, digestOnly, register.Standing{})
	return item.State, item.Digest, item.Commit, ok
}
