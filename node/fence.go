package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/storage"
)

// ErrRemoved is returned by Node.Err if the node learns that an operator has accepted the loss of its
// data, and from then on by Start. The node keeps its data, which may include the only copy of a write.
var ErrRemoved = errors.New("an operator removed this node from the cluster as permanently lost; " +
	"its data was kept, but to join again, the node needs a new, empty data directory")

// ErrDuplicate is returned by Node.Err if an older process proves to be running with the node's ID, and
// from then on by Start. Otherwise a supervisor would keep restarting the copy, and its outdated data
// would take the original's place at the original's next restart.
var ErrDuplicate = errors.New("this data directory is a copy of another running node's; " +
	"to add a node, start it with a new, empty data directory; to use this copy instead of the original, " +
	"stop the original for good and delete the file " + string(storage.DuplicateMarker) + " in this directory")

// fenceMarkers lists the errors that keep a node from starting again.
var fenceMarkers = []struct {
	marker storage.FenceMarker
	err    error
}{{storage.LostMarker, ErrRemoved}, {storage.DuplicateMarker, ErrDuplicate}, {storage.DamagedMarker, ErrDamaged}}

// NeedsOperator reports whether every restart would fail with err too. err is from Start or Node.Err.
func NeedsOperator(err error) bool {
	// A running node that finds a corrupt file can start again, and may then rebuild its data.
	cannotOpen := errors.As(err, new(*storage.CorruptFileError)) && !errors.As(err, new(*storage.FailedError))
	return cannotOpen || errors.Is(err, errCorruptAtStart) || errors.As(err, new(*storage.DataKeyError)) ||
		errors.Is(err, ErrRemoved) || errors.Is(err, ErrDuplicate) || errors.Is(err, ErrDamaged)
}

// fence stops a node that returns after its removal (docs/internals/topology.md) or that duplicates a
// running node (docs/internals/membership.md). It implements transport.Removals and
// transport.ProcessObserver.
type fence struct{ n *Node }

func (f fence) WasRemoved(id transport.NodeID) bool {
	return f.n.metadataManager.Snapshot().Departed[id].HandedOffOrDead
}

// OnRemovedBy ignores a peer that this node's side has removed in turn. Both sides have then been
// recovered, and only an operator can choose between them.
func (f fence) OnRemovedBy(peer transport.NodeID) {
	if f.n.metadataManager.Snapshot().IsMember(peer) && !f.WasRemoved(peer) {
		f.stopRemoved()
	}
}

// onDeclaredLost stops the node before it adopts a ring without itself, under which it would hand off
// and delete its data. The survivors may since have decided other values for its items.
func (f fence) onDeclaredLost() error {
	f.stopRemoved()
	return ErrRemoved
}

func (f fence) stopRemoved() { f.stop("the node was removed from the cluster", ErrRemoved) }

func (f fence) Gone(id transport.NodeID, addr string) bool {
	peer, known := f.n.view.Node(id)
	return known && (peer.State != membership.Alive || peer.Meta.GetAttributes().GetPeerAddr() != addr)
}

func (f fence) OnDuplicate(originalAddr string) {
	reason := fmt.Sprintf("node %s is already running at %s", f.n.cfg.Name, originalAddr)
	f.stop(reason, fmt.Errorf("%s: %w", reason, ErrDuplicate))
}

// rivalProbeInterval is the minimum time between two probes of probeRivals.
const rivalProbeInterval = time.Second

// probeRivals contacts the processes that gossip lists under this node's ID. Peers refuse a duplicate
// too, but a cluster may have no other member.
func (f fence) probeRivals(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case addr := <-f.n.membership.RivalPeerAddrs():
			f.n.peerPool.ProbeRival(ctx, addr)
		}
		workers.Sleep(ctx, rivalProbeInterval)
	}
}

// stop rejects further requests at once and triggers the shutdown.
func (f fence) stop(reason string, err error) {
	f.n.beginStopping() // keeps a starting node from becoming ready
	f.n.status.SetNotServing("stopping because " + reason)
	f.n.reportFatalError(err)
}

// persist keeps a fenced node from serving after a restart, even if it cannot reach the cluster then.
// cause is the error that stops the node.
func (f fence) persist(cause error) {
	for _, m := range fenceMarkers {
		if !errors.Is(cause, m.err) {
			continue
		}
		if err := m.marker.Write(f.n.opts.FS, f.n.cfg.Dir, failureMarkerTimeout); err != nil {
			f.n.log.Error("failed to mark the data directory; do not restart this node", "file", m.marker, "error", err)
		}
	}
}

// checkStart returns the error that an earlier process has passed to persist.
func (f fence) checkStart() error {
	for _, m := range fenceMarkers {
		marked, err := m.marker.Exists(f.n.opts.FS, f.n.cfg.Dir)
		if err != nil {
			return err
		}
		if marked {
			return fmt.Errorf("data directory %s: %w", f.n.cfg.Dir, m.err)
		}
	}
	return nil
}
