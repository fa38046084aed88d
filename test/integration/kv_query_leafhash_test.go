package integration

import (
	"context"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// checkQuery queries the partition key "p" through a node, and checks the number of items.
func (c *leafCluster) checkQuery(node int, req *pb.QueryRequest, want int) {
	c.t.Helper()
	req.PartitionKey = []byte("p")
	resp, err := c.KV(node).Query(c.t.Context(), req)
	must(c.t, err)
	if got := len(resp.GetItems()) + int(resp.GetCount()); got != want {
		c.t.Errorf("query {%v} on %s found %d items, want %d", req, c.Name(node), got, want)
	}
}

func TestQuorumQueryLoadsItemsOnce(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newLeafCluster(t, noItemCache)
		const records, traffic = "storage_records_examined_total", `peer_received_bytes_total{stream="requests"}`
		for _, req := range []*pb.QueryRequest{
			{}, {Reverse: true}, {KeysOnly: true}, {CountOnly: true}, {Options: &pb.ReadOptions{R: levelAll}},
		} {
			recordsBefore, trafficBefore := c.metricSum(records), c.metricSum(traffic)
			c.checkQuery(0, req, numLeafItems)
			if n := (c.metricSum(records) - recordsBefore) / numLeafItems; n < 1 || n > 1.1 {
				t.Errorf("query {%v} loaded %.2f records per item, want 1 to 1.1", req, n)
			}
			if n := (c.metricSum(traffic) - trafficBefore) / numLeafItems; n == 0 || n > 20 {
				t.Errorf("query {%v} moved %.1f bytes per item between nodes, want some, but at most 20", req, n)
			}
		}
	})
}

func TestConfirmedQueryOmitsExpiredItems(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newLeafCluster(t, noItemCache)
		_, err := c.Client().Put(t.Context(), "default", client.NewKey("p", "5x"), []byte("v"),
			client.W(client.All), client.TTL(2*time.Second))
		must(t, err)
		c.checkQuery(0, &pb.QueryRequest{}, numLeafItems+1)
		time.Sleep(3 * time.Second)
		c.checkQuery(0, &pb.QueryRequest{}, numLeafItems)
		if n := c.metricSum("query_leaf_hash_matches_total"); n != 2 {
			t.Errorf("%v queries were confirmed, want 2", n)
		}
	})
}

func TestQueryLeafHashesAreSuspendedWhileLeavesDiffer(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newLeafCluster(t, noItemCache)
		c.makeLeavesDiffer()
		const queries = 150
		for range queries {
			c.checkQuery(0, &pb.QueryRequest{Prefix: []byte("1")}, 11)
		}
		if n := c.metricSum("query_leaf_hash_mismatches_total"); n == 0 || n > queries/3 {
			t.Errorf("%v of %d queries needed a second round, want 1 to %d", n, queries, queries/3)
		}
		if n := c.recordsPerRead("coordinated"); c.metricSum("leaf_hash_mismatches_total") < 30 {
			t.Errorf("the queries suspended the leaf hashes of gets, which loaded %.2f records each", n)
		}
	})
}

func TestLeafHashDoesNotConfirmDamagedPage(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newLeafCluster(t, noItemCache)
		faults := c.Node(0).Store().FaultInjector()
		must(t, faults.InjectLoss(t.Context(), c.storageKey(c.keys[1]), false))
		c.checkQuery(0, &pb.QueryRequest{CountOnly: true}, numLeafItems)

		must(t, faults.InjectCorruption(t.Context(), c.storageKey(c.keys[2])))
		for range 2 { // the first query detects the corruption
			c.checkQuery(0, &pb.QueryRequest{}, numLeafItems)
		}
	})
}

func TestLeafHashDoesNotConfirmEmptyPage(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newLeafCluster(t, noItemCache)
		must(t, c.Node(0).Store().FaultInjector().InjectLoss(t.Context(), c.storageKey(c.keys[42]), true))
		c.checkQuery(0, &pb.QueryRequest{Prefix: []byte("42")}, 1)
	})
}

// A second round to another datacenter would cost more than the hash saves.
func TestQueriesAcrossDatacentersUseNoLeafHashes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := &leafCluster{cluster: newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
			cfg.Zone = []string{"eu/a", "eu/b", "us/a"}[i]
		}})}
		c.put(0, &pb.PutRequest{Key: key("p", "a"), Value: []byte("v"), Options: &pb.WriteOptions{W: levelAll}})
		time.Sleep(5 * time.Second) // lets the nodes verify their leaves
		for node, want := range []float64{1, 1, 0} {
			c.checkQuery(node, &pb.QueryRequest{}, 1)
			if n := c.metricValue(node, "query_leaf_hash_matches_total"); n != want {
				t.Errorf("%v leaf hashes confirmed the query on %s, want %v", n, c.Name(node), want)
			}
		}
	})
}

func TestUnsyncedLeafDoesNotConfirmQuery(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newLeafCluster(t, noItemCache)
		defer c.StallDisk(2)()
		c.put(0, &pb.PutRequest{Key: key("p", "new"), Value: []byte("v")})
		time.Sleep(10 * time.Millisecond) // lets the stalled owner apply the write
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := c.KV(0).Query(ctx, &pb.QueryRequest{PartitionKey: []byte("p"), Options: &pb.ReadOptions{R: levelAll}})
		if err == nil {
			t.Error("an owner confirmed an item that it had not synced")
		}
	})
}

func TestSetListingTransfersNoValues(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 2, Configure: func(i int, cfg *config.Config) {
			cfg.Zone = []string{"eu/a", "us/a"}[i] // so that both owners return their items
		}})
		cl := c.Client()
		_, _, err := cl.CreateBucket(t.Context(), client.Bucket{Name: "sets", Conflict: client.ConflictMerge})
		must(t, err)
		const valueBytes, traffic = 8 << 10, `peer_received_bytes_total{stream="requests"}`
		set := cl.Collection("sets", "s")
		_, err = set.Put(t.Context(), "a", make([]byte, valueBytes))
		must(t, err)
		before, names := c.metricSum(traffic), ""
		for name, err := range set.Elements(t.Context()) {
			must(t, err)
			names += name
		}
		if names != "a" {
			t.Errorf("the listing returned %q, want a", names)
		}
		if n := c.metricSum(traffic) - before; n >= valueBytes {
			t.Errorf("the listing moved %v bytes between nodes, want fewer than the value's %d", n, valueBytes)
		}
	})
}
