// Package contention is a workload of transactions that all increment the same items. Tests run it
// under fake time, and a benchmark runs it on real processes.
package contention

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/client"
)

// Bucket is the bucket that the native APIs use.
const Bucket = "contended"

// Endpoint is a connection to the client port and the API port of a node.
type Endpoint struct {
	Client  *client.Client
	HTTP    http.RoundTripper
	APIAddr string
}

// API is one way to increment several items atomically.
type API struct {
	Name      string
	Increment func(e Endpoint, ctx context.Context, keys []string) error
}

// APIs lists all ways to run a transaction.
var APIs = []API{{"Write", Endpoint.Write}, {"Update", Endpoint.Update}, {"TransactWriteItems", Endpoint.TransactWriteItems}}

// Keys returns n distinct keys that start with prefix.
func Keys(prefix string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint(prefix, "-", i))
	}
	return keys
}

// Items returns the items of Bucket that have the given keys.
func Items(keys ...string) (items []client.ItemRef) {
	for _, key := range keys {
		items = append(items, client.ItemRef{Bucket: Bucket, Key: client.NewKey(key, "")})
	}
	return items
}

// CreateBuckets creates Bucket and the DynamoDB table.
func (e Endpoint) CreateBuckets(ctx context.Context) error {
	if _, _, err := e.Client.CreateBucket(ctx, client.Bucket{Name: Bucket, Conflict: client.ConflictLinearizable}); err != nil {
		return err
	}
	return e.callDynamoDB(ctx, "CreateTable", `{"TableName":"table","BillingMode":"PAY_PER_REQUEST",`+
		`"KeySchema":[{"AttributeName":"k","KeyType":"HASH"}],"AttributeDefinitions":[{"AttributeName":"k","AttributeType":"S"}]}`)
}

// Write increments the items without reading them.
func (e Endpoint) Write(ctx context.Context, keys []string) error {
	var actions []client.Action
	for _, item := range Items(keys...) {
		actions = append(actions, item.Add(1))
	}
	_, err := e.Client.Transactions().Write(ctx, actions)
	return err
}

// Update increments the items by a read-modify-write.
func (e Endpoint) Update(ctx context.Context, keys []string) error {
	items := Items(keys...)
	_, err := e.Client.Transactions().Update(ctx, items, func(current []*client.Result) (actions []client.Action, _ error) {
		for i, result := range current {
			value, _ := result.Value() // an absent item counts as 0
			n, _ := strconv.Atoi(string(value))
			actions = append(actions, items[i].Put(fmt.Append(nil, n+1)))
		}
		return actions, nil
	})
	return err
}

// TransactWriteItems increments items of the DynamoDB table.
func (e Endpoint) TransactWriteItems(ctx context.Context, keys []string) error {
	var actions []string
	for _, key := range keys {
		actions = append(actions, fmt.Sprintf(`{"Update":{"TableName":"table","Key":{"k":{"S":%q}},`+
			`"UpdateExpression":"ADD n :one","ExpressionAttributeValues":{":one":{"N":"1"}}}}`, key))
	}
	return e.callDynamoDB(ctx, "TransactWriteItems", `{"TransactItems":[`+strings.Join(actions, ",")+`]}`)
}

func (e Endpoint) callDynamoDB(ctx context.Context, operation, body string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+e.APIAddr, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("X-Amz-Target", "DynamoDB_20120810."+operation)
	resp, err := e.HTTP.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s failed: %.300s", operation, text)
	}
	return err
}

// Result is the outcome of Run.
type Result struct {
	// Commits holds the number of successful calls of each client, and Total their sum.
	Commits []int
	Total   int
	// Rate is the number of commits per second, until the last call returned.
	Rate   float64
	Errors []error
}

// Run lets each client call transact repeatedly for the given duration, and waits for the last calls.
func Run(numClients int, duration time.Duration, transact func(client int) error) Result {
	result := Result{Commits: make([]int, numClients)}
	var mu sync.Mutex
	var clients sync.WaitGroup
	start := time.Now()
	for i := range numClients {
		clients.Go(func() {
			for time.Since(start) < duration {
				err := transact(i)
				mu.Lock()
				if err != nil {
					result.Errors = append(result.Errors, err)
				} else {
					result.Commits[i]++
					result.Total++
				}
				mu.Unlock()
			}
		})
	}
	clients.Wait()
	result.Rate = float64(result.Total) / time.Since(start).Seconds()
	return result
}
