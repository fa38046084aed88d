package integration

import (
	"strconv"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// newClusterWithOneOwner creates the last-write-wins bucket b, and stops two owners of the partition k. The
// remaining nodes reject every first attempt that seems to have timed out.
func newClusterWithOneOwner(t *testing.T) (c *testcluster.Cluster, db *client.Client, owner int, fallbacks []int) {
	c = testcluster.New(t, testcluster.Options{Nodes: 5})
	db = c.Client()
	_, _, err := db.CreateBucket(t.Context(), client.Bucket{Name: "b", Conflict: client.ConflictLWW})
	must(t, err)
	owners, fallbacks := c.Owners("b", []byte("k"))
	c.Stop(owners[0])
	c.Stop(owners[1])
	c.SetDistance(owners[2:], fallbacks, 2*time.Millisecond)
	c.SetDistance(fallbacks[:1], fallbacks[1:], 2*time.Millisecond)
	time.Sleep(10 * time.Second)
	return c, db, owners[2], fallbacks
}

func TestSloppyPutToleratesClockOffset(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, db, owner, _ := newClusterWithOneOwner(t)
		put := func(key string) {
			_, err := db.Put(t.Context(), "b", client.NewKey(key, ""), nil)
			must(t, err)
		}
		for i := range 300 { // the client shortens its attempts to 100 ms
			put(strconv.Itoa(i))
		}
		c.SetClockOffset(owner, 300*time.Millisecond)
		put("k")
	})
}

func TestSloppyBatchOutlastsItsRequestIDs(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, db, owner, fallbacks := newClusterWithOneOwner(t)
		c.SetDistance([]int{owner}, fallbacks, 600*time.Millisecond)
		items := make([]client.PutItem, 1000)
		for i := range items {
			items[i].Key = client.NewKey("k", strconv.Itoa(i))
		}
		for _, outcome := range db.BatchPut(t.Context(), "b", items, client.Timeout(5*time.Minute)) {
			must(t, outcome.Err)
		}
	})
}
