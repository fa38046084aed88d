package cluster

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/clockguard"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// ServingStatusOptions holds the dependencies of a ServingStatus.
type ServingStatusOptions struct {
	Store      *storage.Store
	Metadata   *metadata.Manager
	ClockGuard *clockguard.Guard
	Skew       *clockguard.SkewTracker
	// Stopping is canceled when shutdown begins.
	Stopping context.Context
	AutoJoin bool // gossiped, to ask the cluster to add this node automatically
	// APIEndpoint, if set, returns how clients reach this node's HTTP API. It is gossiped.
	APIEndpoint func() (addr, tlsName string)
}

// ServingStatus tracks whether the local node serves requests. A node first serves peers and then
// clients. It stops serving both while its clock is wrong or its disk is stalled, after a storage
// failure and during shutdown.
type ServingStatus struct {
	store      *storage.Store
	meta       *metadata.Manager
	clockGuard *clockguard.Guard
	skew       *clockguard.SkewTracker
	stopping   context.Context
	autoJoin   bool

	apiEndpoint func() (addr, tlsName string)

	// notServingReason is the reason why the node serves no data requests, or nil if it serves
	// them. Writers hold reasonMu.
	notServingReason atomic.Pointer[string]
	reasonMu         sync.Mutex
	reasonIsFinal    bool // set during shutdown; the reason no longer changes
	// acceptingClients is set once the node serves clients as well as peers.
	acceptingClients atomic.Bool
	ready            chan struct{} // closed when acceptingClients is set
	// gossipedReady is the readiness that the node last published through gossip.
	gossipedReady atomic.Bool
	// withdrawn is the latest decision of WithdrawIfStalled.
	withdrawn atomic.Bool
}

// NewServingStatus returns the status of a node that is starting.
func NewServingStatus(o ServingStatusOptions) *ServingStatus {
	s := &ServingStatus{
		store: o.Store, meta: o.Metadata, clockGuard: o.ClockGuard, skew: o.Skew, stopping: o.Stopping,
		autoJoin: o.AutoJoin, apiEndpoint: o.APIEndpoint, ready: make(chan struct{}),
	}
	s.SetNotServing("starting")
	return s
}

// Ready returns a channel that is closed when the node first accepts client requests.
func (s *ServingStatus) Ready() <-chan struct{} { return s.ready }

// NotReadyReason returns why the node does not accept client requests, or "" if it does.
func (s *ServingStatus) NotReadyReason() string {
	reason := s.NotServingPeersReason()
	if reason == "" && !s.acceptingClients.Load() {
		return "waiting for the other members to become ready"
	}
	return reason
}

// IsSpare reports whether the node serves no requests only because it is a spare.
func (s *ServingStatus) IsSpare() bool {
	return s.meta.SpareFor() != nil && s.store.Err() == nil && !s.Stopping()
}

// NotServingPeersReason returns why the node does not serve data requests from peers, or "" if it
// does.
func (s *ServingStatus) NotServingPeersReason() string {
	if err := s.store.Err(); err != nil {
		return err.Error()
	}
	if phase := s.notServingReason.Load(); phase != nil {
		if reason := s.meta.BootstrapStatus(); reason != "" {
			return reason
		}
		return *phase
	}
	if s.withdrawn.Load() {
		return diskStalledReason
	}
	return s.skew.ClockProblem()
}

// SetNotServing stops serving data requests and records the reason, such as "starting". Once a
// reason has been set during shutdown, later calls have no effect.
func (s *ServingStatus) SetNotServing(reason string) {
	s.reasonMu.Lock()
	defer s.reasonMu.Unlock()
	if s.reasonIsFinal {
		return
	}
	s.reasonIsFinal = s.stopping.Err() != nil
	s.notServingReason.Store(&reason)
}

