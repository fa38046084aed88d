package dynamodb

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/dynamodb/attr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// outageTable has the key (k, s), the local index "local" on (k, g), and the global indexes "global" on
// g and "inverted" on (g, k). The attribute k is a number.
type outageTable struct {
	apiCaller
	owners [][]int // by value of k
}

func newOutageTable(c apiCaller, numKeys int) outageTable {
	const (
		hash  = `"KeySchema":[{"AttributeName":%q,"KeyType":"HASH"}]`
		both  = `"KeySchema":[{"AttributeName":%q,"KeyType":"HASH"},{"AttributeName":%q,"KeyType":"RANGE"}]`
		named = `{"IndexName":%q,"Projection":{"ProjectionType":"ALL"},`
	)
	c.do("CreateTable", `"TableName":"outage","BillingMode":"PAY_PER_REQUEST",`+both+`,"AttributeDefinitions":[`+
		`{"AttributeName":"k","AttributeType":"N"},{"AttributeName":"s","AttributeType":"S"},{"AttributeName":"g","AttributeType":"S"}],`+
		`"LocalSecondaryIndexes":[`+named+both+`}],"GlobalSecondaryIndexes":[`+named+hash+"},"+named+both+"}]",
		"k", "s", "local", "k", "g", "global", "g", "inverted", "g", "k").wantOK()
	for _, name := range []string{"local", "global", "inverted"} {
		must(0, c.cluster.Client().Indexes("outage").Wait(c.Context(), name, nil))
	}
	t := outageTable{apiCaller: c}
	for k := range numKeys {
		owners, _ := c.cluster.Owners("outage", attr.Value{Type: attr.Number, Text: fmt.Sprint(k)}.KeyBytes())
		t.owners = append(t.owners, owners)
	}
	return t
}

func (t outageTable) put(k int, g string) {
	t.Helper()
	t.do("PutItem", `"TableName":"outage","Item":{"k":{"N":"%d"},"s":{"S":"s"},"g":{"S":%q}}`, k, g).wantOK()
}

func (t outageTable) queryGlobal(g, more string) response {
	return t.do("Query", `"TableName":"outage","IndexName":"global","KeyConditionExpression":"g = :g",`+
		`"ExpressionAttributeValues":{":g":{"S":%q}}%s`, g, more)
}

// queryKey selects the items whose g is "x", and compares their k with a number that is not normalized.
func (t outageTable) queryKey(indexName, operator string, k int, consistent bool) response {
	return t.do("Query", `"TableName":"outage","IndexName":%q,"KeyConditionExpression":"g = :g AND k %s :k",`+
		`"ExpressionAttributeValues":{":g":{"S":"x"},":k":{"N":"%d.0"}},"ConsistentRead":%t`, indexName, operator, k, consistent)
}

func (t outageTable) hasMajority(k int, down []int) bool {
	return len(slices.DeleteFunc(slices.Clone(t.owners[k]), func(i int) bool { return slices.Contains(down, i) })) >= 2
}

// remoteKey returns a key that the first node does not own, and its owners.
func (t outageTable) remoteKey() (k int, owners []int) {
	k = slices.IndexFunc(t.owners, func(owners []int) bool { return !slices.Contains(owners, 0) })
	return k, t.owners[k]
}

// fill stores the items that keep their majority in each of the outages, and returns their keys.
func (t outageTable) fill(outages ...[]int) (keys []int) {
	for k := range t.owners {
		if !slices.ContainsFunc(outages, func(down []int) bool { return !t.hasMajority(k, down) }) {
			t.put(k, "x")
			keys = append(keys, k)
		}
	}
	if len(keys) < 2 {
		t.Fatalf("only the keys %v keep their majority", keys)
	}
	return keys
}

func (t outageTable) crash(nodes []int) {
	for _, i := range nodes {
		t.cluster.Crash(i)
	}
}

func (t outageTable) isDead(i int) bool {
	return t.cluster.Liveness(i, t.node) == pb.Liveness_LIVENESS_DEAD
}

func (t outageTable) wantDegradedQueries(want int) {
	t.Helper()
	reply := must(t.cluster.HTTPClient().Get("http://" + t.cluster.HTTPAddr(t.node) + "/metrics"))
	defer reply.Body.Close()
	_, rest, _ := strings.Cut(string(must(io.ReadAll(reply.Body))), "\nstarling_index_degraded_queries_total ")
	if got, _, _ := strings.Cut(rest, "\n"); got != strconv.Itoa(want) {
		t.Errorf("the metric counts %q degraded queries, want %d", got, want)
	}
}

func TestIndexesDuringOutage(t *testing.T) {
	runInFakeTime(t, 6, map[string]func(apiCaller){
		"partition key": testQueryOfPartitionKeyNeedsOnlyItsOwners, "paging": testPagingAcrossSurvivors,
		"stale survivor": testStaleSurvivor, "strict readers": testStrictIndexReaders, "PartiQL": testIndexStatementsDuringOutage,
	})
}

