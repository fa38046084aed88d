//go:build unix

package main

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/starling-db/starling/client"
)

// This file holds the calls of the features suite that use the DynamoDB API.

// tableItemMarker occurs once in each item, and not in a key.
const tableItemMarker = `"text":`

// tableKey returns the key attributes. The sort key has a prefix, because it must not be empty.
func tableKey(key client.Key) string {
	return fmt.Sprintf(`"pk":{"S":"%s"},"sk":{"S":"s%s"}`, key.Partition, key.Sort)
}

// tableItem returns item i, which has attributes of several types besides its text.
func (f fixture) tableItem(key client.Key, i int) string {
	return fmt.Sprintf(`{%s,"id":{"S":"%d"},"team":{"S":"%d"},"hits":{"N":"0"},"price":{"N":"19.99"},"paid":{"BOOL":true},`+
		`"tags":{"SS":["a","b"]},"address":{"M":{"city":{"S":"Oslo"},"zip":{"S":"0150"}}},"text":{"S":"%s"}}`,
		tableKey(key), i, i/indexGroupItems, f.text(i))
}

func operation(name, format string, args ...any) apiRequest {
	return apiRequest{method: http.MethodPost, path: "/", target: name, body: fmt.Appendf(nil, format, args...)}
}

// tableOperation returns a request with the name of the call's table and more parameters.
func (c call) tableOperation(name, format string, args ...any) apiRequest {
	return operation(name, `{"TableName":"%s",%s}`, c.data.bucket(), fmt.Sprintf(format, args...))
}

func (c call) checkTableItems(r apiRequest) error {
	found, _, err := c.fetchItems(r, tableItemMarker)
	return c.checkCount(found, err)
}

// createTable creates the call's table, unless it exists.
func createTable(c call) error {
	attributes, indexes := `{"AttributeName":"pk","AttributeType":"S"},{"AttributeName":"sk","AttributeType":"S"}`, ""
	if c.data.isIndexed {
		const index = `{"IndexName":"by-%s","KeySchema":[{"AttributeName":"%[1]s","KeyType":"HASH"}],"Projection":{"ProjectionType":"ALL"}}`
		attributes += `,{"AttributeName":"id","AttributeType":"S"},{"AttributeName":"team","AttributeType":"S"}`
		indexes = `,"GlobalSecondaryIndexes":[` + fmt.Sprintf(index, "id") + "," + fmt.Sprintf(index, "team") + "]"
	}
	err := c.send(c.tableOperation("CreateTable", `"BillingMode":"PAY_PER_REQUEST","AttributeDefinitions":[%s],
		"KeySchema":[{"AttributeName":"pk","KeyType":"HASH"},{"AttributeName":"sk","KeyType":"RANGE"}]%s`, attributes, indexes))
	if err != nil && strings.Contains(err.Error(), "ResourceInUseException") {
		return nil
	}
	return err
}

func tableGet(c call) error {
	return c.checkTableItems(c.tableOperation("GetItem", `"Key":{%s}`, tableKey(c.storedKey(0))))
}

func tableBatchGet(c call) error {
	keys := c.list(func(j int) string { return "{" + tableKey(c.storedKey(j)) + "}" })
	return c.checkTableItems(operation("BatchGetItem", `{"RequestItems":{"%s":{"Keys":[%s]}}}`, c.data.bucket(), keys))
}

func keyCondition(attribute, value string) string {
	return fmt.Sprintf(`"KeyConditionExpression":"%s = :k","ExpressionAttributeValues":{":k":{"S":"%s"}}`, attribute, value)
}

func tableQuery(c call) error {
	return c.checkTableItems(c.tableOperation("Query", `%s,"Limit":%d`, keyCondition("pk", string(c.group())), c.items))
}

// tableQueryPage sends a query without a limit, whose page ends at 1 MB, a few items after the call's number.
func tableQueryPage(c call) error {
	found, _, err := c.fetchItems(c.tableOperation("Query", "%s", keyCondition("pk", string(c.group()))), tableItemMarker)
	if err == nil && (found < c.items || found > c.items+c.items/20) {
		return fmt.Errorf("the page has %d items, want %d or up to 5%% more", found, c.items)
	}
	return err
}

func tableIndexQuery(c call) error {
	index, value := c.indexMatch()
	return c.checkTableItems(c.tableOperation("Query", `"IndexName":"by-%s",%s`, index, keyCondition(index, value)))
}

func tableScan(c call) error {
	return c.scanPages(func(limit int, token string) (int, string, error) {
		if token != "" {
			token = `,"ExclusiveStartKey":{` + token + "}}"
		}
		found, body, err := c.fetchItems(c.tableOperation("Scan", `"Limit":%d%s`, limit, token), tableItemMarker)
		return found, textBetween(body, `"LastEvaluatedKey":{`, "}}"), err
	})
}

func tablePut(c call) error {
	return c.send(c.tableOperation("PutItem", `"Item":%s`, c.data.tableItem(c.written(0))))
}

func tableUpdate(c call) error {
	return c.send(c.tableOperation("UpdateItem", `"Key":{%s},"UpdateExpression":"SET hits = hits + :one",
		"ExpressionAttributeValues":{":one":{"N":"1"}}`, tableKey(c.storedKey(0))))
}

func tableBatchPut(c call) error { return putTableItems(c, c.written) }

// putTableItems is like putItems.
func putTableItems(c call, item func(j int) (client.Key, int)) error {
	puts := c.list(func(j int) string { return `{"PutRequest":{"Item":` + c.data.tableItem(item(j)) + "}}" })
	return c.sendAndExpect(operation("BatchWriteItem", `{"RequestItems":{"%s":[%s]}}`, c.data.bucket(), puts), `"UnprocessedItems":{}`)
}

// tableTransaction sends a request token, as the AWS SDKs do.
func tableTransaction(c call) error {
	puts := c.list(func(j int) string {
		return fmt.Sprintf(`{"Put":{"TableName":"%s","Item":%s}}`, c.data.bucket(), c.data.tableItem(c.written(j)))
	})
	return c.send(operation("TransactWriteItems", `{"ClientRequestToken":"call%d","TransactItems":[%s]}`, c.serial, puts))
}
