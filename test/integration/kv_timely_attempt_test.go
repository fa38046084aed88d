package integration

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// newClusterWithOneOwner creates the last-write-wins bucket b, and stops two owners of the partition k. The
// remaining nodes refuse every attempt without a valid promise.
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

// A batch that promises must succeed wherever its single writes would, however old its request IDs are.
func TestPromisedSloppyBatchIsNotRefused(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, db, owner, fallbacks := newClusterWithOneOwner(t)
		const ms = time.Millisecond
		for _, age := range []time.Duration{0, 49 * ms, 600 * ms, 999 * ms, 1001 * ms} {
			for _, node := range []int{owner, fallbacks[0]} {
				for _, explain := range []bool{false, true} { // with explain, each item takes the path of a single write
					newID := func() []byte {
						id, err := causal.NewRequestID(time.Now().Add(-age).UnixMilli(), rand.Reader)
						must(t, err)
						return id[:]
					}
					partition := []byte("k")
					name := fmt.Sprintf("age %v, node %d, explain %t", age, node, explain)
					kept := &pb.ItemKey{PartitionKey: partition, SortKey: []byte(name)}
					deleted := &pb.ItemKey{PartitionKey: partition, SortKey: []byte(name + ", deleted")}
					options := func() *pb.WriteOptions {
						return &pb.WriteOptions{Explain: explain, ExpiresMs: time.Now().Add(causal.PromiseLifetime).UnixMilli()}
					}

					puts, err := c.KV(node).BatchPut(t.Context(), &pb.BatchPutRequest{
						Bucket: "b", Options: options(), Items: []*pb.BatchPutItem{
							{Key: kept, Value: []byte("first"), RequestId: newID()},
							{Key: deleted, Value: []byte("set"), RequestId: newID(), Context: []byte("*")},
							{Key: kept, Value: []byte("last"), RequestId: newID()},
						},
					})
					must(t, err)
					for i, result := range puts.GetResults() {
						if result.GetError() != nil {
							t.Errorf("%s: put %d failed: %s", name, i, result.GetError().GetMessage())
						}
					}
					time.Sleep(2 * time.Second)
					deletes, err := c.KV(node).BatchDelete(t.Context(), &pb.BatchDeleteRequest{
						Bucket: "b", Options: options(), Items: []*pb.BatchDeleteItem{{Key: deleted, RequestId: newID()}},
					})
					must(t, err)
					if failure := deletes.GetResults()[0].GetError(); failure != nil {
						t.Errorf("%s: the delete failed: %s", name, failure.GetMessage())
					}

					for key, want := range map[*pb.ItemKey]string{kept: "last", deleted: ""} {
						got, err := db.Get(t.Context(), "b", client.NewKey("k", string(key.SortKey)), client.R(client.One))
						must(t, err)
						if value, _ := got.Value(); string(value) != want {
							t.Errorf("%q has the value %q, want %q", key.SortKey, value, want)
						}
					}
				}
			}
		}
	})
}
