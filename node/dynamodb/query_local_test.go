package dynamodb

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// rankedTable has one partition key, whose items a local index orders by the number r.
type rankedTable struct {
	apiCaller
	name    string
	padding string // an attribute of the items that accept stores
}

func newRankedTable(c apiCaller, name string) rankedTable {
	const key = `"KeySchema":[{"AttributeName":"k","KeyType":"HASH"},{"AttributeName":%q,"KeyType":"RANGE"}]`
	c.do("CreateTable", `"TableName":%q,"BillingMode":"PAY_PER_REQUEST",`+key+`,"AttributeDefinitions":[`+
		`{"AttributeName":"k","AttributeType":"S"},{"AttributeName":"s","AttributeType":"S"},{"AttributeName":"r","AttributeType":"N"}],`+
		`"LocalSecondaryIndexes":[{"IndexName":"byR",`+key+`,"Projection":{"ProjectionType":"ALL"}}]`, name, "s", "r").wantOK()
	must(0, c.cluster.Client().Indexes(name).Wait(c.Context(), "byR", nil))
	for i := range c.cluster.Size() {
		c.cluster.Eventually("the leaves are verified", func() bool { return !c.cluster.Node(i).Store().MerkleTrees().NeedsRecount() })
	}
	return rankedTable{apiCaller: c, name: name}
}

func rankedItem(id, rank int) string {
	return fmt.Sprintf(`{"k":{"S":"a"},"r":{"N":"%d"},"s":{"S":"%d"}}`, rank, id)
}

func (t rankedTable) firstThree() response {
	return t.do("Query", `"TableName":%q,"IndexName":"byR","ConsistentRead":true,"Limit":3,`+
		`"KeyConditionExpression":"k = :k AND r < :r","ExpressionAttributeValues":{":k":{"S":"a"},":r":{"N":"5000"}}`, t.name)
}

// countReads counts the items that the adapter reads by key, and its queries of a whole partition key.
func (t rankedTable) countReads() (items, queries *atomic.Int64) {
	items, queries = new(atomic.Int64), new(atomic.Int64)
	t.intercept(func(request any, send func() error) error {
		switch r := request.(type) {
		case *pb.BatchGetRequest:
			items.Add(int64(len(r.GetKeys())))
		case *pb.QueryRequest:
			queries.Add(1)
		}
		return send()
	})
	return items, queries
}

// accept stores count items from the given ID and rank on some nodes, like a proposal whose coordinator
// has crashed.
func (t rankedTable) accept(id, rank, count int, at time.Time, nodes ...int) {
	bucket := t.api.localTable(t.name).bucket
	ballot := causal.NewHLC(at.UnixMilli(), 0)
	var writes []storage.MergeRequest
	for i := range count {
		key := client.NewKey("a", fmt.Sprint(id+i))
		value := strings.Replace(rankedItem(id+i, rank+i), `"r":`, `"p":{"S":"`+t.padding+`"},"r":`, 1)
		state, _ := causal.Mint(causal.LastWriteWins, causal.State{}, 1, ballot, causal.Write{Value: []byte(value)})
		state.Versions[0].Paxos = &causal.PaxosMeta{Ballot: causal.Ballot{Number: uint64(ballot), Actor: 1}}
		writes = append(writes, storage.MergeRequest{
			Policy: causal.Linear, Group: bucket.ReplicationGroup, State: state,
			Key: storage.Key{
				Bucket: bucket.ID, Token: uint64(ring.TokenOf(bucket.ID, key.Partition)), Partition: key.Partition, Sort: key.Sort,
			},
		})
	}
	for _, node := range nodes {
		must(0, errors.Join(t.cluster.Node(node).Store().Merge(t.Context(), writes)...))
	}
}

func TestConsistentLocalIndex(t *testing.T) {
	runInFakeTime(t, 2, map[string]func(apiCaller){
		"cost": testLocalIndexCost, "moved item": testLocalIndexMovedItem, "unfinished write": testLocalIndexUnfinishedWrite,
		"concurrent writes": testLocalIndexConcurrentWrites, "large items": testLocalIndexLargeItems,
	})
}

func testLocalIndexCost(c apiCaller) {
	t := newRankedTable(c, "cost")
	for _, size := range []int{50, 500} {
		t.accept(0, 0, size, time.Now(), 0, 1)
		items, queries := t.countReads()
		t.firstThree().wantOK("Count=3", "Items.2.s.S=2")
		if items.Load() != 3 || queries.Load() != 0 {
			c.Errorf("3 of %d items took %d item reads and %d queries", size, items.Load(), queries.Load())
		}
	}
	items, _ := t.countReads()
	c.do("Query", `"TableName":"cost","IndexName":"byR","ConsistentRead":true,`+
		`"KeyConditionExpression":"k = :k","ExpressionAttributeValues":{":k":{"S":"a"}}`).wantOK("Count=500", "Items.499.s.S=499")
	if items.Load() != 500 {
		c.Errorf("500 items took %d item reads", items.Load())
	}
}