func testQueryOfPartitionKeyNeedsOnlyItsOwners(c apiCaller) {
	t := newOutageTable(c, 128)
	_, down := t.remoteKey()
	keys := t.fill(down)
	t.queryKey("inverted", ">=", 0, false).wantOK(fmt.Sprint("Count=", len(keys)))
	t.crash(down)
	for _, k := range keys {
		t.queryKey("local", "=", k, false).wantOK("Count=1")
		t.queryKey("inverted", "=", k, false).wantOK("Count=1")
	}
	t.queryGlobal("x", "").wantError(serviceUnavailable) // one partition has no survivor
	t.wantDegradedQueries(0)
}

func testPagingAcrossSurvivors(c apiCaller) {
	t := newOutageTable(c, 128)
	_, owners := t.remoteKey()
	keys := t.fill(owners[:2], owners[1:])
	healthy := t.queryGlobal("x", "").wantOK(fmt.Sprint("Count=", len(keys)))
	t.wantDegradedQueries(0)

	t.crash(owners[:2])
	t.do("Scan", `"TableName":"outage","IndexName":"global"`).wantOK("Items=" + healthy.field("Items"))
	first := t.queryGlobal("x", `,"Limit":1`).wantOK("Items.0=" + healthy.field("Items.0"))
	t.cluster.Start(owners[0])
	t.cluster.WaitReady()
	t.cluster.Crash(owners[2])
	rest := t.queryGlobal("x", `,"ExclusiveStartKey":`+first.field("LastEvaluatedKey")).wantOK(fmt.Sprint("Count=", len(keys)-1))
	for i := range len(keys) - 1 {
		rest.wantOK(fmt.Sprintf("Items.%d=%s", i, healthy.field(fmt.Sprint("Items.", i+1))))
	}
	t.wantDegradedQueries(3)
}

// The survivor has missed a change of the index key, so its copy of the item must not be returned.
func testStaleSurvivor(c apiCaller) {
	t := newOutageTable(c, 128)
	k, owners := t.remoteKey()
	t.put(k, "old")
	synctest.Wait()
	t.cluster.Stop(owners[2])
	t.node = owners[0] // any hint is lost with this node
	t.put(k, "new")
	t.node = 0
	t.crash(owners[:2])
	t.cluster.Start(owners[2])
	t.cluster.WaitReady()
	t.queryGlobal("old", "").wantError(serviceUnavailable)
	t.queryGlobal("new", "").wantOK("Count=0")
	t.wantDegradedQueries(1)

	t.cluster.Start(owners[0])
	t.cluster.WaitReady()
	t.queryGlobal("old", "").wantOK("Count=0")
	t.queryGlobal("new", "").wantOK("Count=1")
}

// The table is empty, so each of these reads would succeed if it relied on a survivor.
func testStrictIndexReaders(c apiCaller) {
	t := newOutageTable(c, 128)
	t.do("UpdateTimeToLive", `"TableName":"outage","TimeToLiveSpecification":{"AttributeName":"e","Enabled":true}`).wantOK()
	t.createStreamedTable("streamed", bothImages)
	ctx := t.api.node.InternalContext(t.Context())
	sweepUsesIndex := func() bool {
		var p sweepProgress
		_, _ = t.api.sweepOverdueBatch(ctx, t.api.localTable("outage"), &p)
		return !p.isScanning
	}
	readStreamIndex := func() error {
		_, err := t.api.node.StreamCandidates(ctx, t.api.localTable("streamed").bucket, index.Range{}, 1)
		return err
	}
	t.cluster.Eventually("the internal indexes are built", func() bool { return sweepUsesIndex() && readStreamIndex() == nil })
	k, owners := t.remoteKey()
	t.crash(owners[:2])

	t.queryGlobal("x", "").wantOK("Count=0")
	t.queryKey("local", "=", k, true).wantError(serviceUnavailable)
	t.queryKey("local", "=", k, false).wantError(serviceUnavailable)
	t.do("Scan", `"TableName":"outage","IndexName":"local","ConsistentRead":true`).wantError(serviceUnavailable)
	if sweepUsesIndex() {
		t.Error("the TTL sweep trusted an index without a quorum")
	}
	if _, ok := errors.AsType[*coordinator.QuorumError](readStreamIndex()); !ok {
		t.Error("the read of the stream's index reported no missing quorum")
	}
	for _, name := range []string{"global", metadata.ExpiryIndexName} {
		for _, err := range t.cluster.ClientAt(0).Indexes("outage").Query(t.Context(), name, client.IndexRange{}) {
			if !errors.Is(err, client.ErrQuorum) {
				t.Errorf("a native query of %s returned %v, want a missing quorum", name, err)
			}
		}
	}
	t.wantDegradedQueries(1)
}

// outageCounts counts pairs of a GetItem call and an index query for the same item.
type outageCounts struct{ reads, failedGets, failedQueries atomic.Int64 }

