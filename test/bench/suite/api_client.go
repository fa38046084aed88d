//go:build unix

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/bench"
	"github.com/starling-db/starling/test/requests"
)

// A DynamoDB item has numAttributes strings of attributeBytes each, and a query returns queryItems items.
const (
	numAttributes  = 10
	attributeBytes = 100
	queryItems     = 10
)

// accessKeyTTL is longer than any run.
const accessKeyTTL = 7 * 24 * time.Hour

// apiClient sends requests to the API ports of a cluster. Each worker uses one node.
type apiClient struct {
	http   *http.Client
	scheme string
	addrs  []string
	// If keyID is set, the client signs its DynamoDB requests.
	keyID, secret string
}

// newAPIClient returns a client that uses TLS unless config is nil.
func newAPIClient(addrs []string, config *tls.Config, workers int) *apiClient {
	transport := &http.Transport{MaxIdleConnsPerHost: workers, TLSClientConfig: config}
	c := &apiClient{http: &http.Client{Transport: transport, Timeout: httpTimeout}, scheme: "http", addrs: addrs}
	if config != nil {
		c.scheme = "https"
	}
	return c
}

// openAPIClient returns a client for a store. With --production, it has the certificate and an access key of
// productionUser. The caller must close its idle connections.
func (s *suite) openAPIClient(ctx context.Context, store string) (*apiClient, error) {
	config, err := s.userTLS(store)
	if err != nil {
		return nil, err
	}
	api := newAPIClient(s.apiAddrs[store], config, s.opts.clients)
	if !s.opts.production {
		return api, nil
	}
	c, err := s.openClient(ctx, store)
	if err != nil {
		return nil, err
	}
	token, err := c.CreateToken(ctx, productionUser, accessKeyTTL, client.AsAccessKey())
	api.keyID, api.secret = token.AccessKey()
	return api, errors.Join(err, c.Close())
}

// apiRequest is a request whose response must be successful and have at least minResponseBytes.
type apiRequest struct {
	method, path string
	// target is the name of a DynamoDB operation, or empty for the HTTP API.
	target           string
	header           http.Header
	body             []byte
	minResponseBytes int64
}

// open sends a request, and returns the response if it is successful. The caller must close its body.
func (c *apiClient) open(ctx context.Context, worker int, r apiRequest) (*http.Response, error) {
	url := c.scheme + "://" + c.addrs[worker%len(c.addrs)] + r.path
	req, err := http.NewRequestWithContext(ctx, r.method, url, bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, r.header)
	if r.target != "" {
		req.Header.Set("Content-Type", "application/x-amz-json-1.0")
		req.Header.Set("X-Amz-Target", "DynamoDB_20120810."+r.target)
		if c.keyID != "" {
			requests.SignDynamoDB(req, "DynamoDB", r.target, string(r.body), c.keyID, c.secret)
		}
	}
	resp, err := c.http.Do(req)
	if err != nil || resp.StatusCode < http.StatusMultipleChoices {
		return resp, err
	}
	defer resp.Body.Close()
	problem, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // best effort; the status suffices
	return nil, fmt.Errorf("got %s: %s", resp.Status, bytes.TrimSpace(problem))
}

// send sends a request, and discards the response.
func (c *apiClient) send(ctx context.Context, worker int, r apiRequest) error {
	return c.copyResponse(ctx, worker, r, io.Discard)
}

func (c *apiClient) copyResponse(ctx context.Context, worker int, r apiRequest, to io.Writer) error {
	resp, err := c.open(ctx, worker, r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	size, err := io.Copy(to, resp.Body)
	if err == nil && size < r.minResponseBytes {
		return fmt.Errorf("the response has %d bytes, want at least %d", size, r.minResponseBytes)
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