// StartServingPeers starts serving data requests from peers. It returns false during shutdown.
func (s *ServingStatus) StartServingPeers() bool {
	s.reasonMu.Lock()
	defer s.reasonMu.Unlock()
	if s.stopping.Err() != nil {
		return false
	}
	s.notServingReason.Store(nil)
	return true
}

// StartServingClients marks the node ready for clients. It returns false during shutdown. It calls
// announce while holding reasonMu, so the node never announces readiness after SetNotServing has
// recorded the shutdown.
func (s *ServingStatus) StartServingClients(announce func()) bool {
	s.reasonMu.Lock()
	defer s.reasonMu.Unlock()
	if s.stopping.Err() != nil {
		return false
	}
	s.acceptingClients.Store(true)
	announce()
	close(s.ready)
	return true
}

// Stopping reports whether shutdown has begun.
func (s *ServingStatus) Stopping() bool { return s.stopping.Err() != nil }

// HasStartedServing reports whether the node may have written items, which is the case once it
// serves peers or has begun to shut down.
func (s *ServingStatus) HasStartedServing() bool {
	return s.notServingReason.Load() == nil || s.stopping.Err() != nil
}

// CheckClock returns an error if the wall clock cannot be trusted. That includes startup, before
// the clock has been compared with those of peers.
func (s *ServingStatus) CheckClock(ctx context.Context) error {
	if reason := s.NotServingPeersReason(); reason != "" {
		return errors.New("the node is not ready: " + reason)
	}
	return s.clockGuard.CheckWallClock(ctx)
}

// ClockConfirmed reports whether background jobs may derive timestamps, or anything else that outlasts
// a correction of the clock, from the wall time. A node that starts alone serves requests with a clock
// that no peer has confirmed, but only a request may commit it to that clock. It does not block.
//
// One timestamp from a fast clock keeps the node out of service for the size of the error, so work that no
// client has requested waits for this. That includes watermark rounds, the end of a rebuild, backups and
// restores, transaction recovery, DynamoDB streams and expiration, the purge of dropped buckets and
// revocations, the lag bound, and the ring history. The clock is confirmed once, since the start or the
// last jump, another member has agreed with it or a request has raised the clock bound. The only member of
// a cluster has no peer to ask, so its jobs do not wait.
func (s *ServingStatus) ClockConfirmed() bool {
	if s.notServingReason.Load() != nil || s.skew.Suspect() || s.skew.ClockProblem() != "" {
		return false
	}
	return s.skew.Corroborated() || s.clockGuard.BoundFollowsWallClock()
}

// ClockCorroborated is like ClockConfirmed, but a request cannot stand in for the agreement of a peer.
func (s *ServingStatus) ClockCorroborated() bool { return s.ClockConfirmed() && s.skew.Corroborated() }

// PeerClockProblem returns why this node discards the replies of a peer, or "" if it does not.
func (s *ServingStatus) PeerClockProblem(id ring.NodeID) string { return s.skew.PeerProblem(id) }

// GossipMeta returns the metadata that this node publishes through gossip.
func (s *ServingStatus) GossipMeta() *peerpb.GossipMeta {
	snap := s.meta.Snapshot()
	ready := s.NotServingPeersReason() == ""
	s.gossipedReady.Store(ready)
	meta := &peerpb.GossipMeta{
		Attributes: s.meta.Self().Proto(), Document: s.meta.Fingerprint(), Ready: ready, AutoJoin: s.autoJoin,
		StorageFailed: !ready && s.store.Err() != nil,
	}
	if s.apiEndpoint != nil {
		meta.ApiAddr, meta.ApiTlsName = s.apiEndpoint()
	}
	if snap.Bootstrapped() {
		meta.ClusterId, meta.Epoch = snap.ClusterID[:], snap.Epoch.Number
	}
	return meta
}

// ReadinessGossipStale reports whether the node's readiness has changed since the last GossipMeta.
func (s *ServingStatus) ReadinessGossipStale() bool {
	return (s.NotServingPeersReason() == "") != s.gossipedReady.Load()
}
