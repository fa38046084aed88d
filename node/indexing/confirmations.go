package indexing

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/ring"
)

// confirmationTimeout is how long a poll waits for a node whose confirmation is still needed.
const confirmationTimeout = 3 * time.Second

// reports holds the nodes' replies about one bucket.
type reports map[ring.NodeID]*peerpb.ReadIndexProgressReply

// reportCache remembers each node's last reply about each bucket, so that the nodes need not all answer the
// same poll. A confirmation stays true: index IDs and schema revisions are never reused, and a node that loses
// its disk gets a new ID. Queries do not rely on it, because a replica refuses to read an unfinished index.
type reportCache struct {
	mu       sync.Mutex
	byBucket map[uint64]reports // the values are immutable
}

func (c *reportCache) get(bucket uint64) reports {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byBucket[bucket]
}

// add records new replies, and forgets dropped buckets and removed nodes.
func (c *reportCache) add(snap *metadata.Snapshot, bucket uint64, fresh reports) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, known := c.byBucket[bucket]
	if !known {
		maps.DeleteFunc(c.byBucket, func(id uint64, _ reports) bool {
			_, exists := snap.BucketByID(id)
			return !exists
		})
	}
	merged := reports{}
	for _, node := range snap.DataHolders() {
		merged[node] = old[node]
	}
	for node, reply := range fresh {
		merged[node] = &peerpb.ReadIndexProgressReply{Progress: reply.GetProgress(), SchemaHash: reply.GetSchemaHash()}
	}
	c.byBucket[bucket] = merged
}

// poll asks the nodes for their progress, and adds their replies to the cache. It waits longer for the
// nodes that are needed, and asks them even if they are suspect.
func (m *Manager) poll(ctx context.Context, bucket uint64, isNeeded func(ring.NodeID) bool) (fresh reports, missing []string) {
	view := m.opts.View
	timeout := func(node ring.NodeID) time.Duration {
		if isNeeded(node) && !view.GossipDead(node) {
			return confirmationTimeout
		}
		return peers.TimeoutIfAlive(view, node)
	}
	fresh = reports{}
	req := &peerpb.PeerRequest{
		Body: &peerpb.PeerRequest_IndexProgress{IndexProgress: &peerpb.ReadIndexProgress{BucketId: bucket}},
	}
	missing = m.opts.Peers.MulticastWithin(ctx, view, view.Snapshot().DataHolders(), timeout, req,
		func(node ring.NodeID, reply *peerpb.PeerReply) { fresh[node] = reply.GetIndexProgress() })
	fresh[view.Self()] = m.localProgress(bucket).GetIndexProgress()
	m.reports.add(view.Snapshot(), bucket, fresh)
	return fresh, missing
}
