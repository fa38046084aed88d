package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/storage"
)

// ErrRebuild is returned by Node.Err if the node's storage keeps failing, and self-healing lets it start over.
// Renew then sets the data aside.
var ErrRebuild = errors.New("this node's storage keeps failing, so it sets its data aside and rebuilds it from the other members")

// ErrDamaged is returned by Node.Err, and from then on by Start, if self-healing has removed a node whose storage
// keeps failing, and the node cannot start over.
var ErrDamaged = errors.New("self-healing has removed this node, and its storage keeps failing; check the disk, then start " +
	"the node with an empty data directory, or delete the file " + string(storage.DamagedMarker) + " to try this one again")

// stopIfDamaged runs before a node serves, because the first request may make its storage fail again. It
// reports whether the node stops.
//
// A member never decides by itself that it is damaged. It applies the rules of self-healing to the reports of
// the others, which show whether they share its problem.
func (n *Node) stopIfDamaged(ctx context.Context) bool {
	snap := n.metadataManager.Snapshot()
	if !n.wipeState.storageFailedBefore || !snap.SelfHealing.Active(n.clock.WallTime()) {
		return false
	}
	// If the previous process knew of the removal, it has failed to hand off its data.
	if !n.wipeState.wasHealedBefore && !n.topology.NeedsOwnReplacement(ctx, snap) {
		return false
	}
	switch err := n.checkCanStartOver(); {
	case err == nil && n.wipeState.wasHealedBefore && !n.topology.AnnounceStartOver(ctx, snap):
		return false
	case err == nil:
		fence{n}.stop("the node rebuilds its data", ErrRebuild)
	case n.wipeState.wasHealedBefore:
		fence{n}.stop("the node's storage keeps failing", fmt.Errorf("%w (%w)", ErrDamaged, err))
	default:
		n.log.Error("this node's storage keeps failing, and it cannot rebuild its data; "+
			"check the disk, then start the node with an empty data directory", "reason", err)
		return false
	}
	return true
}

// checkCanStartOver returns an error unless a new node can take this one's place. It reads the records for that
// node, because the storage may fail before the shutdown.
func (n *Node) checkCanStartOver() (err error) {
	space, size := n.store.SpaceStats(), n.store.Metrics().LiveBytes
	successor, replaced := n.metadataManager.Snapshot().Successor(n.id)
	switch {
	case n.store.HasSetAside():
		return fmt.Errorf("the directory %s shows that it has started over before", storage.SetAsideDir)
	case space.Full || space.FreeBytes > 0 && space.FreeBytes < size+size/4+2*space.ReserveBytes:
		return errors.New("its disk has no room for a second copy of its data")
	case replaced && n.view.Alive(successor):
		return errors.New("another member has its name")
	}
	n.wipeState.rebuildRecords, err = n.readRejoinRecords()
	return err
}
