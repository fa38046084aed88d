package dynamodb

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
)

const smallDiskReserve = 16 << 20

func newSmallDisks(t *testing.T, nodes int) apiCaller {
	c := apiCaller{T: t}
	c.cluster = testcluster.New(t, testcluster.Options{
		Nodes: nodes, DiskBytes: slices.Repeat([]int64{128 << 20}, nodes),
		Configure: func(_ int, cfg *config.Config) { cfg.Partitions, cfg.DiskReserve = 16, smallDiskReserve },
		API:       func(b *node.APIBackend) http.Handler { return New(b, http.NotFoundHandler()) },
	})
	c.transport = c.cluster.HTTPTransport()
	t.Cleanup(c.transport.CloseIdleConnections)
	return c
}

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
	c := newSmallDisks(t, 3)
	table, arn := c.createStreamedTable("full", bothImages)
	c.do("UpdateTable", "%s,%s", table, addIndexOnN).wantOK()
	for _, key := range []string{"a", "b", "c", "expired"} {
		c.do("PutItem", `%s,"Item":{"k":{"S":%q},"n":{"N":"1"},%[2]q:{"N":"%d"}}`, table, key, time.Now().Unix()-1).wantOK()
	}
	c.awaitPlainItems("full")
	for i := range numFull {
		c.cluster.Disk(i).LeaveFree(smallDiskReserve - 1<<20)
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

func TestDeleteTableFreesFullDisks(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const nodes, items, itemBytes = 3, 24, 256 << 10
		c := newSmallDisks(t, nodes)
		dropped, kept := c.createTable("dropped"), c.createTable("kept")
		c.putValue(kept, "a", "old").wantOK()
		random, value := rand.NewChaCha8([32]byte{}), make([]byte, itemBytes)
		for i := range items {
			_, _ = random.Read(value)
			c.putValue(dropped, fmt.Sprint(i), base64.StdEncoding.EncodeToString(value)).wantOK()
		}
		// A full disk causes a flush, so fill it again once the items are in tables.
		for range 2 {
			time.Sleep(5 * time.Second)
			for i := range nodes {
				c.cluster.Disk(i).LeaveFree(smallDiskReserve - 1<<20)
			}
		}
		time.Sleep(time.Minute)
		c.putValue(kept, "b", "new").wantError(serviceUnavailable)
		var before [nodes]int64
		for i := range nodes {
			before[i] = c.cluster.Disk(i).FileBytes()
		}

		c.do("DeleteTable", "%s", dropped).wantOK()
		time.Sleep(time.Minute)
		for i := range nodes {
			if freed := before[i] - c.cluster.Disk(i).FileBytes(); freed < items*itemBytes {
				t.Errorf("node %d freed %d bytes, want at least %d", i, freed, items*itemBytes)
			}
			c.onNode(i).putValue(kept, fmt.Sprint("new", i), "new").wantOK()
		}
		c.do("GetItem", "%s,%s", kept, keyA).wantOK("Item.v.S=old")
	})
}

// One item holds most of the table, and two of the five nodes do not store it.
func TestTableSizeOfUnevenItems(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const nodes = 5
		c := newSmallDisks(t, nodes)
		table := c.createTable("uneven")
		sizes := make(map[string]int)
		put := func(key string, n int) {
			c.putValue(table, key, strings.Repeat("x", n)).wantOK()
			sizes[key] = len(key) + len(fmt.Sprintf(`{"k":{"S":%q},"v":{"S":""}}`, key)) + n
		}
		check := func() {
			t.Helper()
			time.Sleep(time.Second) // for the last replica
			total := 0
			for _, size := range sizes {
				total += size
			}
			for i := range nodes {
				c.onNode(i).do("DescribeTable", "%s", table).
					wantOK(fmt.Sprint("Table.TableSizeBytes=", total), fmt.Sprint("Table.ItemCount=", len(sizes)))
			}
		}
		for i := range 20 {
			put(fmt.Sprint("small", i), 10*i)
		}
		put("a", 300_000)
		check()
		put("a", 100_000)
		check()
		c.do("DeleteItem", "%s,%s", table, keyA).wantOK()
		delete(sizes, "a")
		check()
	})
}
