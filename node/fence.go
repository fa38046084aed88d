package node

import (
	"errors"
	"fmt"

	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/storage"
)

// ErrRemoved is returned by Node.Err if the node learns that an operator has accepted the loss of its
// data, and from then on by Start. The node keeps its data, which may include the only copy of a write.
var ErrRemoved = errors.New("an operator removed this node from the cluster as permanently lost; " +
	"its data was kept, but to join again, the node needs a new, empty data directory")

// fence stops a node that returns after its removal. It implements transport.Removals. See
// docs/internals/topology.md.
type fence struct{ n *Node }

func (f fence) WasRemoved(id transport.NodeID) bool {
	return f.n.metadataManager.Snapshot().Departed[id].HandedOffOrDead
}

// OnRemovedBy ignores a peer that this node's side has removed in turn. Both sides have then been
// recovered, and only an operator can choose between them.
func (f fence) OnRemovedBy(peer transport.NodeID) {
	if f.n.metadataManager.Snapshot().IsMember(peer) && !f.WasRemoved(peer) {
		f.stop()
	}
}

// onDeclaredLost stops the node before it adopts a ring without itself, under which it would hand off
// and delete its data. The survivors may since have decided other values for its items.
func (f fence) onDeclaredLost() error {
	f.stop()
	return ErrRemoved
}

// stop rejects further requests at once and triggers the shutdown.
func (f fence) stop() {
	f.n.beginStopping() // keeps a starting node from becoming ready
	f.n.status.SetNotServing("stopping because the node was removed from the cluster")
	f.n.reportFatalError(ErrRemoved)
}

// persist keeps the node from serving after a restart, even if it cannot reach the cluster then.
func (f fence) persist() {
	if err := storage.WriteLostMarker(f.n.opts.FS, f.n.cfg.Dir, failureMarkerTimeout); err != nil {
		f.n.log.Error("failed to record the removal in the data directory; do not restart this node", "error", err)
	}
}

// checkStart returns ErrRemoved if an earlier process has called persist.
func (f fence) checkStart() error {
	lost, err := storage.HasLostMarker(f.n.opts.FS, f.n.cfg.Dir)
	if lost {
		return fmt.Errorf("data directory %s: %w", f.n.cfg.Dir, ErrRemoved)
	}
	return err
}
