package client_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// TestLocalDatacenterIsPreferred checks that calls go to nodes in the client's datacenter, even to
// non-owners, as long as one of those nodes is alive.
func TestLocalDatacenterIsPreferred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.StartInZones(t, "us/1", "us/2", "eu/1", "us/3", "eu/2", "other")
		remote := slices.Concat(cluster.Nodes[:2], cluster.Nodes[3:4], cluster.Nodes[5:])
		c := openClient(t, cluster, client.InDatacenter("eu"), client.HedgeShare(0), client.MaxTries(1))
		putAndGet := func() {
			for i := range 20 {
				key := client.NewKey(fmt.Sprintf("k%d", i), "")
				mustPut(t, c, key, "v")
				mustGet(t, c, key)
			}
		}
		putAndGet()
		if puts, gets := callCounts(remote, "Put"), callCounts(remote, "Get"); slices.Max(puts) > 0 ||
			slices.Max(gets) > 0 {
			t.Errorf("remote nodes received calls: puts %v, gets %v", puts, gets)
		}
		for _, local := range []int{2, 4} {
			cluster.SetLiveness(cluster.Nodes[local].Name, pb.Liveness_LIVENESS_DEAD)
		}
		c = openClient(t, cluster, client.InDatacenter("eu"), client.HedgeShare(0), client.MaxTries(1))
		before := cluster.Nodes[2].Calls("Put") + cluster.Nodes[4].Calls("Put")
		putAndGet()
		if after := cluster.Nodes[2].Calls("Put") + cluster.Nodes[4].Calls("Put"); after != before {
			t.Errorf("dead nodes took %d puts", after-before)
		}
	})
}

// TestRequestsCarryDatacenter checks that requests carry the datacenter to which local
// consistency levels refer.
func TestRequestsCarryDatacenter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.StartInZones(t, "eu/1")
		var named atomic.Int32
		cluster.Nodes[0].Intercept(func(_ context.Context, _ string, request any) error {
			var from string
			var level *pb.Consistency
			switch r := request.(type) {
			case *pb.PutRequest:
				from, level = r.GetOptions().GetDatacenter(), r.GetOptions().GetW()
			case *pb.GetRequest:
				from, level = r.GetOptions().GetDatacenter(), r.GetOptions().GetR()
			default:
				return nil
			}
			if from == "eu" && level.GetLevel() == pb.Level_LEVEL_LOCAL_QUORUM {
				named.Add(1)
			}
			return nil
		})
		c := openClient(t, cluster, client.InDatacenter("eu"))
		if _, err := c.Put(t.Context(), bucket, client.NewKey("k", ""), nil, client.W(client.LocalQuorum)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Get(t.Context(), bucket, client.NewKey("k", ""), client.R(client.LocalQuorum)); err != nil {
			t.Fatal(err)
		}
		if named.Load() != 2 {
			t.Errorf("%d of 2 requests carry the datacenter", named.Load())
		}
	})
}

// A call at a local level spends no attempt on another datacenter, which would reject it.
func TestLocalLevelRetriesOnlyLocalNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.StartInZones(t, "eu/1", "eu/2", "us/1")
		c := openClient(t, cluster, client.InDatacenter("eu"))
		cluster.Intercept(hangExceptRing)
		defer cluster.Intercept(nil)
		if _, err := c.Put(t.Context(), bucket, client.NewKey("k", ""), nil, client.W(client.LocalQuorum)); err == nil {
			t.Error("a call that hangs succeeded")
		}
		if puts := callCounts(cluster.Nodes, "Put"); puts[0]+puts[1] < 3 || puts[2] > 0 {
			t.Errorf("attempts per node: %v, want at least 3, all in eu", puts)
		}
	})
}
