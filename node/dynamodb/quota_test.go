package dynamodb

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/testcluster"
)

func TestFullTable(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "")
		table, arn := c.createStreamedTable("full", bothImages)
		for _, key := range []string{"a", "b", "c", "kept"} {
			c.putValue(table, key, "x").wantOK()
		}
		c.awaitPlainItems("full")
		must(c.cluster.Client().AlterBucket(t.Context(), "full", client.BucketChange{MaxBytes: 1}))
		time.Sleep(3 * time.Second)

		const put = `{"PutRequest":{"Item":{"k":{"S":"new"}}}}`
		c.putValue(table, "new", "x").wantError(validationError)
		c.do("BatchWriteItem", `"RequestItems":{"full":[%s]}`, put).wantError(validationError)
		c.do("TransactWriteItems", `"TransactItems":[{"Put":{%s,"Item":{"k":{"S":"new"}}}}]`, table).wantError(validationError)
		c.do("DeleteItem", "%s,%s", table, keyA).wantOK()
		c.do("BatchWriteItem", `"RequestItems":{"full":[%s,{"DeleteRequest":{"Key":{"k":{"S":"b"}}}}]}`, put).
			wantOK("UnprocessedItems.full.0.PutRequest.Item.k.S=new")
		c.do("TransactWriteItems", `"TransactItems":[{"Delete":{%s,"Key":{"k":{"S":"c"}}}}]`, table).wantOK()
		c.do("Scan", "%s", table).wantOK("Count=1")
		c.awaitPlainItems("full")
		s := c.newConsumer(arn)
		c.cluster.Eventually("the stream has every change", func() bool { return s.poll(c) && len(s.events) == 7 })
	})
}

// storeItemsOnlyQuota restarts the only node with the quota that release 0.5 would give a table.
func (c apiCaller) storeItemsOnlyQuota(table string, maxBytes uint64) {
	c.transport.CloseIdleConnections()
	c.cluster.RewriteMetadata(0, func(d *peerpb.ClusterDocument) { d.Buckets[table].Bucket.MaxBytes = maxBytes })
	time.Sleep(10 * time.Second)
}

// Under a quota of release 0.5, the stream record that is stored with a write does not count as added data.
func TestFullTableAllowsOverwrites(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "")
		table, arn := c.createStreamedTable("full", bothImages)
		c.putValue(table, "a", "xx").wantOK()
		c.putValue(table, "kept", "x").wantOK()
		c.awaitPlainItems("full")
		c.storeItemsOnlyQuota("full", 1)

		c.putValue(table, "a", "yy").wantOK()
		c.putValue(table, "a", "yyy").wantError(validationError)
		c.putValue(table, "a", "z").wantOK()
		c.do("DeleteItem", "%s,%s", table, keyA).wantOK()
		c.putValue(table, "a", "z").wantError(validationError)
		c.awaitPlainItems("full")
		s := c.newConsumer(arn)
		c.cluster.Eventually("the stream has every change", func() bool { return s.poll(c) && len(s.events) == 5 })
	})
}

func TestUpgradedQuotaIgnoresStreamUntilSetAgain(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "")
		table, _ := c.createStreamedTable("team", bothImages)
		c.putValue(table, "a", "x").wantOK()
		c.awaitPlainItems("team")
		const quota = 150 // more than the items, but less than the stream
		c.storeItemsOnlyQuota("team", quota)
		c.putValue(table, "b", "x").wantOK()
		c.awaitPlainItems("team")
		must(c.cluster.Client().AlterBucket(t.Context(), "team", client.BucketChange{MaxBytes: quota}))
		time.Sleep(3 * time.Second)
		c.putValue(table, "b", "y").wantError(validationError)
	})
}

func TestStreamCountsTowardQuota(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const quota, valueBytes = 200_000, 10_000
		c := startCluster(t, 1, "")
		db := c.cluster.Client()
		table, _ := c.createStreamedTable("full", bothImages)
		must(db.AlterBucket(t.Context(), "full", client.BucketChange{MaxBytes: quota}))
		for i := range 60 {
			c.putValue(table, "a", fmt.Sprintf("%0*d", valueBytes, i))
			time.Sleep(300 * time.Millisecond)
		}
		c.awaitPlainItems("full")
		b := must(db.ListBuckets(t.Context(), client.OnlyBucket("full"), client.WithUsage()))[0]
		if used := b.Quota.UsedBytes; used != b.Bytes+b.StreamBytes || used < quota || used > 2*quota {
			t.Errorf("%d bytes of items and %d of streams count as %+v", b.Bytes, b.StreamBytes, b.Quota)
		}
		overwrite := func() response { return c.putValue(table, "a", "smaller") }
		remove := func() response { return c.do("DeleteItem", "%s,%s", table, keyA) }
		got := c.runQueued(nil, overwrite, overwrite, remove) // a put must not pass as part of a delete
		got[0].wantError(validationError)
		got[1].wantError(validationError)
		got[2].wantOK()

		// The stream outlives the table, and counts toward the limit for its name.
		must(db.SetBucketLimit(t.Context(), "f*", client.BucketLimitChange{MaxBytes: quota / 2}))
		c.do("DeleteTable", "%s", table).wantOK()
		table, _ = c.createStreamedTable("full", bothImages)
		time.Sleep(3 * time.Second)
		c.putValue(table, "a", "x").wantError(validationError)
	})
}

