package dynamodb

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestBatchGet(t *testing.T) {
	runInFakeTime(t, 3, map[string]func(apiCaller){
		"one call per table": testBatchGetCalls, "large items": testBatchGetOfLargeItems, "stalled": testStalledBatchGet,
	})
}

// putNumberedItems writes the items "0", "1" and so on, and returns their part of RequestItems.
func (c apiCaller) putNumberedItems(table string, numItems, valueBytes int) string {
	c.Helper()
	keys := make([]string, numItems)
	for i := range keys {
		c.putValue(fmt.Sprintf(`"TableName":%q`, table), fmt.Sprint(i), strings.Repeat("x", valueBytes)).wantOK()
		keys[i] = fmt.Sprintf(`{"k":{"S":"%d"}}`, i)
	}
	return fmt.Sprintf(`%q:{"Keys":[%s]}`, table, strings.Join(keys, ","))
}

// countReads counts the adapter's calls of Get and BatchGet.
func (c apiCaller) countReads() (numGets, numBatches *atomic.Int64) {
	numGets, numBatches = new(atomic.Int64), new(atomic.Int64)
	c.intercept(func(request any, send func() error) error {
		switch request.(type) {
		case *pb.GetRequest:
			numGets.Add(1)
		case *pb.BatchGetRequest:
			numBatches.Add(1)
		}
		return send()
	})
	return numGets, numBatches
}

func testBatchGetCalls(c apiCaller) {
	const numTables = batchGetConcurrency + 1
	var requests, want []string
	for i := range numTables {
		name := fmt.Sprint("table", i)
		table := c.createTable(name)
		requests = append(requests, c.putNumberedItems(name, 3, i+1))
		c.do("DeleteItem", `%s,"Key":{"k":{"S":"1"}}`, table).wantOK()
		want = append(want, fmt.Sprintf(`Responses.%s=[{"k":{"S":"0"},"v":{"S":%q}},{"k":{"S":"2"},"v":{"S":%[2]q}}]`,
			name, strings.Repeat("x", i+1)))
	}
	numGets, numBatches := c.countReads()
	c.do("BatchGetItem", `"RequestItems":{%s}`, strings.Join(requests, ",")).wantOK(append(want, "UnprocessedKeys={}")...)
	if numGets.Load() != 0 || numBatches.Load() != numTables {
		c.Errorf("%d tables took %d batches and %d single reads", numTables, numBatches.Load(), numGets.Load())
	}
}

// The items that exceed the limit on unreserved memory must be read singly, not left unprocessed.
func testBatchGetOfLargeItems(c apiCaller) {
	const numItems, valueBytes = 12, 400_000
	c.createTable("large")
	request := c.putNumberedItems("large", numItems, valueBytes)
	numGets, _ := c.countReads()
	c.do("BatchGetItem", `"RequestItems":{%s}`, request).wantOK(fmt.Sprint("Responses.large.#=", numItems))
	if want := int64(numItems - maxUnreservedBatchBytes/valueBytes); numGets.Load() != want {
		c.Errorf("%d items were read singly, want %d", numGets.Load(), want)
	}
}

// A slow batch must leave time to read its items singly.
func testStalledBatchGet(c apiCaller) {
	c.createTable("stalled")
	request := c.putNumberedItems("stalled", 2, 1)
	c.cluster.SetDistance([]int{0}, []int{1, 2}, 2*maxBatchGetWait)
	c.intercept(func(request any, send func() error) error {
		defer c.cluster.SetDistance([]int{0}, []int{1, 2}, 0)
		start := time.Now()
		err := send()
		if _, ok := request.(*pb.BatchGetRequest); ok && time.Since(start) > maxBatchGetWait {
			c.Errorf("the batch took %v", time.Since(start))
		}
		return err
	})
	c.do("BatchGetItem", `"RequestItems":{%s}`, request).wantOK("Responses.stalled.#=2")
}

// An item that is read singly after a batch must count as one request, and pay for its value.
func TestBatchGetChargesEachItemOnce(t *testing.T) {
	const numItems, valueBytes = 20, 400_000
	for name, quota := range map[string]client.UserQuotaChange{
		"requests": {RequestsPerSecond: 1}, "bytes": {BytesPerSecond: valueBytes},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c, native := startSecureNode(t)
				c = c.withAccessKey(must(native.CreateToken(t.Context(), "admin", time.Hour, client.AsAccessKey())).AccessKey())
				table := c.createTable("limited")
				request := c.putNumberedItems("limited", numItems, valueBytes)
				must(native.SetUserQuota(t.Context(), "admin", quota))
				c.do("BatchGetItem", `"RequestItems":{%s}`, request).wantOK("UnprocessedKeys={}")
				time.Sleep((numItems - 4) * time.Second)
				c.do("GetItem", "%s,%s", table, keyA).wantError(throttled)
				time.Sleep(5 * time.Second)
				c.do("GetItem", "%s,%s", table, keyA).wantOK()
			})
		})
	}
}
