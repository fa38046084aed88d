package node

import "github.com/starling-db/starling/node/kv"

// openKV creates the key-value service.
func (n *Node) openKV() {
	n.kv = kv.New(kv.Options{
		Config: n.cfg, Rand: n.opts.Rand, Clock: n.clock, Metadata: n.metadataManager, Cluster: n.view,
		Buckets: n.buckets,
		Keys:    n.sharedKeys, Gate: n.admission, Coordinator: n.coordinator, Replicas: n.replicas, Peers: n.peers,
		ChangeFeed: n.backup.Feed, Workers: n.workers, ChangeWaiters: &n.changeWaiters, Ready: n.status.Ready(),
		Stopping: n.stopping, Memory: n.memory,
	})
}
