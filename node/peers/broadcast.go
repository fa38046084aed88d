package peers

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/ring"
)

// BroadcastTimeout bounds a request to all nodes. Nodes that do not reply in time are reported as
// missing.
const BroadcastTimeout = time.Second

// Broadcast sends req concurrently to the other live members and to former members that are still
// handing off data. It calls onReply serially, under a lock, and returns the sorted names of the
// nodes that did not respond.
func (p *Peers) Broadcast(
	ctx context.Context, view *cluster.View, req *peerpb.PeerRequest, onReply func(ring.NodeID, *peerpb.PeerReply),
) (missing []string) {
	return p.Multicast(ctx, view, view.Snapshot().DataHolders(), req, onReply)
}

// Multicast is like Broadcast for the given nodes.
func (p *Peers) Multicast(
	ctx context.Context, view *cluster.View, ids []ring.NodeID, req *peerpb.PeerRequest, onReply func(ring.NodeID, *peerpb.PeerReply),
) (missing []string) {
	return p.MulticastWithin(ctx, view, ids, func(id ring.NodeID) time.Duration { return TimeoutIfAlive(view, id) }, req, onReply)
}

// TimeoutIfAlive returns BroadcastTimeout for a live node, and 0 for any other.
func TimeoutIfAlive(view *cluster.View, id ring.NodeID) time.Duration {
	if view.Alive(id) {
		return BroadcastTimeout
	}
	return 0
}

// MulticastWithin is like Multicast with a timeout for each node. It does not ask a node whose timeout is 0.
func (p *Peers) MulticastWithin(
	ctx context.Context, view *cluster.View, ids []ring.NodeID, timeoutFor func(ring.NodeID) time.Duration,
	req *peerpb.PeerRequest, onReply func(ring.NodeID, *peerpb.PeerReply),
) (missing []string) {
	var mu sync.Mutex
	var wg sync.WaitGroup // one goroutine per node
	for _, id := range ids {
		if id == view.Self() {
			continue
		}
		timeout := timeoutFor(id)
		wg.Go(func() {
			var reply *peerpb.PeerReply
			err := ErrNoAddress
			if timeout > 0 {
				ctx, cancel := context.WithTimeout(ctx, timeout)
				defer cancel()
				// Only the body is shared, because each call sets the other fields of its request.
				reply, err = p.Call(ctx, id, &peerpb.PeerRequest{Body: req.GetBody()})
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				missing = append(missing, view.Name(id))
				return
			}
			onReply(id, reply)
		})
	}
	wg.Wait()
	slices.Sort(missing)
	return missing
}

// NodeReports returns the status reports of the given peers that answer. A node of release 0.8 answers only once it has
// a cluster.
func (p *Peers) NodeReports(ctx context.Context, view *cluster.View, ids []ring.NodeID) map[ring.NodeID]*peerpb.ListHintsReply {
	reports := make(map[ring.NodeID]*peerpb.ListHintsReply)
	req := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_ListHints{ListHints: &peerpb.ListHints{Lag: true}}}
	p.Multicast(ctx, view, ids, req, func(id ring.NodeID, reply *peerpb.PeerReply) { reports[id] = reply.GetListHints() })
	return reports
}
