package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/lease"
)

// dataKind is a feature that stores data. Its data passes through numbered steps, starting at 1.
type dataKind struct {
	bucket string
	create func(l *lifecycle, bucket string)
	// advance changes the data from the previous step to the given one, and check reads it.
	advance, check func(l *lifecycle, bucket string, step int)

	// The remaining fields hold the documented exceptions.
	undoExitCode int
	touchError   error
}

var tableKind = dataKind{
	bucket: "table", create: createIndexedTable, advance: advanceTable, check: checkTable,
	touchError: client.ErrInvalidArgument,
}

var dataKinds = []dataKind{
	{bucket: "siblings", create: createWithPolicy("siblings"), advance: advanceSiblings, check: checkSiblings},
	{bucket: "lww", create: createWithPolicy("lww"), advance: advanceValue, check: checkValue},
	{bucket: "linearizable", create: createWithPolicy("linearizable"), advance: advanceRegister, check: checkValue},
	{bucket: "merge", create: createWithPolicy("merge"), advance: advanceCollections, check: checkCollections},
	{
		bucket: "counter", create: createWithPolicy("counter"), advance: advanceCounter, check: checkCounter,
		undoExitCode: cmdenv.ExitUsage, touchError: client.ErrInvalidArgument,
	},
	{
		bucket: "leases", create: createWithPolicy("linearizable"), advance: advanceLease, check: checkLease,
		undoExitCode: cmdenv.ExitFailed, // an undo skips leases
	},
	{bucket: "index", create: createIndexedBucket, advance: advanceIndex, check: checkIndex},
	{bucket: "transactions", create: createWithPolicy("linearizable"), advance: advanceTransfer, check: checkTransfer},
	tableKind,
}

var lifecycleKey = client.NewKey("item", "a")

func stepValue(step int) []byte { return []byte(strconv.Itoa(step)) }

func createWithPolicy(policy string) func(*lifecycle, string) {
	return func(l *lifecycle, bucket string) { l.command("bucket", "create", bucket, "--conflict", policy) }
}

func (l *lifecycle) get(bucket string) *client.Result {
	l.Helper()
	result, err := l.client.Get(l.Context(), bucket, lifecycleKey)
	l.must(result, err)
	return result
}

func sortedValues(versions []client.Version) (values []string) {
	for _, v := range versions {
		values = append(values, string(v.Value))
	}
	slices.Sort(values)
	return values
}

func advanceSiblings(l *lifecycle, bucket string, step int) {
	seen := client.WithContext(l.get(bucket).Context)
	l.must(l.client.Put(l.Context(), bucket, lifecycleKey, stepValue(-step), seen))
	l.must(l.client.Put(l.Context(), bucket, lifecycleKey, stepValue(step), seen))
}

func checkSiblings(l *lifecycle, bucket string, step int) {
	l.want(bucket, sortedValues(l.get(bucket).Versions), []int{-step, step})
}

func advanceValue(l *lifecycle, bucket string, step int) {
	l.must(l.client.Put(l.Context(), bucket, lifecycleKey, stepValue(step)))
}

func checkValue(l *lifecycle, bucket string, step int) {
	l.want(bucket, sortedValues(l.get(bucket).Versions), []int{step})
	l.want("export of "+bucket, strings.TrimSpace(l.command("export", bucket, "-o", "raw")), step)
}

func advanceRegister(l *lifecycle, bucket string, step int) {
	unchanged := client.IfAbsent()
	if current := l.get(bucket); current.Found() {
		unchanged = client.IfVersion(current.Versions[0].Dot)
	}
	l.must(l.client.Put(l.Context(), bucket, lifecycleKey, stepValue(step), unchanged))
	_, err := l.client.Put(l.Context(), bucket, lifecycleKey, []byte("stale"), unchanged)
	l.wantError("stale compare-and-set", err, client.ErrPrecondition)
}

func advanceCollections(l *lifecycle, bucket string, step int) {
	set := l.client.Collection(bucket, "set")
	l.must(set.Add(l.Context(), strconv.Itoa(step)))
	l.must(set.Remove(l.Context(), strconv.Itoa(step-1)))
	l.must(l.client.Collection(bucket, "map").Put(l.Context(), "field", stepValue(step)))
}

func checkCollections(l *lifecycle, bucket string, step int) {
	var elements []string
	for element, err := range l.client.Collection(bucket, "set").Elements(l.Context()) {
		l.must(element, err)
		elements = append(elements, element)
	}
	l.want("set", elements, []int{step})
	field, err := l.client.Collection(bucket, "map").Get(l.Context(), "field")
	l.must(field, err)
	l.want("map", string(field), step)
}

