//go:build unix

package dynamodb

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"golang.org/x/sync/errgroup"
)

// numIncrementers is the number of clients that compete for one item.
const numIncrementers = 64

// hadNoEffect reports whether an error guarantees that the write was not applied. The outcome is
// unknown after status 500 or a broken connection.
func hadNoEffect(err error) bool {
	status := httpStatus(err)
	return status == http.StatusBadRequest || status == http.StatusServiceUnavailable ||
		errors.Is(err, syscall.ECONNREFUSED)
}

// increment adds 1 to the attribute n of an item in the table counters, and returns the new value.
func increment(ctx context.Context, db *dynamodb.Client, key string) (int, error) {
	out, err := db.UpdateItem(ctx, &dynamodb.UpdateItemInput{
		TableName: new("counters"), Key: item{"pk": stringAttr(key)}, ReturnValues: types.ReturnValueUpdatedNew,
		UpdateExpression: new("ADD n :one"), ExpressionAttributeValues: item{":one": numberAttr(1)},
	})
	if err != nil {
		return 0, err
	}
	return intValue(out.Attributes["n"]), nil
}

// TestConcurrentIncrements increments one item from many clients. The total must be exact, and each
// increment must return a distinct value.
func TestConcurrentIncrements(t *testing.T) {
	const each = 50
	c := startCluster(t, "--request-timeout", "30s")
	createTable(t, c.db, "counters")
	values := make([]int, numIncrementers*each)
	var clients errgroup.Group
	for own := range slices.Chunk(values, each) {
		clients.Go(func() (err error) {
			for i := 0; i < each && err == nil; i++ {
				own[i], err = increment(t.Context(), c.db, "hot")
			}
			return err
		})
	}
	must(t, clients.Wait())
	slices.Sort(values)
	for i, v := range values {
		must(t, errIfUnequal("sorted result of an increment", v, i+1))
	}
	runScript(t, c.db, fmt.Sprintf("Scan TableName: counters -> Items: [{pk: hot, n: %d}]", len(values)))
}

// TestConcurrentTransfers checks that each transaction applies exactly once when two clients send
// it with the same idempotency token, while a third client updates one of its items directly.
func TestConcurrentTransfers(t *testing.T) {
	const pairs, each = 3, 10
	c := startCluster(t, "--request-timeout", "30s")
	createTable(t, c.db, "counters")
	var clients sync.WaitGroup
	for i := range 2 * pairs {
		clients.Go(func() {
			s := script{db: c.db, table: "counters"}
			for n := range each {
				line := fmt.Sprintf(`TransactWriteItems ClientRequestToken: t%d-%d, TransactItems: [
  {Update: {Key: {pk: a}, UpdateExpression: "ADD v :v", Values: {":v": -1}}},
  {Update: {Key: {pk: b}, UpdateExpression: "ADD v :v", Values: {":v": 1}}}] -> ok`, i/2, n)
				checkEqual(t, "error of a transfer", poll(func() error { return s.runLine(t.Context(), line) }), nil)
			}
		})
	}
	for range each {
		_, err := increment(t.Context(), c.db, "a")
		checkEqual(t, "error of an increment", err, nil)
	}
	clients.Wait()
	runScript(t, c.db,
		fmt.Sprintf("use counters\nScan -> Items: !unordered [{pk: a, n: %d, v: -%d}, {pk: b, v: %[2]d}]",
			each, pairs*each))
}

// TestConcurrentTableChanges checks that changes through different nodes do not overwrite each other.
func TestConcurrentTableChanges(t *testing.T) {
	c := startCluster(t)
	createTable(t, c.db, "tagged")
	var clients sync.WaitGroup
	for i := range 6 {
		clients.Go(func() {
			s := script{db: c.db, table: "tagged"}
			line := fmt.Sprintf("TagResource Tags: [{Key: k%d, Value: v}] -> ok", i)
			checkEqual(t, "error", poll(func() error { return s.runLine(t.Context(), line) }), nil)
		})
	}
	clients.Wait()
	runScript(t, c.db, "use tagged\nawait ListTagsOfResource -> Tags: !unordered [{{range 6}}{Key: k{{.}}},{{end}}]")
}
