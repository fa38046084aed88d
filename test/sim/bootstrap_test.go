package sim

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestReadyNodesTakePuts bootstraps clusters and sends each node one put, without retries, as soon
// as it reports ready. Soon afterward, all nodes must see each other as ready. Neither may depend
// on gossip packets, which are unreliable, so half of the clusters drop all of them.
func TestReadyNodesTakePuts(t *testing.T) {
	long.Test(t)
	for _, loss := range []float64{0, 1} {
		for seed := range uint64(10) {
			t.Run(fmt.Sprintf("loss=%v/%d", loss, seed), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) { bootstrapAndPut(t, seed, loss) })
			})
		}
	}
}

func bootstrapAndPut(t *testing.T, seed uint64, loss float64) {
	const nodes = 5
	c, err := newCluster(&Plan{
		Seed: seed, Nodes: nodes, Partitions: 64, MemTableBytes: 1 << 20,
		MaxSiblings: 100, Clocks: make([]ClockSkew, nodes), GossipLoss: loss,
	}, newTestTrace(t))
	if err != nil {
		t.Fatal(err)
	}
	defer time.Sleep(time.Minute) // wait for in-flight memberlist probes to time out
	defer c.close()
	var putting sync.WaitGroup
	defer putting.Wait()
	for i := range nodes {
		if err := c.start(i); err != nil {
			t.Fatal(err)
		}
		ready := c.runningNode(i).Ready()
		putting.Go(func() {
			<-ready
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			_, err := c.kv(i).Put(ctx, &pb.PutRequest{Bucket: "default", Key: &pb.ItemKey{PartitionKey: fmt.Append(nil, i)}, Value: []byte("x")})
			if err != nil {
				t.Errorf("%s is ready and refuses a put: %v", nodeName(i), err)
			}
		})
	}
	if err := c.awaitReady(3*time.Second, nodesExcept(nodes, nil)); err != nil {
		t.Error(err)
	}
}

// A join can be planned as soon as it is staged, even if members miss the joining node's broadcasts.
func TestJoinIsPlannedWithoutGossipPackets(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const nodes = 5
		c, err := newCluster(&Plan{
			Nodes: nodes, SpareNodes: 1, Partitions: 64, MemTableBytes: 1 << 20,
			MaxSiblings: 100, Clocks: make([]ClockSkew, nodes+1), GossipLoss: 1,
		}, newTestTrace(t))
		if err != nil {
			t.Fatal(err)
		}
		defer time.Sleep(time.Minute) // wait for in-flight memberlist probes to time out
		defer c.close()
		for i := range nodes {
			if err := c.start(i); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.awaitReady(time.Minute, nodesExcept(nodes, nil)); err != nil {
			t.Fatal(err)
		}
		c.members[nodes].inactive = false
		if err := c.start(nodes); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // the node contacts its seeds
		join := &pb.RingChange{Kind: pb.RingChange_KIND_ADD, Node: nodeName(nodes)}
		if _, err := c.admin(0).StageChanges(t.Context(), &pb.StageChangesRequest{Changes: []*pb.RingChange{join}}); err != nil {
			t.Fatal(err)
		}
		if _, err := c.admin(0).PlanChanges(t.Context(), &pb.PlanChangesRequest{}); err != nil {
			t.Error(err)
		}
	})
}
