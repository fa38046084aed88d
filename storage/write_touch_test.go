package storage

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// putWithTTLUpdate runs a touch (a TTL-only update) or a put that keeps the TTL, and waits until it
// is durable.
func (s *testStore) putWithTTLUpdate(t *testing.T, k Key, ttl time.Duration, r causal.TTLUpdate) (PutResult, error) {
	w := s.newWrite("kept")
	w.TTL = ttl
	res, c, err := s.Put(t.Context(), PutRequest{Key: k, Write: w, TTLUpdate: &r, Sync: true, Group: 3})
	if err == nil {
		err = c.Wait(t.Context())
	}
	return res, err
}

// A coordinator that missed a write can still touch it, using the version read from other replicas.
// The touch survives a crash.
func TestTouchIsDurable(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s, k := openTestStore(t, fs), testKey("a", "")
	if _, err := s.putWithTTLUpdate(t, k, time.Hour, causal.TTLUpdate{TouchOnly: true}); !errors.Is(err, ErrNothingToTouch) {
		t.Fatalf("touch of an absent item: %v", err)
	}
	res, err := s.putWithTTLUpdate(t, k, time.Hour, causal.TTLUpdate{TouchOnly: true, ReadState: s.remoteState(t, "v")})
	must(t, err)
	s = openTestStore(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	got := s.get(t, k)
	wantValues(t, got, "v")
	if v := got.Versions[0]; v.Touched != res.Version.Touched || v.ExpiresAt.Time().Sub(v.Touched.Time()) != time.Hour {
		t.Errorf("after the crash: %+v", v)
	}
	s.checkMerkleLeaves(t)
}

// A touch below the closed timestamp is rejected: the replica may be about to purge the version.
func TestLateTouchIsRejected(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("a", "")
	held := s.remoteState(t, "v")
	s.merge(t, MergeRequest{Key: k, State: held})
	touchAt := func(h causal.HLC) error {
		state, _ := causal.Touch(held, nil, h, time.Hour)
		return s.Merge(t.Context(), []MergeRequest{{Key: k, State: state, Group: 3, NewWriteTimestamp: h}})[0]
	}
	early, late, closed := s.advanceClock(t, time.Second), s.advanceClock(t, time.Second), s.advanceClock(t, time.Second)
	must(t, touchAt(early))
	must(t, s.WatermarkStore().CloseTimestamp(t.Context(), closed))
	must(t, touchAt(early)) // already applied
	if err := touchAt(late); !errors.Is(err, ErrLateWrite) {
		t.Errorf("a late touch: %v", err)
	}
	must(t, touchAt(s.advanceClock(t, time.Second)))
}

// Touching a stale replica must not resurrect a value whose tombstone the other replicas have
// purged.
func TestTouchOfAPurgedValue(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("a", "")
	s.put(t, k, s.newWrite("deleted elsewhere"))
	level := s.advanceClock(t, time.Hour)
	read := causal.State{Floor: level, PurgeLevel: level}
	if _, err := s.putWithTTLUpdate(t, k, time.Hour, causal.TTLUpdate{TouchOnly: true, ReadState: read}); !errors.Is(err,
		ErrNothingToTouch) {
		t.Errorf("got %v", err)
	}
}

func TestKeepTTLOfRemoteVersion(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	read := s.remoteState(t, "v")
	want := causal.NewHLC(s.time.ms.Load()+5000, 0)
	read.Versions[0].ExpiresAt = want
	s.time.advance(time.Second)
	res, err := s.putWithTTLUpdate(t, testKey("a", ""), time.Hour, causal.TTLUpdate{ReadState: read})
	if err != nil || res.Version.ExpiresAt != want {
		t.Errorf("expires at %v, want %v: %v", res.Version.ExpiresAt, want, err)
	}
}
