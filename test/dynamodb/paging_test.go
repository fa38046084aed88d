//go:build unix

package dynamodb

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/starling-db/starling/test/proctest"
)

// sortKeys lists keys of each type in ascending order.
var sortKeys = map[string]string{
	"S": `"\0", A, a, "a\0", "a\0a", aa, b, é, "\uffff", "😀"`,
	"B": `!B "\0", !B "\0\0", !B a, !B "a\xff", !B "a\xff\0", !B b, !B "\x80", !B "\xff", !B "\xff\xff"`,
	"N": `-9e125, -10, -1.5, -1, -1e-130, 0, 1e-130, 1, 1.0000000000000000000000000000000000001, 2, 10, 9e125`,
}

// TestQueryPages pages through every key condition in both directions, on a table and its indexes.
func TestQueryPages(t *testing.T) {
	c := startCluster(t)
	for keyType, list := range sortKeys {
		table := "sorted" + keyType
		runScript(t, c.db, fmt.Sprintf(`CreateTable TableName: %s, BillingMode: PAY_PER_REQUEST,
  {{attrs "pk:S sk:%s ik:%[2]s"}}, {{key "pk" "sk"}},
  GlobalSecondaryIndexes: [{IndexName: global, {{key "pk" "ik"}}, Projection: {ProjectionType: ALL}}],
  LocalSecondaryIndexes: [{IndexName: local, {{key "pk" "ik"}}, Projection: {ProjectionType: ALL}}] -> ok`,
			table, keyType))
		parsed, err := parseFields("keys: [" + list + "]")
		must(t, err)
		keys := mapSlice(parsed.Content[1].Content, attributeValue)
		for i, key := range keys {
			reversed := len(keys) - 1 - i
			for _, pk := range []string{"o", "p", "p\x00"} {
				putItem(t, c.db, table, item{
					"pk": stringAttr(pk), "sk": key, "sk_rank": numberAttr(i),
					"ik": keys[reversed], "ik_rank": numberAttr(reversed),
				})
			}
		}
		for _, in := range []dynamodb.QueryInput{
			{}, {IndexName: new("global")}, {IndexName: new("local"), ConsistentRead: new(true)},
		} {
			in.TableName = &table
			t.Run(keyType+"/"+cmp.Or(aws.ToString(in.IndexName), "table"), func(t *testing.T) {
				checkKeyConditions(t, c.db, in, keys)
			})
		}
	}
}

func checkKeyConditions(t *testing.T, db *dynamodb.Client, in dynamodb.QueryInput, keys []types.AttributeValue) {
	name := "sk"
	if in.IndexName != nil {
		name = "ik"
	}
	for i, key := range keys {
		in.ExpressionAttributeNames = map[string]string{"#k": name}
		in.ExpressionAttributeValues, in.Limit = item{":p": stringAttr("p"), ":v": key}, new(int32(2+i%3))
		for condition, want := range expectedRanks(keys, i) {
			for _, forward := range []bool{true, false} {
				in.KeyConditionExpression, in.ScanIndexForward = new("pk = :p AND "+condition), &forward
				what := fmt.Sprintf("%s with %q, forward %t", condition, formatAttr(key), forward)
				checkEqual(t, what, queryAll(t, db, &in, name+"_rank"), want)
				slices.Reverse(want)
			}
		}
	}
}

// expectedRanks returns the positions of the keys that satisfy each condition if :v is keys[i].
func expectedRanks(keys []types.AttributeValue, i int) map[string][]int {
	ranks := map[string][]int{
		"#k = :v": {i}, "#k BETWEEN :v AND :v": {i},
		"#k < :v": intRange(0, i), "#k <= :v": intRange(0, i+1),
		"#k > :v": intRange(i+1, len(keys)), "#k >= :v": intRange(i, len(keys)),
	}
	for j, key := range keys {
		if hasPrefix(key, keys[i]) {
			ranks["begins_with(#k, :v)"] = intRange(i, j+1)
		}
	}
	return ranks
}

func hasPrefix(v, prefix types.AttributeValue) bool {
	switch v := v.(type) {
	case *types.AttributeValueMemberS:
		return strings.HasPrefix(v.Value, prefix.(*types.AttributeValueMemberS).Value)
	case *types.AttributeValueMemberB:
		return bytes.HasPrefix(v.Value, prefix.(*types.AttributeValueMemberB).Value)
	}
	return false
}

