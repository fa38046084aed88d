package dynamodb

import (
	"testing"
	"time"

	"github.com/starling-db/starling/client"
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
		c.do("GetItem", "%s,%s", table, keyA).wantError(throttled)
		time.Sleep(3 * time.Second)
		c.do("GetItem", "%s,%s", table, keyA).wantOK()
	})
}
