package rollback

import (
	"encoding/hex"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

func TestPeerPositionsAcrossRestarts(t *testing.T) {
	r := newPeerClockBounds()
	a := ring.NodeID{1}
	for i, step := range []struct {
		process, bound, want uint64
	}{
		{process: 7, bound: 100, want: 0},
		{process: 7, bound: 90, want: 0}, // a late message
		{process: 8, bound: 10, want: 100},
		{process: 8, bound: 300, want: 100},
		{process: 7, bound: 500, want: 100}, // from a superseded process
		{process: 9, bound: 20, want: 300},
	} {
		if got := r.record(a, step.process, step.bound, allMembers).maxBeforeRestart; got != step.want {
			t.Errorf("step %d: %v, want %v", i, got, step.want)
		}
	}
}

func allMembers(ring.NodeID) bool { return true }

// The encoding must match docs/internals/formats.md exactly, because earlier releases read it.
func TestPeerPositionsEncoding(t *testing.T) {
	for _, c := range []struct {
		memory *peerPositions
		want   string
	}{
		{newPeerClockBounds(), ""},
		{newLogPositions().peerPositions, "0000000000000008"},
	} {
		r := c.memory
		r.byNode[ring.NodeID{2}] = peerPosition{processID: 1, supersededProcesses: [4]uint64{2, 3, 4, 5},
			maxSinceRestart: 6, maxBeforeRestart: 7, unconfirmedStartPosition: 8}
		b, _ := r.encode()
		want := "0102000000000000000000000000000000" +
			"0000000000000001" + "0000000000000002000000000000000300000000000000040000000000000005" + "0000000000000006" + "0000000000000007" + c.want
		if got := hex.EncodeToString(b); got != want {
			t.Errorf("%s is %s, want %s", r.metaKey, got, want)
		}
	}
}

func TestPeerPositionsRoundTrip(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	r := newPeerClockBounds()
	for range 1000 {
		r.record(ring.NodeID{byte(1 + rng.IntN(9))}, 1+rng.Uint64N(9), rng.Uint64N(1000), allMembers)
		b, _ := r.encode()
		if again, err := r.decode(b); err != nil || !maps.Equal(again, r.byNode) {
			t.Fatalf("%v became %v, %v", r.byNode, again, err)
		}
	}
	good, _ := r.encode()
	for _, bad := range [][]byte{nil, {}, {2}, good[:len(good)-1], slices.Concat(good, good[1:])} {
		if got, err := r.decode(bad); err == nil {
			t.Errorf("%d bytes: %v", len(bad), got)
		}
	}
}

// A save is scheduled only when a position changes or the previous save failed.
func TestPeerPositionsAreSaved(t *testing.T) {
	fs := vfs.NewMem()
	store, err := storage.Open(storage.Options{Dir: "/node", FS: fs, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	d := &Detector{opts: Options{Store: store, Logger: slog.New(slog.DiscardHandler)},
		peerClockBounds: newPeerClockBounds(), peerLogPositions: newLogPositions()}
	clocks := d.peerClockBounds
	saveScheduled := func() bool { return len(clocks.changedCh) > 0 }
	if saveScheduled() {
		t.Error("a save is scheduled before any position was recorded")
	}
	clocks.record(ring.NodeID{1}, 7, 100, allMembers)
	if !saveScheduled() {
		t.Error("a new position did not schedule a save")
	}
	<-clocks.changedCh
	d.newSaveFunc(clocks)(true)
	if clocks.record(ring.NodeID{1}, 7, 90, allMembers); saveScheduled() {
		t.Error("an unchanged position scheduled a save")
	}
	reloaded := &Detector{opts: d.opts, peerClockBounds: newPeerClockBounds(), peerLogPositions: newLogPositions()}
	if err := reloaded.loadPeerPositions(); err != nil || reloaded.PeerClockBound(ring.NodeID{1}, 7) != 100 ||
		reloaded.PeerClockBound(ring.NodeID{1}, 8) != 0 {
		t.Errorf("%v was loaded, %v", reloaded.peerClockBounds.byNode, err)
	}
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}
	if d.newSaveFunc(clocks)(true); !saveScheduled() {
		t.Error("a failed save is not retried")
	}
}
