package dynamodb

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/config"
)

// Each write fits in a value with its record, but the batch of them does not.
func TestBatchAboveValueLimit(t *testing.T) {
	withFakeTime(t, func(_ int, cfg *config.Config) { cfg.MaxValueBytes = 64 << 10 }, testBatchAboveValueLimit)
}

func testBatchAboveValueLimit(c *fakeTimeCluster) {
	table, arn := c.createStreamedTable("small", bothImages)
	responses := make([]response, 8)
	workers.ParallelFor(len(responses), func(i int) { responses[i] = c.putValue(table, "a", strings.Repeat(fmt.Sprint(i), 15_000)) })
	for _, r := range responses {
		r.wantOK()
	}
	c.wantRecords(arn, 2*time.Second, len(responses))
}

// Pending records do not count toward DynamoDB's limit of 4 MB on a transaction.
func TestTransactionOnBacklogs(t *testing.T) { withFakeTime(t, nil, testTransactionOnBacklogs) }

func testTransactionOnBacklogs(c *fakeTimeCluster) {
	table, arn := c.createStreamedTable("bulky", bothImages)
	write := func(digit string) response {
		var puts []string
		for i := range 5 {
			puts = append(puts, fmt.Sprintf(`{"Put":{%s,"Item":{"k":{"S":"%d"},"v":{"S":%q}}}}`, table, i, strings.Repeat(digit, 300_000)))
		}
		return c.do("TransactWriteItems", `"TransactItems":[%s]`, strings.Join(puts, ","))
	}
	resume := c.stallPublishers()
	write("1").wantOK()
	write("2").wantOK()
	write("3").wantOK()
	resume()
	c.wantRecords(arn, 2*time.Second, 15)
}

// A publisher outside the table's home would pay a long round trip for each of its steps.
func TestPublishersRunInTheHome(t *testing.T) {
	zones := []string{"east/a", "east/b", "west/a"}
	withFakeTime(t, func(i int, cfg *config.Config) { cfg.Zone = zones[i] }, func(c *fakeTimeCluster) {
		for i := range 2 {
			c.network.SetDistance(hostOf(i), hostOf(2), 150*time.Millisecond)
		}
		placement := client.Datacenters{"east": 2, "west": 1}
		must(0, c.api.client.SetBucketDefaults(c.api.node.InternalContext(c.Context()), client.BucketDefaults{Datacenters: placement}))
		for i := range 3 {
			table, arn := c.createStreamedTable(fmt.Sprint("homed", i), bothImages)
			time.Sleep(2 * time.Second)
			const writes = 100
			for key := range writes {
				c.putValue(table, fmt.Sprint(key), "v").wantOK()
			}
			c.wantRecords(arn, time.Second, writes)
		}
	})
}

// Logs count toward the limit on buckets, so an operator must be able to drop those of deleted tables.
func TestDropLogOfDeletedTable(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		table, _ := c.createStreamedTable("gone", bothImages)
		name := c.api.localTable("gone").log().bucket()
		native := client.Gateway(c.api.node.Conn)
		ctx := c.api.node.InternalContext(c.Context())
		if err := native.DropBucket(ctx, name); !errors.Is(err, client.ErrInvalidArgument) {
			c.Fatalf("dropping the log of a table returned %v", err)
		}
		c.do("DeleteTable", "%s", table).wantOK()
		if err := native.DropBucket(ctx, name); err != nil {
			c.Fatal(err)
		}
		time.Sleep(2 * standbyInterval)
		c.doStreams("ListStreams", "").wantOK("Streams.#=0")
	})
}

func TestNativeDropPublishesPendingRecords(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		native := client.Gateway(c.api.node.Conn)
		ctx := c.api.node.InternalContext(c.Context())
		table, arn := c.createStreamedTable("drained", bothImages)
		resume := c.stallPublishers()
		c.putValue(table, "a", "1").wantOK()
		time.AfterFunc(time.Second, resume)
		if err := native.DropBucket(ctx, "drained"); err != nil {
			c.Fatal(err)
		}
		time.Sleep(2 * standbyInterval)
		if s := c.newConsumer(arn); !s.poll(c.apiCaller) || !s.hasEnded() || len(s.events) != 1 {
			c.Errorf("the stream of the dropped table has %d records, want 1", len(s.events))
		}

		table, _ = c.createStreamedTable("stuck", bothImages)
		c.stallPublishers()
		c.putValue(table, "a", "1").wantOK()
		if err := native.DropBucket(ctx, "stuck"); err == nil || errors.Is(err, client.ErrOutcomeUnknown) {
			c.Fatalf("dropping a table with unpublished records returned %v", err)
		}
		if err := native.DropBucket(ctx, "stuck"); err != nil {
			c.Errorf("the second drop returned %v", err)
		}
	})
}
