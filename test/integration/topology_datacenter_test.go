package integration

import (
	"context"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestPartitionedDatacenters partitions two datacenters of three nodes each. Both keep serving at
// local consistency levels, explain failures at other levels, and converge after healing.
func TestPartitionedDatacenters(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 6, Configure: func(i int, c *config.Config) {
			c.Zone = []string{"eu/1", "us/1", "eu/2", "us/2", "eu/3", "us/3"}[i]
		}})
		const eu, us = 0, 1 // even nodes are in eu, odd nodes in us
		local, each := consistencyLevel(pb.Level_LEVEL_LOCAL_QUORUM), consistencyLevel(pb.Level_LEVEL_EACH_QUORUM)
		c.createBucket(&pb.Bucket{Name: "far", N: 6, R: local, W: local})
		put := func(at int, name string, w *pb.Consistency, timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			_, err := c.KV(at).Put(ctx, &pb.PutRequest{Bucket: "far", Key: key(name, ""), Value: []byte(name), Options: &pb.WriteOptions{W: w}})
			return err
		}
		get := func(at int, name string) int {
			return len(c.get(at, &pb.GetRequest{Bucket: "far", Key: key(name, "")}).GetVersions())
		}
		if err := put(eu, "before", each, callTimeout); err != nil {
			t.Fatal(err)
		}
		if get(us, "before") != 1 || get(eu, "before") != 1 {
			t.Error("a local read missed a write at EACH_QUORUM")
		}
		large, relayed := make([]byte, 64<<10), 0
		for _, m := range c.put(eu, &pb.PutRequest{
			Bucket: "far", Key: key("large", ""), Value: large, Options: &pb.WriteOptions{W: levelAll, Explain: true},
		}).GetExplain().GetReplicas() {
			if m.GetAction() == "relay" && m.GetOutcome() == "ok" && m.GetZone()[:2] == "us" {
				relayed++
			}
		}
		if relayed != 2 {
			t.Errorf("a large value was relayed to %d owners in datacenter us, want 2", relayed)
		}
		for i := range c.Size() {
			for j := range i {
				if i%2 != j%2 {
					c.CutLinkBothWays(i, j)
				}
			}
		}
		for at, name := range []string{"of eu", "of us"} {
			for _, through := range []int{at, at + 2, at + 4} {
				if err := put(through, name, nil, callTimeout); err != nil {
					t.Errorf("local, through %s: %v", c.Name(through), err)
				}
				if get(through, name) == 0 {
					t.Errorf("%s missed a write in its own datacenter", c.Name(through))
				}
			}
		}
		c.Eventually("the error reports no live replicas in datacenter us", func() bool {
			// The put times out until the failure detector notices the partition.
			info := errorInfoOf(put(eu, "each", each, time.Second))
			m := info.GetMetadata()
			return info.GetReason() == "QUORUM_UNAVAILABLE" && m["datacenter"] == "us" && m["required"] == "2" && m["live"] == "0"
		})
		if _, err := c.tryGet(eu, &pb.GetRequest{Bucket: "far", Key: key("of eu", ""), Options: &pb.ReadOptions{Datacenter: "us"}}); reasonOf(err) != "QUORUM_UNAVAILABLE" {
			t.Errorf("read from datacenter us through a node in eu: %v", err)
		}
		c.Heal()
		c.Eventually("both have everything", func() bool { return get(us, "of eu") > 0 && get(eu, "of us") > 0 })
	})
}
