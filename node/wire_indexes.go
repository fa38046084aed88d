package node

import "github.com/starling-db/starling/node/indexing"

// openIndexes creates the manager of secondary indexes, which needs the task registry.
func (n *Node) openIndexes() {
	n.indexes = indexing.New(indexing.Options{
		Store: n.store.Indexes(), Metadata: n.metadataManager, View: n.view, Buckets: n.buckets, Peers: n.peers,
		Tasks: n.tasks, Log: n.log,
	})
}