// TestPagesReturnEachItemOnce checks that paging neither skips nor repeats items, in parallel scans
// and in queries of an index with duplicate keys.
func TestPagesReturnEachItemOnce(t *testing.T) {
	const items = 60
	c := startCluster(t)
	runScript(t, c.db, `CreateTable TableName: pages, BillingMode: PAY_PER_REQUEST,
  {{attrs "pk:N sk:N g:S"}}, {{key "pk" "sk"}},
  GlobalSecondaryIndexes: [{IndexName: global, {{key "g"}}, Projection: {ProjectionType: ALL}}],
  LocalSecondaryIndexes: [{IndexName: local, {{key "pk" "g"}}, Projection: {ProjectionType: ALL}}] -> ok`)
	for i := range items {
		putItem(t, c.db, "pages", item{"pk": numberAttr(i / 3), "sk": numberAttr(i), "g": stringAttr("same")})
	}
	for _, index := range []*string{nil, new("global"), new("local")} {
		for _, segments := range []int32{1, 2, 7, 300} {
			var got []int
			for segment := range segments {
				got = append(got, scanAll(t, c.db, &dynamodb.ScanInput{
					TableName: new("pages"), IndexName: index, Limit: new(int32(4)),
					Segment: &segment, TotalSegments: &segments,
				}, "sk")...)
			}
			slices.Sort(got)
			checkEqual(t, fmt.Sprintf("index %q in %d segments", aws.ToString(index), segments),
				got, intRange(0, items))
		}
	}
	for _, forward := range []bool{true, false} {
		in := &dynamodb.QueryInput{
			TableName: new("pages"), IndexName: new("global"), Limit: new(int32(2)), ScanIndexForward: &forward,
			KeyConditionExpression: new("g = :v"), ExpressionAttributeValues: item{":v": stringAttr("same")},
		}
		checkEqual(t, "global index", slices.Sorted(slices.Values(queryAll(t, c.db, in, "sk"))), intRange(0, items))
		in.IndexName, in.ConsistentRead = new("local"), new(true)
		in.KeyConditionExpression, in.ExpressionAttributeValues = new("pk = :v"), item{":v": numberAttr(0)}
		checkEqual(t, "local index", slices.Sorted(slices.Values(queryAll(t, c.db, in, "sk"))), intRange(0, 3))
	}
}

// TestBatchGetPages requests more than the 16 MB that fit in one BatchGetItem response. The
// remaining items must be retrievable through UnprocessedKeys.
func TestBatchGetPages(t *testing.T) {
	const items, size = 45, 400_000
	c := startCluster(t)
	createTable(t, c.db, "large")
	request := types.KeysAndAttributes{ProjectionExpression: new("n, v")}
	for i := range items {
		pk := stringAttr(strconv.Itoa(i))
		putItem(t, c.db, "large", item{"pk": pk, "n": numberAttr(i), "v": stringAttr(strings.Repeat("x", size))})
		request.Keys = append(request.Keys, item{"pk": pk})
	}
	var got []int
	for rest := map[string]types.KeysAndAttributes{"large": request}; len(rest) > 0; {
		page, err := c.db.BatchGetItem(t.Context(), &dynamodb.BatchGetItemInput{RequestItems: rest})
		must(t, err)
		found := page.Responses["large"]
		if len(found) == 0 || len(found)*size > 16<<20 {
			t.Fatalf("a response has %d items of %d bytes", len(found), size)
		}
		checkEqual(t, "projected attributes", len(found[0]), 2)
		got, rest = append(got, intValues(found, "n")...), page.UnprocessedKeys
	}
	slices.Sort(got)
	checkEqual(t, "items", got, intRange(0, items))
}

func putItem(t *testing.T, db *dynamodb.Client, table string, it item) {
	t.Helper()
	_, err := db.PutItem(t.Context(), &dynamodb.PutItemInput{TableName: &table, Item: it})
	must(t, err)
}

// queryAll returns an integer attribute of the items on all pages.
func queryAll(t *testing.T, db *dynamodb.Client, in *dynamodb.QueryInput, name string) (values []int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), proctest.WaitTimeout)
	defer cancel()
	for pages := dynamodb.NewQueryPaginator(db, in); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		must(t, err)
		values = append(values, intValues(page.Items, name)...)
	}
	return values
}

// scanAll is like queryAll for a scan.
func scanAll(t *testing.T, db *dynamodb.Client, in *dynamodb.ScanInput, name string) (values []int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), proctest.WaitTimeout)
	defer cancel()
	for pages := dynamodb.NewScanPaginator(db, in); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		must(t, err)
		values = append(values, intValues(page.Items, name)...)
	}
	return values
}

func intValues(items []item, name string) []int {
	return mapSlice(items, func(it item) int { return intValue(it[name]) })
}

// intRange returns the integers in [from, to).
func intRange(from, to int) (all []int) {
	for i := from; i < to; i++ {
		all = append(all, i)
	}
	return all
}
