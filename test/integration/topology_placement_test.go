package integration

import (
	"fmt"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/long"
)

// Buckets that are created with one placement share a group, and move alone or together.
func TestSharedPlacement(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, c *config.Config) {
			c.Zone = []string{"eu/1", "us/1", "ap/1"}[i]
		}})
		for i := range 400 {
			c.createBucket(&pb.Bucket{Name: fmt.Sprint("b", i), Datacenters: ring.Centers{"eu": 1}})
		}
		var keys []*pb.ItemKey
		for i := range 10 {
			keys = append(keys, key(fmt.Sprint("item-", i), ""))
			for _, name := range []string{"b0", "b399"} {
				c.put(i%3, &pb.PutRequest{Bucket: name, Key: keys[i], Value: fmt.Append(nil, i)})
			}
		}
		for _, step := range []struct{ target, to, first, last string }{
			{"b0", "ap", "ap", "eu"},
			{"group-of:b1", "us", "ap", "us"},
			{"group-of:b1", "eu", "ap", "eu"},
		} {
			change := replicationChange(step.target, 0)
			change.Datacenters = ring.Centers{step.to: 1}
			c.applyRingChanges(0, change)
			for name, want := range map[string]string{"b0": step.first, "b399": step.last} {
				c.Eventually(name+" is in "+want, func() bool { return c.lookUpBucket(0, name).GetDatacenters()[want] == 1 })
				c.waitBucketOnlyOnOwners(c.lookUpBucket(0, name), 1, keys)
			}
		}
		e := c.Node(0).Epoch().ForClients()
		if got := e.Columns() - ring.MaxReplicas; got != 2 {
			t.Errorf("%d groups were added, want 2", got)
		}
		if moved, _ := e.Resized(e.Columns()); moved.Made > ring.MaxReplicas {
			t.Errorf("clients get the initial replication factor %d, which is a shared group", moved.Made)
		}
	})
}