// A delete passes even if it is committed together with puts that the quota rejects.
func TestFullTableAllowsBatchedDeletes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "")
		table, _ := c.createStreamedTable("full", bothImages)
		c.putValue(table, "a", "x").wantOK()
		c.putValue(table, "kept", "x").wantOK()
		c.awaitPlainItems("full")
		must(c.cluster.Client().AlterBucket(t.Context(), "full", client.BucketChange{MaxBytes: 1}))
		time.Sleep(3 * time.Second)
		grow := func() response { return c.putValue(table, "a", "larger") }
		remove := func() response { return c.do("DeleteItem", "%s,%s", table, keyA) }
		got := c.runQueued(nil, grow, remove, grow)
		got[0].wantError(validationError)
		got[1].wantOK()
		got[2].wantError(validationError)
	})
}

func TestRateQuota(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, native := startSecureNode(t)
		c = c.withAccessKey(must(native.CreateToken(t.Context(), "admin", time.Hour, client.AsAccessKey())).AccessKey())
		table, _ := c.createStreamedTable("limited", bothImages)
		must(native.SetUserQuota(t.Context(), "admin", client.UserQuotaChange{RequestsPerSecond: 1}))
		c.do("GetItem", "%s,%s", table, keyA).wantOK()
		c.do("UpdateItem", "%s,%s", table, keyA).wantOK() // its read takes the last token
		c.do("GetItem", "%s,%s", table, keyA).wantError(throttled)
		c.putValue(table, "b", "x").wantError(throttled)
		c.do("DeleteItem", "%s,%s", table, keyA).wantOK()
		c.do("BatchWriteItem", `"RequestItems":{"limited":[{"DeleteRequest":{%s}}]}`, keyA).wantOK()
		c.do("TransactWriteItems", `"TransactItems":[{"Delete":{%s,%s}}]`, table, keyA).wantOK()
		time.Sleep(3 * time.Second)
		c.do("GetItem", "%s,%s", table, keyA).wantOK()
	})
}

func TestRateQuotaOfDeletesThatRead(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, native := startSecureNode(t)
		c = c.withAccessKey(must(native.CreateToken(t.Context(), "admin", time.Hour, client.AsAccessKey())).AccessKey())
		table, _ := c.createStreamedTable("limited", bothImages)
		for _, key := range []string{"a", "b", "c"} {
			c.putValue(table, key, strings.Repeat("x", 1000)).wantOK()
		}
		must(native.SetUserQuota(t.Context(), "admin", client.UserQuotaChange{BytesPerSecond: 500}))
		const (
			fails = `"ConditionExpression":"attribute_not_exists(k)","ReturnValuesOnConditionCheckFailure":"ALL_OLD"`
			holds = `"ConditionExpression":"attribute_exists(k)"`
			keyB  = `"Key":{"k":{"S":"b"}}`
		)
		check := fmt.Sprintf(`"TransactItems":[{"ConditionCheck":{%s,%s,%s}},{"Delete":{%[1]s,%[4]s}}]`, table, keyA, fails, keyB)
		c.do("DeleteItem", "%s,%s,%s", table, keyA, fails).wantError(conditionFailed)
		// Each request waits until the item that its predecessor read is paid for.
		delayed := func(operation, members string, args ...any) response {
			t.Helper()
			start := time.Now()
			reply := c.do(operation, members, args...)
			if took := time.Since(start); took < time.Second {
				t.Errorf("%s took only %v", operation, took)
			}
			return reply
		}
		delayed("DeleteItem", "%s,%s,%s", table, keyA, fails).wantError(conditionFailed)
		delayed("TransactWriteItems", "%s", check).wantError(transactionCanceled)
		delayed("TransactWriteItems", `"TransactItems":[{"Delete":{%s,%s,%s}}]`, table, keyB, holds).wantOK()
		time.Sleep(20 * time.Second)
		c.do("DeleteItem", `%s,"Key":{"k":{"S":"c"}},"ReturnValues":"ALL_OLD"`, table).wantOK("Attributes.k.S=c")
		delayed("DeleteItem", `%s,%s,%s,"ReturnValues":"ALL_OLD"`, table, keyA, holds).wantOK("Attributes.k.S=a")
	})
}

// A group commit must neither exempt the writes that follow a delete, nor reject the deletes that follow
// a write.
func TestRateQuotaInSharedCommit(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, native := startSecureCluster(t, 2)
		c = c.withAccessKey(must(native.CreateToken(t.Context(), "admin", time.Hour, client.AsAccessKey())).AccessKey())
		table, _ := c.createStreamedTable("limited", bothImages)
		must(native.SetUserQuota(t.Context(), "admin", client.UserQuotaChange{BytesPerSecond: 100}))
		time.Sleep(5 * time.Second)
		c.cluster.SetDistance([]int{0}, []int{1}, 20*time.Millisecond) // writes queue up behind their leader
		c.putValue(table, "b", strings.Repeat("x", 1000)).wantOK()
		workers.ParallelFor(64, func(i int) {
			time.Sleep(time.Duration(i) * time.Millisecond)
			if i%2 == 0 {
				c.do("DeleteItem", "%s,%s", table, keyA).wantOK()
			} else {
				c.do("UpdateItem", "%s,%s", table, keyA).wantError(throttled)
			}
		})
	})
}
