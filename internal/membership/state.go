// Package membership implements peer discovery and failure detection.
//
// Membership wraps memberlist (SWIM gossip). It spreads this node's metadata, maintains a table of
// known nodes, rejects foreign clusters and keeps trying to reach missing peers. It never changes
// data ownership.
//
// Detector combines gossip with request outcomes. Gossip takes seconds and can miss the failure of
// a single link, because a third node may still reach the peer. Requests detect failures quickly,
// but only on the nodes that they contact. Failed requests therefore make a node Suspect without
// waiting for gossip, while only gossip can mark a node Dead or bring it back from Dead.
package membership

import (
	"fmt"

	"github.com/starling-db/starling/ring"
)

// State is the local view of another node's liveness.
type State uint8

const (
	// Dead means that gossip has declared the node dead or has never seen it.
	Dead State = iota
	// Alive means that the node can be sent requests.
	Alive
	// Suspect means that gossip considers the node alive but requests to it fail. Callers should
	// avoid it; the Detector probes it periodically.
	Suspect
	// Left means that the node announced a graceful departure.
	Left
)

func (s State) String() string {
	switch s {
	case Dead:
		return "dead"
	case Alive:
		return "alive"
	case Suspect:
		return "suspect"
	case Left:
		return "left"
	}
	return fmt.Sprintf("state(%d)", uint8(s))
}

// StateChange describes a node's state transition.
type StateChange struct {
	Node     ring.NodeID
	From, To State
	// Reason is a short description of the cause, for logging.
	Reason string
}

// BecameAlive reports whether the node became Alive.
func (c StateChange) BecameAlive() bool { return c.To == Alive && c.From != Alive }

// Outcome is how a request to a node ended.
type Outcome uint8

const (
	// OK means that the node replied, even if with an error.
	OK Outcome = iota
	// Unreachable means that the connection was refused or broke.
	Unreachable
	// Timeout means that the node did not reply within the deadline or the caller's latency budget.
	Timeout
	// Ignored means that the outcome does not reflect the node's health, as when the caller
	// canceled.
	Ignored
)
