package consensus

import (
	"encoding/binary"
	"fmt"
	"math"
	"sync"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// RollbackDetector reports whether a peer has revealed that this node's disk was rolled back.
type RollbackDetector interface {
	Detected() bool
}

// Gossip provides the current epoch and the epochs that peers publish.
type Gossip interface {
	Epoch() *ring.Epoch
	Node(ring.NodeID) (membership.Node, bool)
}

// RollbackGuardOptions holds the dependencies of a RollbackGuard.
type RollbackGuardOptions struct {
	Self     ring.NodeID
	Store    metadata.Store
	Gossip   Gossip
	Rollback RollbackDetector
	// Ready is closed once the node has checked for a disk rollback and serves clients.
	Ready <-chan struct{}
}

// RollbackGuard is an Abstainer that keeps this node from acting as a Paxos acceptor after its disk
// was rolled back to an earlier state, which may have erased its promises.
type RollbackGuard struct {
	opts       RollbackGuardOptions
	abstention abstention // records until which epoch this node must not vote
}

// OpenRollbackGuard returns a RollbackGuard. If the store shows that the node had stopped voting
// before it restarted, the node continues to abstain.
func OpenRollbackGuard(o RollbackGuardOptions) (*RollbackGuard, error) {
	g := &RollbackGuard{opts: o}
	return g, g.abstention.load(o.Store)
}

// OnRollback durably records that this node must stop acting as a Paxos acceptor because its disk
// was rolled back.
func (g *RollbackGuard) OnRollback() error { return g.abstention.begin(g.opts.Store) }

// ShouldAbstain reports whether the node must refuse to act as a Paxos acceptor. It always abstains
// until it is ready, because it has not yet checked for a disk rollback.
func (g *RollbackGuard) ShouldAbstain() bool {
	select {
	case <-g.opts.Ready:
	default:
		return true
	}
	if g.opts.Rollback.Detected() && !g.abstention.hasEverBegun() {
		return true // a rollback was just detected and is still being recorded
	}
	e := g.opts.Gossip.Epoch()
	return e != nil && g.abstention.activeAt(g.opts.Store, e.Number,
		func() (uint64, bool) { return g.highestGossipedEpoch(e) })
}

// highestGossipedEpoch returns the highest epoch number that any other live acceptor of e announces
// in gossip. majority reports whether those acceptors form a majority of all acceptors.
func (g *RollbackGuard) highestGossipedEpoch(e *ring.Epoch) (highest uint64, majority bool) {
	count := 0
	for _, m := range e.Base.Members() {
		if peer, ok := g.opts.Gossip.Node(m.ID); ok && m.ID != g.opts.Self && peer.State == membership.Alive &&
			len(peer.Meta.GetClusterId()) > 0 {
			count++
			highest = max(highest, peer.Meta.GetEpoch())
		}
	}
	return highest, count > len(e.Base.Members())/2
}

// abstention keeps a node out of Paxos after a disk rollback, which may have erased its promises.
// The state is persistent.
type abstention struct {
	mu sync.Mutex
	// untilEpoch is the first epoch at which the node votes again. It is 0 if the node has never
	// abstained, and unknownResumeEpoch while that epoch is not yet determined.
	untilEpoch uint64
}

const (
	abstainMetaKey     = "cluster/abstain" // store record that holds abstention.untilEpoch
	unknownResumeEpoch = math.MaxUint64    // the epoch at which voting resumes is not known yet
)

// metaStore is the part of the node's storage that abstention uses.
type metaStore interface {
	SetMeta(name string, value []byte) error
	Meta(name string) ([]byte, error)
}

func (a *abstention) load(s metaStore) error {
	b, err := s.Meta(abstainMetaKey)
	if err != nil || b == nil {
		return err
	}
	if len(b) != 8 {
		return fmt.Errorf("metadata record %q is %d bytes long (expected 8 bytes)", abstainMetaKey, len(b))
	}
	a.untilEpoch = binary.BigEndian.Uint64(b)
	return nil
}

// begin durably records that the node must not vote. activeAt later determines the epoch at which
// voting resumes.
func (a *abstention) begin(s metaStore) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.untilEpoch = unknownResumeEpoch
	return s.SetMeta(abstainMetaKey, binary.BigEndian.AppendUint64(nil, unknownResumeEpoch))
}

// hasEverBegun reports whether the node has ever begun to abstain, even if it has since resumed
// voting.
func (a *abstention) hasEverBegun() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.untilEpoch > 0
}

// activeAt reports whether the node must still abstain from Paxos votes at the given ring epoch.
// The highestEpoch callback returns the highest epoch that the other acceptors report. Its known
// result is false until a majority of all acceptors have reported.
//
// The node abstains until two epochs after the highest reported one. To see why that is enough,
// suppose that it lost a promise for the Paxos instance that decides epoch k. When it made the
// promise, epoch k-1 had already been decided, by a majority that knew epoch k-2. Any majority
// intersects that one, so the highest report is at least k-2. Two epochs later, epoch k is decided
// and the lost promise no longer matters.
func (a *abstention) activeAt(s metaStore, epoch uint64, highestEpoch func() (highest uint64, known bool)) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.untilEpoch == unknownResumeEpoch {
		highest, known := highestEpoch()
		if !known {
			return true
		}
		until := max(highest, epoch) + 2
		if err := s.SetMeta(abstainMetaKey, binary.BigEndian.AppendUint64(nil, until)); err != nil {
			return true
		}
		a.untilEpoch = until
	}
	return epoch < a.untilEpoch
}
