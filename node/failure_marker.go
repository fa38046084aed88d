package node

import "github.com/cockroachdb/pebble/v2/vfs"

// failureMarkerFile is an empty file in the data directory. It tells the next process that this one
// stopped after a storage failure. Peers also learn of the failure through gossip, which covers a
// disk that no longer accepts the marker.
const failureMarkerFile = "FAILED"

// writeFailureMarker creates the marker if the storage has failed.
func (n *Node) writeFailureMarker() {
	if n.store.Err() == nil {
		return
	}
	f, err := n.opts.FS.Create(n.opts.FS.PathJoin(n.cfg.Dir, failureMarkerFile), vfs.WriteCategoryUnspecified)
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		n.log.Debug("failed to record the storage failure in the data directory", "error", err)
	}
}

// consumeFailureMarker reports the storage failure of the previous process, if there was one.
func (n *Node) consumeFailureMarker() {
	path := n.opts.FS.PathJoin(n.cfg.Dir, failureMarkerFile)
	if _, err := n.opts.FS.Stat(path); err != nil {
		return
	}
	n.log.Warn("the previous process of this node stopped after a storage failure; check the disk", "dir", n.cfg.Dir)
	n.view.RecordStorageFailure(n.id)
	if err := n.opts.FS.Remove(path); err != nil {
		n.log.Warn("failed to delete the storage failure marker", "error", err)
	}
}