// advanceCounter adds to one counter, and deletes another before it adds to it.
func advanceCounter(l *lifecycle, bucket string, step int) {
	l.must(l.client.Counter(bucket, client.NewKey("sum", "")).Add(l.Context(), 1))
	l.must(l.client.Delete(l.Context(), bucket, client.NewKey("reset", "")))
	l.must(l.client.Counter(bucket, client.NewKey("reset", "")).Add(l.Context(), int64(step)))
}

func checkCounter(l *lifecycle, bucket string, step int) {
	for _, name := range []string{"sum", "reset"} {
		value, err := l.client.Counter(bucket, client.NewKey(name, "")).Value(l.Context())
		l.must(value, err)
		l.want("counter "+name, value, step)
	}
	l.want("export of "+bucket, strings.Fields(l.command("export", bucket, "-o", "raw")), []int{step, step})
}

// advanceLease passes a lease to a new holder, who renews it and writes an item under it.
func advanceLease(l *lifecycle, bucket string, step int) {
	in := lease.Bucket(bucket)
	if step == 1 {
		l.must(lease.Take(l.Context(), l.client, "never renewed", in, lease.TTL(time.Hour)))
	} else {
		l.must(nil, lease.Release(l.Context(), l.client, "lock", l.leaseTokens[step-1], in))
	}
	held, err := lease.Take(l.Context(), l.client, "lock", in, lease.TTL(time.Hour), lease.NoWait())
	l.must(held, err)
	for _, earlier := range l.leaseTokens {
		l.want("the fencing token grows", held.Token > earlier, true)
	}
	l.leaseTokens[step] = held.Token
	l.must(lease.Renew(l.Context(), l.client, "lock", held.Token, in))
	l.must(l.client.Put(l.Context(), bucket, lifecycleKey, stepValue(step), client.WithFence(held.Token)))
}

func checkLease(l *lifecycle, bucket string, step int) {
	in := lease.Bucket(bucket)
	l.must(lease.Renew(l.Context(), l.client, "lock", l.leaseTokens[step], in))
	leases, err := lease.List(l.Context(), l.client, in)
	l.must(leases, err)
	l.want("number of leases", len(leases), 2)
	for _, held := range leases {
		_, err := lease.Take(l.Context(), l.client, held.Name, in, lease.NoWait())
		l.wantError("second holder of "+held.Name, err, lease.ErrHeld)
	}
	_, err = l.client.Put(l.Context(), bucket, lifecycleKey, []byte("stale"), client.WithFence(l.leaseTokens[step]-1))
	l.wantError("write under an earlier lease", err, client.ErrStaleToken)
	l.want("fenced item", sortedValues(l.get(bucket).Versions), []int{step})
}

func createIndexedBucket(l *lifecycle, bucket string) {
	l.command("bucket", "create", bucket)
	l.must(l.client.Indexes(bucket).Create(l.Context(), "step", []client.IndexField{{Pointer: "/step"}}))
	l.must(nil, l.client.Indexes(bucket).Wait(l.Context(), "step", nil))
}

const numIndexedItems = 20

func advanceIndex(l *lifecycle, bucket string, step int) {
	for i := range numIndexedItems {
		l.must(l.client.Set(l.Context(), bucket, client.NewKey(strconv.Itoa(i), ""), fmt.Appendf(nil, `{"step":"%d"}`, step)))
	}
}

func checkIndex(l *lifecycle, bucket string, step int) {
	for term, want := range map[int]int{step - 1: 0, step: numIndexedItems, step + 1: 0} {
		found := 0
		bounds := client.IndexRange{Equal: []string{strconv.Itoa(term)}}
		for page, err := range l.client.Indexes(bucket).Query(l.Context(), "step", bounds) {
			l.must(page, err)
			found += len(page.Items)
		}
		l.want(fmt.Sprint("indexed items of step ", term), found, want)
	}
}

func transferAccounts(bucket string) []client.ItemRef {
	return []client.ItemRef{
		{Bucket: bucket, Key: client.NewKey("from", "")}, {Bucket: bucket, Key: client.NewKey("to", "")},
	}
}

