package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// A rebalance ends while a new owner still lacks its data. Reads at consistency level one must
// still find every item on every read path.
func TestReadAtOneSkipsIncompleteOwner(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const slowNode, items = 2, 300
		c := newCluster(t, testcluster.Options{ManualRebalance: true, Configure: func(i int, cfg *config.Config) {
			withLongSlowReplicaWait(i, cfg)
			withFewPartitions(i, cfg)
			if cfg.RepairInterval = 0; i == slowNode {
				cfg.TransferRate = 1
			}
		}})
		value, bucket := strings.Repeat("v", 1000), c.lookUpBucket(0, "default").GetId()
		for i := range items {
			c.put(0, &pb.PutRequest{
				Key: key(fmt.Sprint(i), ""), Value: []byte(value), Options: &pb.WriteOptions{W: levelAll},
			})
		}
		genesis := c.Node(0).Epoch()
		joint, err := genesis.Begin(c.reweightLayout(genesis.Base, c.ID(slowNode)))
		c.propagateEpoch(0, joint, err)
		c.Eventually("nothing blocks the commit", func() bool { return len(hooks(c.Node(0)).RebalanceBlockers(t.Context())) == 0 })
		e, err := joint.Commit()
		c.propagateEpoch(0, e, err)

		var k *pb.ItemKey // an item that the slow node owns but has not yet streamed
		for i := 0; k == nil; i++ {
			if i == items {
				t.Fatal("test setup: the new owner already has every item")
			}
			partition := fmt.Append(nil, i)
			token := ring.TokenOf(bucket, partition)
			holders := c.nodesStoring(storage.Key{Bucket: bucket, Token: uint64(token), Partition: partition})
			if e.IsOwner(e.PartitionOf(token), 3, c.ID(slowNode)) && !slices.Contains(holders, c.ID(slowNode)) {
				k = &pb.ItemKey{PartitionKey: partition}
			}
		}
		readOne := &pb.ReadOptions{R: levelOne}
		if keys, _ := c.querySortKeys(slowNode,
			&pb.QueryRequest{PartitionKey: k.GetPartitionKey(), Options: readOne}); len(keys) != 1 {
			t.Errorf("a query through the new owner finds %d items, want 1", len(keys))
		}
		localReq := c.localReadRequest(slowNode, "default", k)
		c.wantLocalReadRejected(slowNode, localReq, "for the value in a quorum read", func(*pb.OwnRequest) {})
		c.wantLocalReadRejected(slowNode, localReq, "that asks no other owner",
			func(r *pb.OwnRequest) { r.R, r.Owners = levelOne, 1 })
		localReq.DigestOnly = true
		if _, ok := c.localRead(slowNode, localReq); !ok {
			t.Error("the new owner refused its digest to a client-coordinated quorum read")
		}
		if got := c.get(slowNode, &pb.GetRequest{
			Key: k, Options: readOne,
		}); !slices.Equal(valuesOf(got.GetVersions()), []string{value}) {
			t.Errorf("a get through the new owner finds %d versions, want 1", len(got.GetVersions()))
		}

		item := causal.ItemKey{Bucket: bucket, Partition: k.GetPartitionKey()}
		if read, scan, err := hooks(c.Node(0)).PeerReportsIncomplete(t.Context(), c.ID(slowNode), item); err != nil ||
			!read || !scan {
			t.Errorf("the new owner reports itself incomplete: read %t, range read %t; %v", read, scan, err)
		}
		for _, owner := range e.Owners(e.PartitionOf(ring.TokenOf(bucket, item.Partition)), 3) {
			c.Eventually("no other owner says that it is incomplete", func() bool {
				read, _, err := hooks(c.Node(0)).PeerReportsIncomplete(t.Context(), owner, item)
				return err == nil && read == (owner == c.ID(slowNode))
			})
		}
		cl := c.Client()
		for i := range items + 20 {
			got, err := cl.Get(t.Context(), "default", client.NewKey(fmt.Sprint(i), ""), client.R(client.One))
			if err != nil || got.Found() != (i < items) {
				t.Fatalf("item %d of %d: %v, %v", i, items, got, err)
			}
		}

		c.Stop(slowNode)
		c.Configure(slowNode, func(cfg *config.Config) { cfg.TransferRate = 0 })
		c.startAndWaitReady(slowNode)
		c.EventuallyWithin(time.Minute, "the new owner says that it is complete", func() bool {
			read, scan, err := hooks(c.Node(0)).PeerReportsIncomplete(t.Context(), c.ID(slowNode), item)
			return err == nil && !read && !scan
		})
	})
}
