// Package propagation makes the cluster metadata converge across nodes.
//
// Gossip cheaply distributes a fingerprint of each node's metadata. A [Fetcher] decides when to
// fetch the metadata and from which peer, so that an update quickly reaches a thousand nodes
// without all of them contacting one node at once. This is pull-based rumor mongering, from Demers
// et al., "Epidemic algorithms for replicated database maintenance" (PODC 1987).
package propagation

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/ring"
)

// Peer is the gossiped state of another live node.
type Peer struct {
	ID ring.NodeID
	// Fingerprint is a hash of the peer's cluster metadata, and Epoch is its ring epoch number.
	// Both may be slightly stale.
	Fingerprint, Epoch uint64
}

// Source gives a Fetcher access to this node's copy of the metadata and to the peers that hold
// other copies.
type Source interface {
	// Fingerprint returns the fingerprint of this node's copy.
	Fingerprint() uint64
	// Peers lists the other live nodes.
	Peers() []Peer
	// Fetch merges a peer's copy into the local one. It must return promptly once ctx is done.
	Fetch(ctx context.Context, id ring.NodeID) error
}

// Options configures a Fetcher. All fields are required.
type Options struct {
	Source Source
	// Rand randomizes peer selection and delays. Only Run uses it.
	Rand   *rand.Rand
	Logger *slog.Logger
}

const (
	// pollInterval is how often Run checks the peers' fingerprints if nothing wakes it earlier.
	// Failed fetches are retried at the same interval.
	pollInterval = 5 * time.Second
	// Each fetch is delayed by a random time of up to min(jitterPerPeer * number of peers,
	// maxJitter). Because of the delay, most nodes fetch an update from each other rather than from
	// the node that made it.
	jitterPerPeer, maxJitter = 5 * time.Millisecond, 5 * time.Second
)

// Fetcher fetches cluster metadata from peers whose fingerprints show that they may have updates.
type Fetcher struct {
	opts     Options
	selector peerSelector  // accessed only by Run
	wake     chan struct{} // Wake wakes Run through this channel; capacity 1
}

// New returns a Fetcher, which is idle until Run is called.
func New(o Options) *Fetcher { return &Fetcher{opts: o, wake: make(chan struct{}, 1)} }

// Wake wakes Run, so that it checks the peers now rather than at the next poll. Call it
// when this node's or a peer's metadata fingerprint has changed. It never blocks.
func (s *Fetcher) Wake() { workers.Notify(s.wake) }

// Run fetches metadata until ctx is done.
func (s *Fetcher) Run(ctx context.Context) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		s.fetch(ctx)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			s.selector.clearFailures()
		case <-s.wake:
		}
	}
}

// fetch fetches metadata from one peer at a time until no peer has anything new. It skips peers
// whose last fetch failed recently.
func (s *Fetcher) fetch(ctx context.Context) {
	for {
		peers := s.opts.Source.Peers()
		if _, ok := s.selector.choose(s.opts.Source.Fingerprint(), peers, s.opts.Rand.IntN); !ok {
			return
		}
		maxDelay := min(time.Duration(len(peers))*jitterPerPeer, maxJitter)
		if !workers.Sleep(ctx, time.Duration(s.opts.Rand.Int64N(int64(maxDelay)+1))) {
			return
		}
		// Choose again: during the delay, the update may have arrived or reached more peers.
		peer, ok := s.selector.choose(s.opts.Source.Fingerprint(), s.opts.Source.Peers(), s.opts.Rand.IntN)
		if !ok {
			return
		}
		if err := s.opts.Source.Fetch(ctx, peer.ID); err != nil {
			s.opts.Logger.Debug("failed to fetch cluster metadata from a peer", "peer", peer.ID, "error", err)
			s.selector.markFailed(peer)
			continue
		}
		s.selector.markMerged(peer.Fingerprint)
	}
}
