package dynamodb

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/index"
)

func TestMigration(t *testing.T) {
	runInFakeTime(t, 1, map[string]func(apiCaller){
		"invalid index keys": testCopiedInvalidIndexKeys, "stream order": testNewestStreamIsFirst,
		"prepared stream": testDisabledStreamKeepsItsIndex,
	})
}

func testCopiedInvalidIndexKeys(c apiCaller) {
	table := c.createTable("copy")
	c.do("UpdateTable", `%s,"AttributeDefinitions":[{"AttributeName":"v","AttributeType":"S"},
		{"AttributeName":"s","AttributeType":"S"}],"GlobalSecondaryIndexUpdates":[{"Create":{"IndexName":"by-v",
		"KeySchema":[{"AttributeName":"v","KeyType":"HASH"},{"AttributeName":"s","KeyType":"RANGE"}],
		"Projection":{"ProjectionType":"ALL"}}}]`, table).wantOK()
	scan := func() response { return c.do("Scan", `%s,"IndexName":"by-v"`, table) }
	c.cluster.Eventually("the index is built", func() bool { return scan().field("Count") == "0" })
	set := func(name, value string) response {
		return c.do("UpdateItem", `%s,%s,"AttributeUpdates":{%q:{"Value":%s}}`, table, keyA, name, value)
	}
	text := func(size int) string { return fmt.Sprintf(`{"S":%q}`, strings.Repeat("x", size)) }
	for _, invalid := range []string{`{"NULL":true}`, `{"N":"7"}`, text(0), text(2049), text(20_000)} {
		item := `{"k":{"S":"a"},"s":{"S":"1"},"v":` + invalid + `}`
		// Import and undo write through the native API.
		must(c.cluster.Client().Put(c.Context(), "copy", client.Key{Partition: []byte("a")}, []byte(item)))
		set("other", text(1)).wantOK()
		set("s", text(1)).wantOK()
		scan().wantOK("Count=0")
		for segment := range 2 {
			c.do("Scan", `%s,"IndexName":"by-v","TotalSegments":2,"Segment":%d`, table, segment).wantOK("Count=0", "ScannedCount=0")
		}

		c.do("PutItem", `%s,"Item":%s`, table, item).wantError(validationError)
		c.do("BatchWriteItem", `"RequestItems":{"copy":[{"PutRequest":{"Item":%s}}]}`, item).wantError(validationError)
		transaction := c.do("TransactWriteItems", `"TransactItems":[{"Put":{%s,"Item":%s}}]`, table, item)
		if strings.HasPrefix(invalid, `{"S"`) {
			transaction.wantError(validationError)
		} else {
			transaction.wantError(transactionCanceled, "CancellationReasons.0.Code=ValidationError")
		}
		set("s", invalid).wantError(validationError)
		set("v", `{"BOOL":true}`).wantError(validationError)

		set("v", text(1)).wantOK()
		scan().wantOK("Count=1")
		set("v", invalid).wantError(validationError)
	}
}

func testNewestStreamIsFirst(c apiCaller) {
	var want []string
	for _, name := range []string{"stream", "stream", "orders", "orders", "orders"} {
		table, arn := c.createStreamedTable(name, "KEYS_ONLY")
		want = slices.Insert(want, 0, arn)
		c.do("DeleteTable", "%s", table).wantOK()
		time.Sleep(time.Second) // gives the next stream another label
	}
	for params, want := range map[string][]string{"": want, `,"TableName":"stream"`: want[3:]} {
		var got []string
		for after := ""; len(got) <= len(want); {
			page := c.doStreams("ListStreams", `"Limit":1%s%s`, params, after).wantOK("Streams.#=1")
			got = append(got, fmt.Sprintf(`"StreamArn":%q`, page.field("Streams.0.StreamArn")))
			if page.field("LastEvaluatedStreamArn") == "" {
				break
			}
			after = fmt.Sprintf(`,"ExclusiveStartStreamArn":%q`, page.field("LastEvaluatedStreamArn"))
		}
		if !slices.Equal(got, want) {
			c.Errorf("got %s, want %s", got, want)
		}
	}
	// A page can start after a stream that no longer exists.
	c.doStreams("ListStreams", `"ExclusiveStartStreamArn":"%sorders/stream/2000"`, arnPrefix).wantOK("Streams.#=2")
}

// The migration guide relies on this to keep the pass over the table out of the cut-over.
func testDisabledStreamKeepsItsIndex(c apiCaller) {
	table := c.createTable("copy")
	first := c.do("UpdateTable", "%s,%s", table, enableStream("KEYS_ONLY")).wantOK().streamParam()
	c.awaitStreamStatus(first, "ENABLED")
	c.do("UpdateTable", "%s,%s", table, disableStream).wantOK()
	c.awaitStreamStatus(first, "DISABLED")
	must(c.cluster.Client().Put(c.Context(), "copy", client.Key{Partition: []byte("a")}, []byte(`{"k":{"S":"a"},"v":{"S":"1"}}`)))
	time.Sleep(time.Minute) // lets the node drop unused indexes
	prepared := c.api.localTable("copy").bucket
	if !slices.Contains(prepared.StoredIndexes(), prepared.StreamIndex) {
		c.Fatal("the disabled stream has no index")
	}
	must(c.api.node.StreamCandidates(c.Context(), prepared, index.Range{}, 1))
	second := c.do("UpdateTable", "%s,%s", table, enableStream(bothImages)).wantOK().streamParam()
	c.awaitStreamStatus(second, "ENABLED")
	if c.api.localTable("copy").bucket.StreamIndex.ID != prepared.StreamIndex.ID {
		c.Error("the second stream has built another index")
	}
	c.putValue(table, "a", "2").wantOK()
	c.newConsumer(second).want(c, "MODIFY 1>2")
}
