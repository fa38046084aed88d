package auth

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"

	"github.com/starling-db/starling/internal/metadata/propagation"
	"github.com/starling-db/starling/ring"
)

// Peers gives a Syncer access to the other nodes.
type Peers interface {
	// Alive reports whether another node is reachable.
	Alive(ring.NodeID) bool
	// FetchAccessList fetches another node's encoded access list (see [Document]).
	FetchAccessList(ctx context.Context, from ring.NodeID) ([]byte, error)
}

// SyncerOptions configure a Syncer. All fields are required.
type SyncerOptions struct {
	Manager *Manager
	Peers   Peers
	Rand    *rand.Rand
	Log     *slog.Logger
}

// Syncer replicates the access list (see [Document]). Each node advertises a fingerprint (hash) of
// its list. The Syncer fetches and merges the lists whose fingerprints differ from the local one.
type Syncer struct {
	opts    SyncerOptions
	fetcher *propagation.Fetcher
	mu      sync.Mutex
	// fingerprints holds the fingerprint that each live node last advertised.
	fingerprints map[ring.NodeID]uint64
	// servesAccessList records whether each node offers its access list to peers, which it signals
	// with a nonzero fingerprint. Unlike fingerprints, this map keeps the nodes that are down.
	servesAccessList map[ring.NodeID]bool
}

// NewSyncer returns a Syncer, which is idle until Run is called.
func NewSyncer(o SyncerOptions) *Syncer {
	s := &Syncer{opts: o, fingerprints: make(map[ring.NodeID]uint64), servesAccessList: make(map[ring.NodeID]bool)}
	s.fetcher = propagation.New(propagation.Options{Source: s, Rand: o.Rand, Logger: o.Log})
	return s
}

// Run fetches and merges other nodes' access lists until ctx is done.
func (s *Syncer) Run(ctx context.Context) { s.fetcher.Run(ctx) }

// ObserveFingerprint records the access list hash that another node advertised. A fingerprint of 0
// means that the node does not offer its access list to peers.
func (s *Syncer) ObserveFingerprint(id ring.NodeID, fingerprint uint64) {
	s.mu.Lock()
	old := s.fingerprints[id]
	s.fingerprints[id], s.servesAccessList[id] = fingerprint, fingerprint != 0
	s.mu.Unlock()
	if old != fingerprint && fingerprint != s.Fingerprint() {
		s.fetcher.Wake()
	}
}

// ServesAccessList reports whether a node offers its access list to peers, according to the last
// ObserveFingerprint call for that node. known is false if there has been no such call.
func (s *Syncer) ServesAccessList(id ring.NodeID) (shares, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	shares, known = s.servesAccessList[id]
	return shares, known
}

// Fingerprint returns the hash of the local access list.
func (s *Syncer) Fingerprint() uint64 { return s.opts.Manager.Fingerprint() }

// PeerFingerprint returns the hash that a live node last advertised, or 0.
func (s *Syncer) PeerFingerprint(id ring.NodeID) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fingerprints[id]
}

// Peers returns the live nodes from which an access list can be fetched.
func (s *Syncer) Peers() (peers []propagation.Peer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, fingerprint := range s.fingerprints {
		if !s.opts.Peers.Alive(id) {
			delete(s.fingerprints, id) // the node advertises it again when it returns
		} else if fingerprint != 0 {
			peers = append(peers, propagation.Peer{ID: id, Fingerprint: fingerprint})
		}
	}
	return peers
}

// Fetch fetches another node's access list and merges it into the local one.
func (s *Syncer) Fetch(ctx context.Context, from ring.NodeID) error {
	raw, err := s.opts.Peers.FetchAccessList(ctx, from)
	if err != nil {
		return err
	}
	return s.opts.Manager.Merge(raw)
}
