package node

import (
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/storage"
)

// failureMarkerTimeout bounds the write of the failure marker, because the failed disk may hang.
const failureMarkerTimeout = 2 * time.Second

// writeFailureMarker records a storage failure in a file in the data directory, so that the next
// process can report it. It does nothing if the storage has not failed. The failed disk may reject
// the file, so peers also learn of the failure through gossip.
func (n *Node) writeFailureMarker() {
	if n.store.Err() == nil {
		return
	}
	if err := storage.WriteFailureMarker(n.opts.FS, n.cfg.Dir, failureMarkerTimeout); err != nil {
		n.log.Debug("failed to record the storage failure in the data directory", "error", err)
	}
}

var errCorruptAtStart = errors.New("data that the node needs to start is corrupt; check the disk, " +
	"then start the node with an empty data directory, and replace the member with it")

// recordFailedStart is like writeFailureMarker for an error of Start. It returns the error to report.
func recordFailedStart(o Options, err error) error {
	switch {
	case !errors.Is(err, storage.ErrFailed):
	case !storage.HasFailureMarker(o.FS, o.Config.Dir):
		_ = storage.WriteFailureMarker(o.FS, o.Config.Dir, failureMarkerTimeout) // the next start tries again
	case storage.IsCorruption(err):
		// The marker has paused compactions, so the startup itself reads the bad block, and always will.
		return fmt.Errorf("%w: %w", errCorruptAtStart, err)
	}
	return err
}

// consumeFailureMarker reports the storage failure of the previous process, if there was one.
func (n *Node) consumeFailureMarker() {
	failedAt, err := storage.ConsumeFailureMarker(n.opts.FS, n.cfg.Dir)
	if err != nil {
		n.log.Warn("failed to read or delete the storage failure marker", "error", err)
	}
	if failedAt.IsZero() {
		return
	}
	n.wipeState.storageFailedBefore = true
	n.log.Warn("the previous process of this node stopped after a storage failure; check the disk",
		"dir", n.cfg.Dir, "failed_at", failedAt)
	n.view.RecordStorageFailure(n.id, max(0, n.opts.Now().Sub(failedAt)))
}
