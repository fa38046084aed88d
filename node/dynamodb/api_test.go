package dynamodb

import (
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestAPI sends raw HTTP requests without an AWS SDK, and injects faults between the DynamoDB
// adapter and its node. The module test/dynamodb checks each operation's parameters with real
// clients.
func TestAPI(t *testing.T) {
	runInFakeTime(t, 3, map[string]func(apiCaller){
		"items": testItems, "tables": testTables, "batches": testBatches, "transactions": testTransactions,
		"invalid": testInvalidRequests, "ttl": testTTL,
		"paging": testPaging, "page size": testPageSize, "contention": testContention,
		"unknown outcome": testUnknownOutcome, "failed batch": testFailedBatchCommit, "index race": testIndexRace,
		"unnormalized": testUnnormalizedValues, "unprojected filter": testUnprojectedFilter,
		"undecoded attributes": testUndecodedAttributes,
	})
}

var (
	errOverloadedFault = &rpcerr.Fault{Code: codes.ResourceExhausted, Reason: pb.Reason_REASON_OVERLOADED}
	errLostReply       = &rpcerr.Fault{Code: codes.Unavailable, Reason: pb.Reason_REASON_OUTCOME_UNKNOWN}
)

func testItems(c apiCaller) {
	t := c.createTable("items")
	c.do("PutItem", `%s,"Item":{"n":{"N":"01.50"},"k":{"S":"a"}}`, t).wantOK()
	native := c.cluster.Client()
	stored := must(must(native.Get(c.Context(), "items", client.NewKey("a", ""))).Value())
	if string(stored) != `{"k":{"S":"a"},"n":{"N":"1.5"}}` {
		c.Errorf("the native API reads %s", stored)
	}
	c.onNode(1).do("UpdateItem", `%s,%s,%s,"ReturnValues":"UPDATED_NEW"`, t, keyA, incrementParams).
		wantOK(`Attributes={"n":{"N":"2.5"}}`)
	c.onNode(2).do("GetItem", `%s,%s,"ProjectionExpression":"x","ReturnConsumedCapacity":"TOTAL"`, t, keyA).
		wantOK("Item={}", "ConsumedCapacity.CapacityUnits=0.5")
	c.do("DeleteItem", `%s,%s,"Expected":{"n":{"Exists":false}},"ReturnValuesOnConditionCheckFailure":"ALL_OLD"`, t, keyA).
		wantError(conditionFailed, "Item.n.N=2.5")
	c.do("DeleteItem", `%s,%s,"ReturnValues":"ALL_OLD"`, t, keyA).wantOK("Attributes.n.N=2.5")
	c.do("GetItem", "%s,%s", t, keyA).wantOK("Item=")

	for _, value := range []string{"text", string(stored)} {
		must(native.Set(c.Context(), "items", client.NewKey("b", ""), []byte(value)))
		c.do("Scan", "%s", t).wantError(validationError)
		c.do("UpdateItem", "%s,%s", t, keyB).wantError(validationError)
	}
	c.do("DeleteItem", "%s,%s", t, keyB).wantOK()
	c.do("Scan", "%s", t).wantOK("Items=[]")
}

const addIndexOnN = `"AttributeDefinitions":[{"AttributeName":"n","AttributeType":"N"}],"GlobalSecondaryIndexUpdates":[` +
	`{"Create":{"IndexName":"byN","KeySchema":[{"AttributeName":"n","KeyType":"HASH"}],"Projection":{"ProjectionType":"ALL"}}}]`

func testTables(c apiCaller) {
	t := c.createTable("a-table")
	c.onNode(1).do("CreateTable", "%s,%s", t, simpleSchema).wantError(resourceInUse)
	c.do("CreateTable", `"TableName":"default",%s`, simpleSchema).wantError(resourceInUse)
	c.do("DeleteTable", `"TableName":"default"`).wantError(resourceNotFound)
	c.onNode(2).do("ListTables", `"Limit":1`).wantOK(`TableNames=["a-table"]`)

	c.do("UpdateItem", "%s,%s,%s", t, keyA, incrementParams).wantOK()
	c.do("PutItem", `%s,"Item":{"k":{"S":"b"},"n":{"S":"older than the index"}}`, t).wantOK()
	c.do("UpdateTable", `%s,%s,"DeletionProtectionEnabled":true`, t, addIndexOnN).wantOK()
	c.cluster.Eventually("the index is built", func() bool {
		return c.do("DescribeTable", "%s", t).field("Table.GlobalSecondaryIndexes.0.IndexStatus") == "ACTIVE"
	})
	c.onNode(1).do("Scan", `%s,"IndexName":"byN"`, t).wantOK("Count=1", "Items.0.k.S=a")
	c.do("PutItem", `%s,"Item":{"k":{"S":"c"},"n":{"S":"x"}}`, t).wantError(validationError)
	c.do("UpdateItem", `%s,%s,"UpdateExpression":"SET m = n"`, t, keyB).wantOK()
	c.onNode(2).do("DeleteTable", "%s", t).wantError(validationError)
	if err := c.cluster.Client().DropBucket(c.Context(), "a-table"); err == nil || !strings.Contains(err.Error(), "deletion protection") {
		c.Errorf("the native drop of a protected table returned %v", err)
	}
	c.do("UpdateTable",
		`%s,"DeletionProtectionEnabled":false,"GlobalSecondaryIndexUpdates":[{"Delete":{"IndexName":"byN"}}]`, t).
		wantOK()
	c.onNode(1).do("DescribeTable", "%s", t).wantOK("Table.GlobalSecondaryIndexes=", "Table.AttributeDefinitions.#=1")
	staleCtx := metadata.WithBucketPins(c.Context())
	stale := target{must(c.api.findTable(staleCtx, "a-table")), client.NewKey("a", "")}
	c.onNode(2).do("DeleteTable", "%s", t).wantOK()
	c.do("DescribeTable", "%s", t).wantError(resourceNotFound)
	c.createTable("a-table")
	if err := c.api.putOrDelete(staleCtx, stale, nil); !hasErrorType(err, resourceNotFound) {
		c.Errorf("a write to a table that has been replaced returned %v", err)
	}
}

// UpdateTable adds an index in several steps, between which it can fail or race with another change.
func testIndexRace(c apiCaller) {
	t, arn := c.createTable("race"), `"ResourceArn":"`+arnPrefix+`race"`
	attempts := 0
	c.intercept(func(request any, send func() error) error {
		if _, ok := request.(*pb.CreateIndexRequest); ok {
			if attempts++; attempts == 1 {
				return errOverloadedFault
			}
			c.onNode(1).do("TagResource", `%s,"Tags":[{"Key":"a","Value":"b"}]`, arn)
		}
		return send()
	})
	c.do("UpdateTable", "%s,%s", t, addIndexOnN).wantError(throttled)
	c.do("DescribeTable", "%s", t).wantOK("Table.GlobalSecondaryIndexes=")
	c.do("UpdateTable", "%s,%s", t, addIndexOnN).wantOK()
	c.onNode(2).do("DescribeTable", "%s", t).wantOK("Table.GlobalSecondaryIndexes.#=1")
	c.onNode(2).do("ListTagsOfResource", "%s", arn).wantOK("Tags.0.Value=b")
}

func testBatches(c apiCaller) {
	t := c.createTable("batches")
	const a, b = `{"PutRequest":{"Item":{"k":{"S":"a"}}}}`, `{"PutRequest":{"Item":{"k":{"S":"b"}}}}`
	const writes = `"RequestItems":{"batches":[%s]}`
	c.do("BatchWriteItem", writes, a+","+b+","+a).wantError(validationError)
	c.do("Scan", "%s", t).wantOK("Count=0")
	failB := func(err error) {
		c.intercept(func(request any, send func() error) error {
			if _, ok := request.(*pb.BatchGetRequest); ok {
				return err
			}
			if r, ok := request.(interface{ GetKey() *pb.ItemKey }); ok && string(r.GetKey().GetPartitionKey()) == "b" {
				return err
			}
			return send()
		})
	}
	failB(errOverloadedFault)
	c.do("BatchWriteItem", writes, a+","+b).wantOK("UnprocessedItems.batches=[" + b + "]")
	c.do("BatchWriteItem", writes, b).wantError(throttled)
	c.do("BatchGetItem", `"RequestItems":{"batches":{"Keys":[{"k":{"S":"b"}},{"k":{"S":"a"}}],"ProjectionExpression":"k"}}`).
		wantOK(`Responses.batches=[{"k":{"S":"a"}}]`,
			`UnprocessedKeys.batches={"Keys":[{"k":{"S":"b"}}],"ProjectionExpression":"k"}`)
	failB(errLostReply)
	c.do("BatchWriteItem", writes, a+","+b).wantError(internalServerError)
}

func testTransactions(c apiCaller) {
	t := c.createTable("transactions")
	items := fmt.Sprintf(`"TransactItems":[{"Update":{%s,%s,%s}},`, t, keyA, incrementParams) +
		`{"Put":{` + t + `,"Item":{%s},"ConditionExpression":"attribute_not_exists(k)"}}],"ClientRequestToken":%q`
	c.do("TransactWriteItems", items, `"k":{"S":"b"},"x":{"N":"1"}`, "first").wantOK()
	c.onNode(1).do("TransactWriteItems", items, `"x":{"N":"1"},"k":{"S":"b"}`, "first").wantOK()
	c.do("TransactWriteItems", items, `"k":{"S":"b"}`, "first").wantError(idempotencyMismatch)
	c.do("TransactWriteItems", items, `"k":{"S":"a"}`, "second").wantError(validationError)
	c.do("TransactWriteItems", items, `"k":{"S":"b"}`, "second").
		wantError(transactionCanceled, "CancellationReasons.0.Code=None",
			"CancellationReasons.1.Code=ConditionalCheckFailed")
	c.do("TransactGetItems", `"TransactItems":[{"Get":{%s,%s}},{"Get":{%[1]s,"Key":{"k":{"S":"c"}}}}]`, t, keyA).
		wantOK("Responses.0.Item.n.N=1", "Responses.1={}")

	c.intercept(func(request any, send func() error) error {
		if _, ok := request.(*pb.TransactGetRequest); ok {
			return &rpcerr.Fault{Code: codes.Aborted, Reason: pb.Reason_REASON_TRANSACTION_CONFLICT}
		}
		return send()
	})
	c.do("TransactWriteItems", items, `"k":{"S":"b"},"x":{"N":"1"}`, "first").wantOK()
	c.do("TransactWriteItems", items, `"k":{"S":"c"}`, "third").
		wantError(transactionCanceled, "CancellationReasons.0.Code=TransactionConflict")
}

func testInvalidRequests(c apiCaller) {
	for _, test := range []struct {
		operation, members string
		want               errorType
		mentions           string
	}{
		{"CreateGlobalTable", ``, unknownOperation, "global tables"},
		{"ExecuteStatement", ``, validationError, "Statement is required"},
		{"Scan", `"TableName":"abc","prepare":1`, validationError, "prepare"},
		{"UpdateTable", `"ReplicaUpdates":[]`, validationError, "global tables"},
		{"CreateTable", `"TableName":"abc","StreamSpecification":{"StreamEnabled":true},` + simpleSchema, validationError, "StreamViewType"},
		{"GetItem", `"TableName":"abc"`, validationError, "Key is required"},
		{"GetItem", `"TableName":"a b",` + keyA, validationError, "TableName"},
		{"Scan", `"TableName":"abc","Limit":0`, validationError, "Limit has the value 0 (minimum 1)"},
		{"Scan", `"TableName":"abc","Select":"SOME"`, validationError, "COUNT"},
		{"TransactGetItems", `"TransactItems":[null]`, validationError, "Get is required"},
		{"Scan", `"Limit":"1"`, serializationError, "string"},
		{"ListTables", `}{`, serializationError, "JSON"},
		{"Scan", "\"TableName\":\"\xff\"", serializationError, "UTF-8"},
	} {
		if got := c.do(test.operation, "%s", test.members).
			wantError(test.want); !strings.Contains(got.body, test.mentions) {
			c.Errorf("%s does not mention %s", got.body, test.mentions)
		}
	}
	c.send("GET", "").wantOK()
	c.send("POST", "{}").wantError(unknownOperation)
	c.send("POST", "{}", "X-Amz-Target", targetPrefix+"ListTables", "Origin", "https://other.example").
		wantError(accessDenied)
}

// TestOversizedRequests is not parallel, because it measures the allocations of the whole process.
func TestOversizedRequests(t *testing.T) {
	c := startCluster(t, 1, "")
	for _, item := range []string{
		strings.Repeat(`{"a":{"M":`, 1<<18), `{"a":{"L":[` + strings.Repeat("{},", 1<<20),
		`{"a":{"S":"` + strings.Repeat("x", 3<<20) + `"}}`,
	} {
		body := `{"TableName":"abc","Item":` + item + "}"
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		c.send("POST", body, "X-Amz-Target", targetPrefix+"PutItem").wantError(validationError)
		if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 16*uint64(len(body)) {
			c.Errorf("%.50s: allocated %d bytes for a request of %d", body, after.TotalAlloc-before.TotalAlloc, len(body))
		}
	}
	c.transport = &http.Transport{ExpectContinueTimeout: time.Minute, DisableKeepAlives: true}
	got := c.send("POST", strings.Repeat(" ", 16<<20+1), "X-Amz-Target", targetPrefix+"PutItem", "Expect", "100-continue")
	if got.status != http.StatusRequestEntityTooLarge {
		c.Errorf("got %d %s, want 413", got.status, got.body)
	}
}

func testTTL(c apiCaller) {
	t, now := c.createTable("expiring"), time.Now().Unix()
	put := func(c apiCaller, key, kind string, seconds int64) response {
		return c.do("PutItem", `%s,"Item":{"k":{"S":%q},"e":{%q:"%d"}}`, t, key, kind, seconds)
	}
	put(c, "a", "N", now-1).wantOK()
	put(c, "renewed", "N", now-1).wantOK()
	put(c, "future", "N", now+3600).wantOK()
	put(c, "ancient", "N", 1).wantOK()
	put(c, "string", "S", now-1).wantOK()
	var scanned []client.Item
	for item, err := range client.Items(c.cluster.Client().Scan(c.Context(), "expiring", client.ScanOptions{})) {
		scanned = append(scanned, must(item, err))
	}
	put(c, "renewed", "N", now+3600).wantOK()
	const setTTL = `%s,"TimeToLiveSpecification":{"AttributeName":"e","Enabled":%t}`
	c.do("UpdateTimeToLive", setTTL, t, true).wantOK()
	if err := c.api.deleteExpired(c.Context(), "expiring", new(sweepProgress), scanned); err != nil {
		c.Fatal(err)
	}
	c.do("Scan", "%s", t).wantOK("Count=4")
	c.do("GetItem", "%s,%s", t, keyA).wantOK("Item=")

	restored := *c.api.localTable("expiring").bucket
	if restored.ID++; newTableInfo(&restored).TTLAttribute != "" {
		c.Error("a restored copy has TTL enabled")
	}
	c.do("UpdateTimeToLive", setTTL, t, false).wantOK()
}