// advanceTransfer sends one transfer twice, with the same idempotency token.
func advanceTransfer(l *lifecycle, bucket string, _ int) {
	accounts := transferAccounts(bucket)
	id, err := l.client.NewRequestID()
	l.must(id, err)
	for range 2 {
		actions := []client.Action{accounts[0].Add(-1), accounts[1].Add(1)}
		l.must(l.client.Transactions().WithToken(id.String()).Write(l.Context(), actions))
	}
}

func checkTransfer(l *lifecycle, bucket string, step int) {
	snapshot, err := l.client.Transactions().Get(l.Context(), transferAccounts(bucket))
	l.must(snapshot, err)
	l.want("debited account", sortedValues(snapshot[0].Versions), []int{-step})
	l.want("credited account", sortedValues(snapshot[1].Versions), []int{step})
}

// callTable sends a DynamoDB request to the newest node, and checks that it succeeds with a response
// that contains want. params holds the members that follow TableName, each after a comma.
func (l *lifecycle) callTable(operation, table, params, want string) {
	l.Helper()
	l.callDynamoDB(operation, `{"TableName":"`+table+`"`+params+"}", want)
}

// callDynamoDB is like callTable for a request with the given input.
func (l *lifecycle) callDynamoDB(operation, input, want string) {
	l.Helper()
	cluster := l.cli.cluster
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return cluster.Dial(ctx, addr) },
	}
	url := "http://" + cluster.Nodes[len(cluster.Nodes)-1].Real().Addrs().API
	request, err := http.NewRequest(http.MethodPost, url, strings.NewReader(input))
	l.must(request, err)
	request.Header.Set("X-Amz-Target", "DynamoDB_20120810."+operation)
	response, err := transport.RoundTrip(request)
	l.must(response, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	l.must(body, err)
	if response.StatusCode != http.StatusOK || !strings.Contains(string(body), want) {
		l.Errorf("%s of %s: got %d %s, want %s", operation, input, response.StatusCode, body, want)
	}
}

func createIndexedTable(l *lifecycle, table string) {
	l.callTable("CreateTable", table, `,"BillingMode":"PAY_PER_REQUEST",
		"AttributeDefinitions":[{"AttributeName":"k","AttributeType":"N"},{"AttributeName":"n","AttributeType":"N"}],
		"KeySchema":[{"AttributeName":"k","KeyType":"HASH"}],
		"GlobalSecondaryIndexes":[{"IndexName":"byN","KeySchema":[{"AttributeName":"n","KeyType":"HASH"}],
			"Projection":{"ProjectionType":"ALL"}}]`, "ACTIVE")
}

func advanceTable(l *lifecycle, table string, _ int) {
	l.callTable("UpdateItem", table,
		`,"Key":{"k":{"N":"7"}},"UpdateExpression":"ADD n :one","ExpressionAttributeValues":{":one":{"N":"1"}}`, "{}")
}

func checkTable(l *lifecycle, table string, step int) {
	item := fmt.Sprintf(`{"k":{"N":"7"},"n":{"N":"%d"}}`, step)
	l.callTable("GetItem", table, `,"Key":{"k":{"N":"7"}}`, item)
	l.callTable("Scan", table, "", "["+item+"]")
	l.callTable("Scan", table, `,"Limit":1`, "["+item+"]")
	l.callTable("Query", table, fmt.Sprintf(
		`,"IndexName":"byN","KeyConditionExpression":"n = :n","ExpressionAttributeValues":{":n":{"N":"%d"}}`, step),
		"["+item+"]")
}

func (l *lifecycle) enableTableTTL() {
	l.callTable("UpdateTimeToLive", tableKind.bucket+l.suffix,
		`,"TimeToLiveSpecification":{"AttributeName":"expires","Enabled":true}`, "expires")
}

// checkTableTTL checks that the table deletes an expired item, but after a restore only once TTL has
// been enabled again.
func (l *lifecycle) checkTableTTL() {
	const sweepTime = 10 * time.Second
	table := tableKind.bucket + l.suffix
	l.callTable("PutItem", table, fmt.Sprintf(`,"Item":{"k":{"N":"8"},"expires":{"N":"%d"}}`, time.Now().Unix()-1), "{}")
	if l.restored {
		time.Sleep(sweepTime)
		l.callTable("Scan", table, "", `"Count":2`)
		l.callTable("UpdateTable", table, `,"DeletionProtectionEnabled":true`, "ACTIVE")
		l.callTable("DescribeTimeToLive", table, "", "DISABLED")
		l.enableTableTTL()
	}
	time.Sleep(sweepTime)
	l.callTable("Scan", table, "", `"Count":1`)
}
