package rollback

import (
	"bytes"
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

func logPositionsFor(members ...ring.NodeID) *logPositions {
	l := newLogPositions()
	l.markAllUnconfirmed(0, members)
	return l
}

func encodePositions(l *logPositions) []byte {
	b, _ := l.encode()
	return b
}

// The test simulates a node that acknowledges writes, crashes and suffers disk rollbacks at random,
// and a peer that misses some reports. At each handshake the node must detect a rollback if and
// only if its disk reverted to before a position that the peer recorded, and it has not detected
// that rollback already.
func TestLogPositionsDetectRollback(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	self, peer := ring.NodeID{1}, ring.NodeID{2}
	type disk struct {
		log   uint64
		known []byte // the encoded logPositions
		lacks bool   // the disk has an undetected rollback past a recorded position
	}
	rollbacks, cleanStarts := 0, 0
	for range 200 {
		peerView := logPositionsFor(self) // the peer's view
		current := disk{log: 10, known: encodePositions(logPositionsFor(peer))}
		snapshot := current
		highest := uint64(0) // highest position recorded by the peer
		for process := uint64(1); process < 20; process++ {
			decoded, err := newLogPositions().decode(current.known)
			if err != nil {
				t.Fatal(err)
			}
			own := logPositionsFor()
			own.byNode = decoded
			startPosition := current.log
			own.markAllUnconfirmed(startPosition, []ring.NodeID{peer})
			connected := rng.IntN(3) > 0
			if connected {
				peerView.record(self, process, 0, allMembers)
				lost := own.confirmOrDetectRollback(peer, peerView.lastKnownPeerWALPosition(self), process, startPosition)
				if lost > 0 != current.lacks {
					t.Fatalf("process %d opens its log at %d, and the peer has recorded %d: found %d, want %v",
						process, startPosition, highest, lost, current.lacks)
				}
				if lost > 0 {
					rollbacks++
					current.log = max(current.log, lost)
					own.confirmAll()
				} else {
					cleanStarts++
				}
				current.lacks = false
			}
			for range rng.IntN(5) {
				current.log += 1 + rng.Uint64N(9)
				if connected && rng.IntN(2) == 0 {
					peerView.record(self, process, current.log, allMembers)
					highest = max(highest, current.log)
				}
				if rng.IntN(5) == 0 {
					snapshot = disk{current.log, encodePositions(own), current.lacks}
				}
			}
			current.known = encodePositions(own)
			if rng.IntN(4) == 0 {
				current = snapshot
				current.lacks = snapshot.lacks || snapshot.log < highest
			}
		}
	}
	if rollbacks < 100 || cleanStarts < 1000 {
		t.Errorf("too little coverage: %d rollbacks and %d clean starts", rollbacks, cleanStarts)
	}
}

func TestLogPositionsEncoding(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	noMembers := func(ring.NodeID) bool { return false }
	l := logPositionsFor(ring.NodeID{1}, ring.NodeID{2}, ring.NodeID{3})
	for range 1000 {
		id := ring.NodeID{byte(1 + rng.IntN(9))}
		l.record(id, rng.Uint64N(9), rng.Uint64N(1000), noMembers)
		l.confirmOrDetectRollback(id, &peerpb.RememberedLog{Earlier: rng.Uint64N(10)}, 1, rng.Uint64N(10))
		if again, err := newLogPositions().decode(encodePositions(l)); err != nil || !maps.Equal(again, l.byNode) {
			t.Fatalf("%v became %v, %v", l.byNode, again, err)
		}
	}
	if len(l.byNode) != 3 {
		t.Errorf("non-members were recorded: %v", l.byNode)
	}
	good := encodePositions(l)
	for _, bad := range [][]byte{nil, {}, {2}, good[:len(good)-1], slices.Concat(good, good[1:])} {
		if got, err := newLogPositions().decode(bad); err == nil {
			t.Errorf("%d bytes: %v", len(bad), got)
		}
	}
	l.markAllUnconfirmed(7, []ring.NodeID{{2}})
	if got, err := newLogPositions().decode(encodePositions(l)); err != nil || len(got) != 1 ||
		got[ring.NodeID{2}].processID != l.byNode[ring.NodeID{2}].processID || bytes.Equal(good, encodePositions(l)) {
		t.Error(got, err)
	}
}

// A peer reports a position every millisecond, and the power fails at some time. Whether or not other
// writes sync the log, only the latest positions may be lost.
func TestLogPositionsSurvivePowerLoss(t *testing.T) {
	const idleDelay = logSaveInterval + logSyncDelay
	for _, c := range []struct {
		name string
		// Another write syncs every 5 ms until writesEnd. The times are in milliseconds.
		writesEnd, reportsEnd, powerLoss int
		maxDelay                         time.Duration
	}{
		{"steady writes", 200, 200, 133, logSaveInterval + 5*time.Millisecond},
		{"no writes", 0, 200, 133, idleDelay},
		{"one report", 0, 1, 62, idleDelay},
		{"a write covers only the first save", 5, 20, 81, idleDelay},
		{"the writes end before the reports", 100, 105, 166, idleDelay},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				peer, fs := ring.NodeID{1}, vfs.NewCrashableMem()
				d := openTestDetector(t, fs)
				ctx, cancel := context.WithCancel(t.Context())
				var saver sync.WaitGroup
				saver.Go(func() { d.RunLogPositionSaver(ctx) })
				defer saver.Wait()
				defer cancel()
				for ms := 1; ms <= c.powerLoss; ms++ {
					time.Sleep(time.Millisecond)
					if ms <= c.reportsEnd {
						d.peerLogPositions.record(peer, 7, uint64(ms), allMembers)
					}
					if ms <= c.writesEnd && ms%5 == 0 {
						if err := d.opts.Store.SetMeta("other", []byte("x")); err != nil {
							t.Fatal(err)
						}
					}
					synctest.Wait()
				}
				got := openTestDetector(t, fs.CrashClone(vfs.CrashCloneCfg{})).PeerLogPosition(peer).GetAcknowledged()
				if want := min(c.reportsEnd, c.powerLoss-int(c.maxDelay.Milliseconds())); got < uint64(want) {
					t.Errorf("position %d survived, want at least %d", got, want)
				}
			})
		})
	}
}

// openTestDetector returns a Detector that can only load and save positions.
func openTestDetector(t *testing.T, fs vfs.FS) *Detector {
	store, err := storage.Open(storage.Options{Dir: "/node", FS: fs, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	d := &Detector{
		opts:            Options{Store: store, Logger: slog.New(slog.DiscardHandler)},
		peerClockBounds: newPeerClockBounds(), peerLogPositions: newLogPositions(),
	}
	if err := d.loadPeerPositions(); err != nil {
		t.Fatal(err)
	}
	return d
}
