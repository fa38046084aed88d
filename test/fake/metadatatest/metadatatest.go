// Package metadatatest provides dependencies for tests that need a metadata.Manager.
package metadatatest

import (
	"context"
	"errors"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// Clock is a metadata.Clock that always returns the smallest permitted timestamp.
type Clock struct{}

func (Clock) NowAfter(after causal.HLC) (causal.HLC, error) { return after + 1, nil }

// OfflinePeers is a metadata.Peers whose members all seem alive but whose requests all fail.
type OfflinePeers struct{}

var errOffline = errors.New("this test has no network")

func (OfflinePeers) Alive(ring.NodeID) bool { return true }

func (OfflinePeers) Candidates() []metadata.Candidate { return nil }

func (OfflinePeers) PushState(context.Context, ring.NodeID, *peerpb.PushState) (*peerpb.PushStateReply, error) {
	return nil, errOffline
}

func (OfflinePeers) Propose(context.Context, ring.NodeID, *peerpb.Propose) (*peerpb.ProposeReply, error) {
	return nil, errOffline
}
