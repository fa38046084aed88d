//go:build unix

package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"

	"github.com/starling-db/starling/internal/tools/bench"
)

// A DynamoDB item has numAttributes strings of attributeBytes each, and a query returns queryItems items.
const (
	numAttributes  = 10
	attributeBytes = 100
	queryItems     = 10
)

// apiClient sends unsigned requests to the API ports of a cluster. Each worker uses one node.
type apiClient struct {
	http  *http.Client
	addrs []string
}

// apiRequest is a request whose response must have status 200 and at least minResponseBytes.
type apiRequest struct {
	method, path, target string
	body                 []byte
	minResponseBytes     int64
}

func (c *apiClient) send(ctx context.Context, worker int, r apiRequest) error {
	req, err := http.NewRequestWithContext(ctx, r.method, "http://"+c.addrs[worker%len(c.addrs)]+r.path, bytes.NewReader(r.body))
	if err != nil {
		return err
	}
	if r.target != "" {
		req.Header.Set("Content-Type", "application/x-amz-json-1.0")
		req.Header.Set("X-Amz-Target", "DynamoDB_20120810."+r.target)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	size, err := io.Copy(io.Discard, resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || size < r.minResponseBytes) {
		return fmt.Errorf("got %s with %d bytes, want 200 with at least %d", resp.Status, size, r.minResponseBytes)
	}
	return err
}

func itemPath(key bench.Key) string {
	return fmt.Sprintf("/v1/buckets/%s/items/%s?sort=%s&strict=true", bucketName, key.Partition, key.Sort)
}

func (c *apiClient) httpGet(ctx context.Context, worker int, op bench.Op) error {
	return c.send(ctx, worker, apiRequest{method: http.MethodGet, path: itemPath(op.Key), minResponseBytes: largeValueBytes})
}

func (c *apiClient) httpPut(ctx context.Context, worker int, op bench.Op) error {
	return c.send(ctx, worker, apiRequest{method: http.MethodPut, path: itemPath(op.Key), body: op.Value})
}

// callTable calls a DynamoDB operation whose response must contain numItems items.
func (c *apiClient) callTable(ctx context.Context, worker int, target string, numItems int64, params string) error {
	return c.send(ctx, worker, apiRequest{
		method: http.MethodPost, path: "/", target: target, body: []byte(`{"TableName":"table",` + params + "}"),
		minResponseBytes: numItems * numAttributes * attributeBytes,
	})
}

func (c *apiClient) createTable(ctx context.Context) error {
	return c.callTable(ctx, 0, "CreateTable", 0, `"BillingMode":"PAY_PER_REQUEST",
		"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"},{"AttributeName":"sk","AttributeType":"S"}],
		"KeySchema":[{"AttributeName":"pk","KeyType":"HASH"},{"AttributeName":"sk","KeyType":"RANGE"}]`)
}

func keyAttributes(key bench.Key) string {
	return fmt.Sprintf(`"pk":{"S":"%s"},"sk":{"S":"%s"}`, key.Partition, key.Sort)
}

// attributeText derives attribute i of an item from random bytes.
func attributeText(random []byte, i int) string {
	const size = attributeBytes * 3 / 4
	return base64.URLEncoding.EncodeToString(random[i*size:][:size])
}

func (c *apiClient) getItem(ctx context.Context, worker int, op bench.Op) error {
	return c.callTable(ctx, worker, "GetItem", 1, `"Key":{`+keyAttributes(op.Key)+"}")
}

func (c *apiClient) query(ctx context.Context, worker int, op bench.Op) error {
	return c.callTable(ctx, worker, "Query", queryItems, fmt.Sprintf(
		`"KeyConditionExpression":"pk = :p","ExpressionAttributeValues":{":p":{"S":"%s"}}`, op.Key.Partition))
}

func (c *apiClient) putItem(ctx context.Context, worker int, op bench.Op) error {
	item := []byte(keyAttributes(op.Key))
	for i := range numAttributes {
		item = fmt.Appendf(item, `,"field%d":{"S":"%s"}`, i, attributeText(op.Value, i))
	}
	return c.callTable(ctx, worker, "PutItem", 0, `"Item":{`+string(item)+"}")
}

func (c *apiClient) updateItem(ctx context.Context, worker int, op bench.Op) error {
	return c.callTable(ctx, worker, "UpdateItem", 0, fmt.Sprintf(
		`"Key":{%s},"UpdateExpression":"SET field3 = :v ADD hits :one",`+
			`"ExpressionAttributeValues":{":v":{"S":"%s"},":one":{"N":"1"}}`,
		keyAttributes(op.Key), attributeText(op.Value, 0)))
}
