package consensus

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// Liveness reports whether a member seems reachable.
type Liveness interface {
	Alive(ring.NodeID) bool
}

// Abstainer reports whether this node must abstain from Paxos votes. A node abstains if it may have
// forgotten its promises, as after a disk rollback. RollbackGuard implements it.
type Abstainer interface {
	ShouldAbstain() bool
}

// Peers sends a request on the peer stream for large messages, which consensus uses because an
// epoch can be megabytes in size. CallBulk returns promptly once ctx is done.
type Peers interface {
	CallBulk(ctx context.Context, to ring.NodeID, req *peerpb.PeerRequest) (*peerpb.PeerReply, error)
}

// Options configures an EpochPaxos. All fields except Logger are required.
type Options struct {
	ID ring.NodeID // this node's ID
	// Store persists this node's Paxos promises and accepted value.
	Store metadata.Store
	// Metadata holds the cluster metadata, whose current epoch determines which epoch Paxos decides
	// next.
	Metadata *metadata.Manager
	Liveness Liveness
	// Abstainer stops this node from voting while it may have lost its Paxos promises.
	Abstainer Abstainer
	Peers     Peers
	// Rand randomizes the backoff and the forwarding order. It must not be shared.
	Rand *rand.Rand
	// Logger receives log messages. The default discards them.
	Logger *slog.Logger
}

// EnsureDefaults sets unset fields to their defaults.
func (o *Options) EnsureDefaults() {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

// Validate returns an error for the first invalid field.
func (o *Options) Validate() error {
	switch {
	case o.ID.IsZero():
		return errors.New("decide: no node id")
	case o.Store == nil || o.Metadata == nil || o.Liveness == nil || o.Abstainer == nil || o.Peers == nil ||
		o.Rand == nil:
		return errors.New("decide: a required dependency is missing")
	}
	return nil
}
