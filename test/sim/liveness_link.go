package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

const (
	// maxSentPerDelivered bounds the bytes that bulk work sends for each byte that it delivers.
	maxSentPerDelivered = 2
	// backgroundBytesPerSecond is the traffic allowed for gossip and the polls of an idle cluster.
	backgroundBytesPerSecond = 16 << 10
)

// linkReading is the state of the thin link at one time.
type linkReading struct {
	at        time.Time
	bytesSent int64
	// replicas holds the nodes that have each item of the load.
	replicas map[loadReplica]bool
}

type loadReplica struct{ item, node int }

// readLink counts the link's bytes in both directions, and finds the replicas of the load.
func (r *run) readLink() linkReading {
	reading := linkReading{at: time.Now(), replicas: map[loadReplica]bool{}}
	for _, b := range r.c.bottlenecks {
		reading.bytesSent += b.BytesSent()
	}
	for i, it := range r.load.items {
		for node := range r.c.members {
			if r.holds(node, it) {
				reading.replicas[loadReplica{i, node}] = true
			}
		}
	}
	return reading
}

// holds looks into a node's store, because a read would repair the item.
func (r *run) holds(node int, it loadItem) bool {
	n := r.c.runningNode(node)
	if n == nil {
		return false
	}
	key := history.Key{Bucket: it.bucket, Partition: string(it.key.Partition), Sort: string(it.key.Sort)}
	state, err := n.Store().Get(context.Background(), r.storageKey(key))
	return err == nil && len(state.Versions) > 0
}

// checkThinLink checks that the second region catches up and that a node can join it.
func (r *run) checkThinLink() error {
	err := r.await("the second region to catch up", livenessTimeout, r.hintsAreDelivered, r.ownersHaveLoad)
	if err = errors.Join(err, r.checkTraffic("hints and repair", r.linkBeforeBacklog)); err != nil {
		return err
	}
	if r.plan.SpareNodes == 0 {
		return nil
	}
	before := r.readLink()
	if err = r.finishTopologyChange(); err == nil {
		err = r.await("the new node to have its items", livenessTimeout, r.ownersHaveLoad)
	}
	return errors.Join(err, r.checkTraffic("the join", before))
}

// ownersHaveLoad checks that every owner has each acknowledged item.
func (r *run) ownersHaveLoad(ctx context.Context) error {
	for _, it := range r.load.items {
		if !it.acknowledged {
			continue
		}
		at, err := r.c.admin(0).Locate(ctx, &pb.LocateRequest{Bucket: it.bucket, PartitionKey: it.key.Partition})
		if err != nil {
			return err
		}
		for _, p := range at.GetPreference() {
			if p.GetOwner() && !r.holds(nodeIndex(p.GetName()), it) {
				return fmt.Errorf("%s lacks %v", p.GetName(), it)
			}
		}
	}
	return nil
}

// checkTraffic compares the bytes that the link has carried with the size of the new replicas.
func (r *run) checkTraffic(work string, before linkReading) error {
	after := r.readLink()
	var delivered int64
	for replica := range after.replicas {
		if !before.replicas[replica] {
			delivered += int64(r.load.ValueBytes)
		}
	}
	sent, elapsed := after.bytesSent-before.bytesSent, after.at.Sub(before.at)
	summary := fmt.Sprintf("%s sent %d KiB in %v to deliver %d KiB", work, sent>>10, elapsed.Round(time.Second), delivered>>10)
	r.trace.add(clientHost, "%s", summary)
	r.coverage.Reach(pathThinLinkMiB, int(delivered>>20))
	if sent > maxSentPerDelivered*delivered+int64(elapsed.Seconds()*backgroundBytesPerSecond) {
		return errors.New(summary)
	}
	return nil
}
