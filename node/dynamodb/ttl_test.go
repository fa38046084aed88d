package dynamodb

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// sweepConn counts the scans of a sweep, and the items that it reads in other ways.
type sweepConn struct {
	grpc.ClientConnInterface
	scans, items atomic.Int64
	failIndex    bool
}

func (c *sweepConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	err := c.ClientConnInterface.Invoke(ctx, method, in, out, opts...)
	switch reply := out.(type) {
	case *pb.BatchGetResponse:
		c.items.Add(int64(len(reply.GetResults())))
	case *pb.QueryIndexResponse:
		c.items.Add(int64(len(reply.GetItems())))
		if c.failIndex {
			return errOverloadedFault
		}
	}
	return err
}

func (c *sweepConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	c.scans.Add(1)
	return c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
}

func TestTTLReadsOnlyExpiredItems(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 2, "")
		name := c.createTable("expiring")
		const setTTL = `%s,"TimeToLiveSpecification":{"AttributeName":"e/~","Enabled":%t}`
		c.do("UpdateTimeToLive", setTTL, name, true).wantOK()
		table := c.api.localTable("expiring")
		id := storage.IndexID{Bucket: table.bucket.ID, Index: table.bucket.ExpiryIndex.ID}
		progress := func(node int) float64 { return c.cluster.Node(node).Store().Indexes().Progress()[id] }
		c.cluster.Eventually("the index is built", func() bool { return progress(0) == 1 && progress(1) == 1 })
		if len(table.bucket.Indexes) > 0 {
			t.Error("the expiry index occupies an index slot")
		}
		put := func(prefix string, n int, ttl time.Duration) {
			for i := range n {
				c.do("PutItem", `%s,"Item":{"k":{"S":"%s%d"},"e/~":{"N":"%d"}}`, name, prefix, i, time.Now().Add(ttl).Unix()).wantOK()
			}
		}
		conn := &sweepConn{ClientConnInterface: c.api.node.Conn}
		a := &api{node: c.api.node, client: client.Gateway(conn)}
		sweep := func(batch sweepBatch) { must(batch(t.Context(), table, new(sweepProgress))) }
		for _, size := range []int{5, 50} {
			put("live", size, time.Hour)
			sweep(a.sweepOwnBatch)
			sweep(a.sweepOverdueBatch)
			if conn.scans.Load() > 0 || conn.items.Load() > 0 {
				t.Fatalf("an idle poll of %d items made %d scans and read %d items", size, conn.scans.Load(), conn.items.Load())
			}
		}

		put("due", 20, -time.Hour)
		sweep(a.sweepOwnBatch)
		var own int64
		for i := range 20 {
			if owners, _ := c.cluster.Owners("expiring", fmt.Append(nil, "due", i)); owners[0] == 0 {
				own++
				c.do("GetItem", `%s,"Key":{"k":{"S":"due%d"}}`, name, i).wantOK("Item=")
			}
		}
		if conn.items.Load() > own {
			t.Errorf("the node read %d items, but is the first owner of %d", conn.items.Load(), own)
		}
		sweep(a.sweepOverdueBatch)
		c.do("Scan", "%s", name).wantOK("Count=50")

		put("due", 2, -time.Hour)
		conn.failIndex = true
		sweep(a.sweepOverdueBatch)
		c.do("Scan", "%s", name).wantOK("Count=50")

		c.do("UpdateTimeToLive", setTTL, name, false).wantOK()
		c.cluster.Eventually("the index is dropped", func() bool { return progress(0) == 0 && progress(1) == 0 })
	})
}

// Two of five nodes hold a majority of some items' replicas, but do not hear that TTL was disabled.
func TestMinorityDoesNotExpireItems(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 5, "")
		name := c.createTable("expiring")
		const setTTL = `%s,"TimeToLiveSpecification":{"AttributeName":"e","Enabled":%t}`
		c.do("UpdateTimeToLive", setTTL, name, true).wantOK()
		owners, key := []int{0}, 0
		for ; owners[0] == 0 || owners[1] == 0; owners, _ = c.cluster.Owners("expiring", fmt.Append(nil, key)) {
			key++
		}
		c.do("PutItem", `%s,"Item":{"k":{"S":"%d"},"e":{"N":"%d"}}`, name, key, time.Now().Unix()+30).wantOK()
		time.Sleep(10 * time.Second) // the nodes build the expiry index
		for i := range 5 {
			if i != owners[0] && i != owners[1] {
				c.cluster.CutLinkBothWays(i, owners[0])
				c.cluster.CutLinkBothWays(i, owners[1])
			}
		}
		c.do("UpdateTimeToLive", setTTL, name, false).wantOK()
		time.Sleep(40 * time.Second)
		c.cluster.Heal()
		c.cluster.WaitReady()
		time.Sleep(2 * sweepRetryDelay)
		c.do("Scan", "%s", name).wantOK("Count=1")
	})
}
