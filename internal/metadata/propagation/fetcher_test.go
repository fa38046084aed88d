package propagation

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/starling-db/starling/ring"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func peerOf(id byte, fingerprint, epoch uint64) Peer {
	return Peer{ID: ring.NodeID{id}, Fingerprint: fingerprint, Epoch: epoch}
}

func TestPeerSelectorChoose(t *testing.T) {
	a, b, c := peerOf(1, 11, 5), peerOf(2, 12, 5), peerOf(3, 13, 6)
	for name, test := range map[string]struct {
		prepare func(*peerSelector)
		peers   []Peer
		pick    int
		want    Peer
	}{
		"no peers":                     {},
		"same fingerprint":             {peers: []Peer{peerOf(1, 10, 5)}},
		"one that differs":             {peers: []Peer{a}, want: a},
		"the first of two":             {peers: []Peer{a, b}, want: a},
		"the second of two":            {peers: []Peer{a, b}, pick: 1, want: b},
		"the highest epoch":            {peers: []Peer{a, c, b}, want: c},
		"already merged":               {prepare: func(k *peerSelector) { k.markMerged(11) }, peers: []Peer{a, b}, want: b},
		"former local fingerprint":     {prepare: func(k *peerSelector) { k.choose(11, nil, nil) }, peers: []Peer{a, b}, want: b},
		"failed peer":                  {prepare: func(k *peerSelector) { k.markFailed(a) }, peers: []Peer{a, b}, want: b},
		"failed fingerprint elsewhere": {prepare: func(k *peerSelector) { k.markFailed(a) }, peers: []Peer{a, peerOf(9, 11, 5)}, want: peerOf(9, 11, 5)},
		"failures cleared":             {prepare: func(k *peerSelector) { k.markFailed(c); k.clearFailures() }, peers: []Peer{a, c}, want: c},
		"failed peer, new fingerprint": {prepare: func(k *peerSelector) { k.markFailed(a) }, peers: []Peer{peerOf(1, 14, 5)}, want: peerOf(1, 14, 5)},
	} {
		var k peerSelector
		if test.prepare != nil {
			test.prepare(&k)
		}
		got, ok := k.choose(10, test.peers, func(int) int { return test.pick })
		if got != test.want || ok != (test.want != Peer{}) {
			t.Errorf("%s: %v, %v, want %v", name, got, ok, test.want)
		}
	}
}

func TestSelectorIsBounded(t *testing.T) {
	var k peerSelector
	for i := range uint64(3 * maxFingerprints) {
		k.markMerged(i)
		if k.markMerged(i); !k.mergedFingerprints[i] || len(k.mergedFingerprints) > maxFingerprints {
			t.Fatalf("after %d: %d are remembered", i, len(k.mergedFingerprints))
		}
	}
}

// fakeSource is a fake Source for one Fetcher.
type fakeSource struct {
	mu               sync.Mutex // held by the test except while it sleeps
	localFingerprint uint64
	peers            []Peer
	fetched          []ring.NodeID
	failingPeers     map[ring.NodeID]bool
	unblockFetch     chan struct{} // if not nil, Fetch blocks until it is closed
}

var errUnreachable = errors.New("away")

func (w *fakeSource) Fingerprint() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.localFingerprint
}

func (w *fakeSource) Peers() []Peer {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.peers)
}

func (w *fakeSource) Fetch(_ context.Context, id ring.NodeID) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fetched = append(w.fetched, id)
	if w.unblockFetch != nil {
		w.mu.Unlock()
		<-w.unblockFetch
		w.mu.Lock()
	}
	if w.failingPeers[id] {
		return errUnreachable
	}
	w.localFingerprint += 1000
	return nil
}

func (w *fakeSource) startFetcher(t *testing.T) *Fetcher {
	t.Helper()
	s := New(Options{
		Source: w,
		Rand:   rand.New(rand.NewPCG(1, 2)), Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	w.mu.Lock()
	running.Go(func() { s.Run(ctx) })
	t.Cleanup(func() {
		w.mu.Unlock()
		cancel()
		running.Wait()
	})
	return s
}

func (w *fakeSource) fetchesDuring(d time.Duration) []ring.NodeID {
	w.mu.Unlock()
	time.Sleep(d)
	w.mu.Lock()
	got := w.fetched
	w.fetched = nil
	return got
}

// Each fingerprint is fetched once, however many peers have it, and soon after gossip reports it.
func TestFetchesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &fakeSource{localFingerprint: 1, peers: []Peer{peerOf(1, 5, 0), peerOf(2, 5, 0), peerOf(3, 6, 0)}}
		s := w.startFetcher(t)
		if got := w.fetchesDuring(time.Second); len(got) != 2 || !slices.Contains(got, ring.NodeID{3}) {
			t.Errorf("fetched from %v", got)
		}
		w.peers[1].Fingerprint = 7
		s.Wake()
		if got := w.fetchesDuring(100 * time.Millisecond); !slices.Equal(got, []ring.NodeID{{2}}) {
			t.Errorf("fetched from %v after Wake", got)
		}
		w.peers[0].Fingerprint = 8
		if got := w.fetchesDuring(6 * time.Second); !slices.Equal(got, []ring.NodeID{{1}}) {
			t.Errorf("fetched from %v without Wake", got)
		}
		if got := w.fetchesDuring(time.Hour); len(got) != 0 {
			t.Errorf("fetched from %v although nothing changed", got)
		}
	})
}

// After a failed fetch, the Fetcher backs off from that peer, but fetches from other peers without
// waiting.
func TestFetchesFromAnotherPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &fakeSource{
			localFingerprint: 1, peers: []Peer{peerOf(1, 5, 9), peerOf(2, 6, 0)},
			failingPeers: map[ring.NodeID]bool{{1}: true},
		}
		w.startFetcher(t)
		if got := w.fetchesDuring(4 * time.Second); !slices.Equal(got, []ring.NodeID{{1}, {2}}) {
			t.Errorf("fetched from %v", got)
		}
		if got := w.fetchesDuring(10 * time.Second); len(got) != 2 || got[0] != (ring.NodeID{1}) {
			t.Errorf("fetched from %v again", got)
		}
		clear(w.failingPeers)
		if got := w.fetchesDuring(time.Minute); !slices.Equal(got, []ring.NodeID{{1}}) {
			t.Errorf("fetched from %v when it was back", got)
		}
	})
}

// Wake does not block while a fetch is stuck on a hanging disk, and the update is fetched
// afterward.
func TestWakeDoesNotBlockOnStuckFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := make(chan struct{})
		w := &fakeSource{localFingerprint: 1, peers: []Peer{peerOf(1, 5, 0), peerOf(2, 6, 0)}, unblockFetch: disk}
		s := w.startFetcher(t)
		w.mu.Unlock()
		time.Sleep(time.Minute)
		w.mu.Lock()
		began := time.Now()
		for range 1000 {
			s.Wake()
		}
		if time.Since(began) != 0 || len(w.fetched) != 1 {
			t.Errorf("Wake blocked for %v; fetched from %v", time.Since(began), w.fetched)
		}
		close(disk)
		if got := w.fetchesDuring(time.Second); len(got) != 2 {
			t.Errorf("fetched from %v", got)
		}
	})
}
