package dynamodb

import (
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
)

var storageReadBytesPattern = regexp.MustCompile(`(?m)^starling_storage_read_bytes_total (\S+)$`)

// storageReadBytes returns the bytes that the first node has read from its storage engine.
func (c apiCaller) storageReadBytes() float64 {
	reply := must(c.cluster.HTTPClient().Get("http://" + c.cluster.HTTPAddr(0) + "/metrics"))
	defer reply.Body.Close()
	return must(strconv.ParseFloat(string(storageReadBytesPattern.FindSubmatch(must(io.ReadAll(reply.Body)))[1]), 64))
}

// fillPartitionKey writes items with the key ("a", s) and the index key x = s to a table of createSortedTable.
func (c apiCaller) fillPartitionKey(name string, numItems, valueBytes int) {
	items := make([]client.PutItem, numItems)
	for s := range items {
		items[s].Value = fmt.Appendf(nil, `{"k":{"S":"a"},"s":{"N":"%d"},"v":{"S":%q},"x":{"N":"%[1]d"}}`,
			s, strings.Repeat("v", valueBytes))
		items[s].Key = client.Key{Partition: []byte("a"), Sort: attr.Int(int64(s)).KeyBytes()}
	}
	for _, outcome := range c.cluster.Client().BatchSet(c.Context(), name, items) {
		must(0, outcome.Err)
	}
}

// A page that ends at its size limit must read little more than its own items, in a few calls.
func TestFullPageReadsWhatItReturns(t *testing.T) {
	tests := map[string]func(apiCaller){}
	for _, valueBytes := range []int{1000, 10_000, 50_000} {
		tests[fmt.Sprint(valueBytes)] = func(c apiCaller) { testFullPageReads(c, valueBytes) }
	}
	runInFakeTime(t, 1, tests)
}

func testFullPageReads(c apiCaller, valueBytes int) {
	const inA = `,"KeyConditionExpression":"k = :k","ExpressionAttributeValues":{":k":{"S":"a"}}`
	table := c.createSortedTable("pages")
	c.fillPartitionKey("pages", 3*maxPageBytes/valueBytes, valueBytes)
	var numCalls atomic.Int64
	c.intercept(func(_ any, send func() error) error {
		numCalls.Add(1)
		return send()
	})
	for _, read := range []struct{ name, operation, members string }{
		{"query", "Query", inA},
		{"reverse query", "Query", inA + `,"ScanIndexForward":false`},
		{"index query", "Query", inA + `,"IndexName":"local","Select":"ALL_ATTRIBUTES"`},
		{"scan", "Scan", ""},
	} {
		numCalls.Store(0)
		before := c.storageReadBytes()
		var page pageOutput
		must(0, json.Unmarshal([]byte(c.do(read.operation, "%s%s", table, read.members).body), &page))
		// The records that are counted also hold keys and causal histories.
		ratio := (c.storageReadBytes() - before) / maxPageBytes
		if page.Count*valueBytes < maxPageBytes*9/10 || page.LastEvaluatedKey == nil || ratio > 1.5 || numCalls.Load() > 2 {
			c.Errorf("the %s returned %d items, and read %.2f times a page in %d calls", read.name, page.Count, ratio, numCalls.Load())
		}
	}
}

func TestWantedBytesFollowTheRatioOfStoredBytes(t *testing.T) {
	for _, c := range []struct{ evaluated, received, want int }{
		{0, 0, maxPageBytes},
		{0, 1000, maxPageBytes},
		{maxPageBytes / 4, maxPageBytes / 4, maxPageBytes * 3 / 4},
		{maxPageBytes / 4, maxPageBytes, 3 * maxPageBytes},
		{maxPageBytes + 1, 2 * maxPageBytes, 0},
	} {
		p := page{evaluatedBytes: c.evaluated, receivedBytes: c.received}
		p.estimateWantedBytes()
		if got := p.wantedBytes.Load() - extraWantedBytes; got != int64(c.want) {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
