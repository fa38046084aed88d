package peers

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/node/cluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// BroadcastTimeout bounds a request to all nodes. Nodes that do not reply in time are reported as
// missing.
const BroadcastTimeout = time.Second

// Broadcast sends req concurrently to the other live members and to former members that are still
// handing off data. It calls onReply serially, under a lock, and returns the sorted names of the
// nodes that did not respond.
func (p *Peers) Broadcast(
	ctx context.Context, view *cluster.View, req *pb.PeerRequest, onReply func(ring.NodeID, *pb.PeerReply),
) (missing []string) {
	return p.Multicast(ctx, view, view.Snapshot().DataHolders(), req, onReply)
}

// Multicast is like Broadcast for the given nodes.
func (p *Peers) Multicast(
	ctx context.Context, view *cluster.View, ids []ring.NodeID, req *pb.PeerRequest, onReply func(ring.NodeID, *pb.PeerReply),
) (missing []string) {
	ctx, cancel := context.WithTimeout(ctx, BroadcastTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup // one goroutine per node
	for _, id := range ids {
		if id == view.Self() {
			continue
		}
		wg.Go(func() {
			var reply *pb.PeerReply
			err := ErrNoAddress
			if view.Alive(id) {
				// Only the body is shared, because each call sets the other fields of its request.
				reply, err = p.Call(ctx, id, &pb.PeerRequest{Body: req.GetBody()})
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