// A transaction reorders the items after the query has read their index entries.
func testLocalIndexMovedItem(c apiCaller) {
	t := newRankedTable(c, "moved")
	t.accept(0, 10, 9, time.Now().Add(-time.Millisecond), 0, 1)
	var moved atomic.Bool
	c.intercept(func(request any, send func() error) error {
		if _, ok := request.(*pb.BatchGetRequest); ok && !moved.Swap(true) {
			const put = `{"Put":{"TableName":"moved","Item":%s}}`
			c.onNode(1).do("TransactWriteItems", `"TransactItems":[`+put+","+put+"]", rankedItem(0, 99), rankedItem(2, 1))
		}
		return send()
	})
	t.firstThree().wantOK("Count=3", "Items.0.s.S=2", "Items.1.s.S=1", "Items.2.s.S=3")
}

// One owner holds a proposal outside the queried range, and the other has nothing. They cannot tell
// whether the proposal has replaced a chosen version within the range, so the query must read the item.
func testLocalIndexUnfinishedWrite(c apiCaller) {
	for _, tc := range []struct {
		name        string
		proposals   int
		wantQueries bool
	}{{"unwatched", 1, true}, {"watched", 1, false}, {"overflow", 100, true}} {
		t := newRankedTable(c, tc.name)
		if tc.name != "unwatched" {
			t.firstThree().wantOK("Count=0")
		}
		t.accept(0, 9000, tc.proposals, time.Now(), 0)
		_, queries := t.countReads()
		t.firstThree().wantOK("Count=0")
		chosen, _, err := c.cluster.Node(1).Store().Range(c.Context(), storage.RangeRequest{Bucket: c.api.localTable(t.name).bucket.ID})
		if err != nil || len(chosen) != tc.proposals {
			c.Errorf("%s: the query completed %d of %d proposals: %v", tc.name, len(chosen), tc.proposals, err)
		}
		if !tc.wantQueries && queries.Load() > 0 {
			c.Errorf("%s: the query read the whole partition key", tc.name)
		}
	}
}

// Items that keep moving within the queried range must each appear once.
func testLocalIndexConcurrentWrites(c apiCaller) {
	t := newRankedTable(c, "busy")
	t.accept(0, 0, 3, time.Now().Add(-time.Millisecond), 0, 1)
	var stop atomic.Bool
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop.Store(true)
	for id := range 3 {
		writers.Go(func() {
			for i := 0; !stop.Load(); i++ {
				c.onNode(id%2).do("PutItem", `"TableName":"busy","Item":%s`, rankedItem(id, i*7919%5000))
			}
		})
	}
	_, queries := t.countReads()
	for range 30 {
		got := t.firstThree().wantOK("Count=3")
		ids := map[string]bool{got.field("Items.0.s.S"): true, got.field("Items.1.s.S"): true, got.field("Items.2.s.S"): true}
		if len(ids) != 3 {
			c.Fatalf("an item is repeated in %s", got.body)
		}
	}
	c.Logf("%d of 30 queries read the whole partition key", queries.Load())
}

// Small items make a query read large batches. It must not load such a batch if larger items follow.
func testLocalIndexLargeItems(c apiCaller) {
	const small, large = 20, 40
	t := newRankedTable(c, "growing")
	t.accept(0, 0, small, time.Now().Add(-time.Millisecond), 0, 1)
	t.padding = strings.Repeat("x", 100<<10)
	t.accept(small, small, large, time.Now().Add(-time.Millisecond), 0, 1)
	t.firstThree().wantOK("Count=3")
	c.do("DeleteItem", `"TableName":"growing","Key":{"k":{"S":"a"},"s":{"S":"1"}}`).wantOK()
	var lastBatch atomic.Int64
	c.intercept(func(request any, send func() error) error {
		if r, ok := request.(*pb.BatchGetRequest); ok {
			lastBatch.Store(int64(len(r.GetKeys())))
		}
		return send()
	})
	c.do("Query", `"TableName":"growing","IndexName":"byR","ConsistentRead":true,"Select":"COUNT",`+
		`"KeyConditionExpression":"k = :k","ExpressionAttributeValues":{":k":{"S":"a"}}`).
		wantOK("Count=30", "LastEvaluatedKey.s.S=30")
	if got := lastBatch.Load(); got > firstCandidateBatch {
		c.Errorf("the large items were loaded in a batch of %d", got)
	}
}