// readAll reads all items concurrently in both ways. It returns once the reads of the items with a majority
// have finished. The others may last until their deadline, and belong to doomed.
func (t outageTable) readAll(down []int, counts *outageCounts, doomed *sync.WaitGroup) {
	var readable sync.WaitGroup
	for k := range t.owners {
		group := doomed
		if t.hasMajority(k, down) {
			group = &readable
		}
		check := func(got response, path string, failures *atomic.Int64) {
			if got.field(path) == fmt.Sprint(k) {
				return
			}
			failures.Add(1)
			if t.hasMajority(k, down) || got.status == http.StatusOK {
				t.Errorf("with the nodes %v down, %s is not %d in %.300s", down, path, k, got.body)
			}
		}
		counts.reads.Add(1)
		group.Go(func() {
			check(t.do("GetItem", `"TableName":"outage","Key":{"k":{"N":"%d"},"s":{"S":"s"}}`, k), "Item.k.N", &counts.failedGets)
		})
		group.Go(func() { check(t.queryGlobal(fmt.Sprint(k), ""), "Items.0.k.N", &counts.failedQueries) })
	}
	readable.Wait()
}

// readDuringOutage cuts off two nodes, and reads all items before and after gossip declares them dead.
func (t outageTable) readDuringOutage(a, b int, before, after *outageCounts) {
	down := []int{a, b}
	for slices.Contains(down, t.node) {
		t.node++
	}
	t.cluster.Isolate(a)
	t.cluster.Isolate(b)
	var doomed sync.WaitGroup
	t.readAll(down, before, &doomed)
	if t.isDead(a) || t.isDead(b) {
		t.Errorf("the reads lasted until gossip noticed the nodes %v", down)
	}
	t.cluster.Eventually("gossip notices", func() bool { return t.isDead(a) && t.isDead(b) })
	t.readAll(down, after, &doomed)
	doomed.Wait()
	t.cluster.Heal()
	t.cluster.Settle()
}

const outageNodes = 12

func TestIndexQueriesWithAnyTwoNodesDown(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		table := newOutageTable(startCluster(t, outageNodes, ""), 12)
		for k := range table.owners {
			table.put(k, fmt.Sprint(k))
		}
		synctest.Wait()
		var before, after outageCounts
		for a := 0; a < outageNodes && !t.Failed(); a++ {
			for b := range a {
				table.readDuringOutage(a, b, &before, &after)
			}
		}
		for when, counts := range map[string]*outageCounts{"before": &before, "after": &after} {
			gets, queries := counts.failedGets.Load(), counts.failedQueries.Load()
			t.Logf("%s gossip notices, %d gets and %d queries of %d each failed", when, gets, queries, counts.reads.Load())
			if gets == 0 {
				t.Error("no item lost its majority")
			}
			if queries > 2*gets {
				t.Error("queries failed more than twice as often as gets")
			}
		}
	})
}

// A query that asked the owners of another key would miss items without failing.
func TestIndexQueryRouting(t *testing.T) {
	withKeys := func(keyType, stored, queried string) func(apiCaller) {
		return func(c apiCaller) {
			table := `"TableName":"keys` + keyType + `"`
			c.do("CreateTable", `%s,"BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"k","KeyType":"HASH"}],
				"AttributeDefinitions":[{"AttributeName":"k","AttributeType":%q},{"AttributeName":"v","AttributeType":"S"}],
				"GlobalSecondaryIndexes":[{"IndexName":"inverted","Projection":{"ProjectionType":"ALL"},
				"KeySchema":[{"AttributeName":"v","KeyType":"HASH"},{"AttributeName":"k","KeyType":"RANGE"}]}]`, table, keyType).wantOK()
			key := func(format string, i int) string { return fmt.Sprintf(`{%q:"`+format+`"}`, keyType, i) }
			query := func(operator, values string) response {
				return c.do("Query", `%s,"IndexName":"inverted","KeyConditions":{"k":{"ComparisonOperator":%q,"AttributeValueList":[%s]},
					"v":{"ComparisonOperator":"EQ","AttributeValueList":[{"S":"x"}]}}`, table, operator, values)
			}
			c.cluster.Eventually("the index is built", func() bool { return query("GE", key(queried, 10)).field("Count") == "0" })
			for i := 10; i < 30; i++ {
				c.do("PutItem", `%s,"Item":{"k":%s,"v":{"S":"x"}}`, table, key(stored, i)).wantOK()
				query("EQ", key(queried, i)).wantOK("Count=1")
			}
			query("BETWEEN", key(queried, 10)+","+key(queried, 29)).wantOK("Count=20")
			if keyType == "B" {
				query("BEGINS_WITH", `{"B":"AA=="}`).wantOK("Count=20")
			}
		}
	}
	runInFakeTime(t, 7, map[string]func(apiCaller){
		"number": withKeys("N", "%d", "0%d0.0e-1"), "binary": withKeys("B", "AP%d", "AP%d"),
	})
}
