package dynamodb

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
)

// Items can be removed from a table with a stream and an index, even if that adds records to the stream.
func TestRemovalsOnFullDisks(t *testing.T) {
	t.Parallel()
	for numFull := 1; numFull <= 3; numFull++ {
		t.Run(fmt.Sprint(numFull, " full"), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { testRemovalsOnFullDisks(t, numFull) })
		})
	}
}

func testRemovalsOnFullDisks(t *testing.T, numFull int) {
	const reserve = 16 << 20
	c := apiCaller{T: t}
	c.cluster = testcluster.New(t, testcluster.Options{
		Nodes: 3, DiskBytes: slices.Repeat([]int64{128 << 20}, 3),
		Configure: func(_ int, cfg *config.Config) { cfg.Partitions, cfg.DiskReserve = 16, reserve },
		API:       func(b *node.APIBackend) http.Handler { return New(b, http.NotFoundHandler()) },
	})
	c.transport = c.cluster.HTTPTransport()
	t.Cleanup(c.transport.CloseIdleConnections)
	table, arn := c.createStreamedTable("full", bothImages)
	c.do("UpdateTable", "%s,%s", table, addIndexOnN).wantOK()
	for _, key := range []string{"a", "b", "c", "expired"} {
		c.do("PutItem", `%s,"Item":{"k":{"S":%q},"n":{"N":"1"},%[2]q:{"N":"%d"}}`, table, key, time.Now().Unix()-1).wantOK()
	}
	c.awaitPlainItems("full")
	for i := range numFull {
		c.cluster.Disk(i).LeaveFree(reserve - 1<<20)
	}
	time.Sleep(2 * time.Second)
	if numFull > 1 {
		c.putValue(table, "new", "x").wantError(serviceUnavailable)
	}

	c.do("DeleteItem", "%s,%s", table, keyA).wantOK()
	c.do("BatchWriteItem", `"RequestItems":{"full":[{"DeleteRequest":{"Key":{"k":{"S":"b"}}}}]}`).wantOK()
	c.do("TransactWriteItems", `"TransactItems":[{"Delete":{%s,"Key":{"k":{"S":"c"}}}}]`, table).wantOK()
	c.do("UpdateTimeToLive", `%s,"TimeToLiveSpecification":{"AttributeName":"expired","Enabled":true}`, table).wantOK()
	c.cluster.Eventually("the table is empty", func() bool {
		time.Sleep(time.Second)
		return c.do("Scan", "%s", table).field("Count") == "0"
	})
	c.awaitPlainItems("full")
	s := c.newConsumer(arn)
	c.cluster.Eventually("the stream has every change", func() bool { return s.poll(c) && len(s.events) == 8 })
	c.do("DeleteTable", "%s", table).wantOK()
}
