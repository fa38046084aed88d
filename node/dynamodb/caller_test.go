package dynamodb

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// interceptor wraps a unary gRPC call from the adapter to its node. send makes the call.
type interceptor func(request any, send func() error) error

// interceptedConn lets a test delay or fail the calls between an adapter and its real node.
type interceptedConn struct {
	grpc.ClientConnInterface
	intercept *atomic.Pointer[interceptor]
}

func (c interceptedConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	send := func() error { return c.ClientConnInterface.Invoke(ctx, method, in, out, opts...) }
	if f := c.intercept.Load(); f != nil {
		return (*f)(in, send)
	}
	return send()
}

// apiCaller sends DynamoDB requests to one node of a cluster.
type apiCaller struct {
	*testing.T
	cluster     *testcluster.Cluster
	api         *api                         // the first node's adapter
	interceptor *atomic.Pointer[interceptor] // applies to the first node only
	node        int
	addr        string // if set, replaces the address of the node
	transport   *http.Transport
	sign        func(r *http.Request, body string) // nil unless the cluster uses TLS
}

// startCluster starts nodes that use TLS and permissions if certDir is not empty.
func startCluster(t *testing.T, nodes int, certDir string) apiCaller {
	c := apiCaller{T: t, interceptor: new(atomic.Pointer[interceptor])}
	c.cluster = testcluster.New(t, testcluster.Options{
		Nodes: nodes, SkipWaitReady: certDir != "",
		Configure: func(_ int, cfg *config.Config) {
			cfg.Certs, cfg.Partitions, cfg.RequestTimeout = certDir, 16, 20*time.Second
			cfg.ItemCacheBytes = 16 << 20 // large enough for an item with its request IDs
		},
		API: func(backend *node.APIBackend) http.Handler {
			if backend.Config.Name != "n1" {
				return New(backend, http.NotFoundHandler())
			}
			backend.Conn = interceptedConn{backend.Conn, c.interceptor}
			c.api = New(backend, http.NotFoundHandler()).(*api)
			return c.api
		},
	})
	c.cluster.Eventually("the node is ready", func() bool { return c.cluster.Node(0).NotReady() == "" })
	c.transport = c.cluster.HTTPTransport()
	t.Cleanup(c.transport.CloseIdleConnections)
	return c
}

// runInFakeTime runs each test as a subtest with a cluster of its own.
func runInFakeTime(t *testing.T, nodes int, tests map[string]func(apiCaller)) {
	t.Parallel()
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { test(startCluster(t, nodes, "")) })
		})
	}
}

func (c apiCaller) onNode(node int) apiCaller {
	c.node = node
	return c
}

func (c apiCaller) intercept(f interceptor) { c.interceptor.Store(&f) }

type response struct {
	t      *testing.T
	status int
	body   string
	closes bool // the node closes the connection
}

// do calls a DynamoDB operation. members is a format string for the JSON body without its outer
// braces.
func (c apiCaller) do(operation, members string, args ...any) response {
	return c.send("POST", "{"+fmt.Sprintf(members, args...)+"}", "X-Amz-Target", targetPrefix+operation)
}

func (c apiCaller) send(method, body string, headers ...string) response {
	if c.addr == "" {
		c.addr = c.cluster.Node(c.node).Addrs().API
	}
	r := must(http.NewRequest(method, "http://"+c.addr, strings.NewReader(body)))
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	if c.sign != nil {
		r.URL.Scheme = "https"
		c.sign(r, body)
	}
	reply, err := c.transport.RoundTrip(r)
	if err != nil {
		return response{c.T, 0, err.Error(), true}
	}
	defer reply.Body.Close()
	return response{c.T, reply.StatusCode, string(must(io.ReadAll(reply.Body))), reply.Close}
}

// field returns the value at a path such as "Items.0.name.S", or "" if there is none. The path
// element "#" is the length of a list.
func (r response) field(path string) string {
	var v any
	_ = json.Unmarshal([]byte(r.body), &v)
	for name := range strings.SplitSeq(path, ".") {
		list, _ := v.([]any)
		members, _ := v.(jsonObject)
		if i, err := strconv.Atoi(name); err == nil && i < len(list) {
			v = list[i]
		} else if v = members[name]; name == "#" {
			v = len(list)
		}
	}
	if text, ok := v.(string); ok || v == nil {
		return text
	}
	return string(must(json.Marshal(v)))
}

// wantOK checks that the request succeeded and that each field, given as "path=value", matches.
func (r response) wantOK(fields ...string) response {
	r.t.Helper()
	return r.wantError("", fields...)
}

func (r response) wantError(want errorType, fields ...string) response {
	r.t.Helper()
	if r.field("__type") != string(want) || (want == "") != (r.status == http.StatusOK) {
		r.t.Fatalf("got %d %.500s, want error %q", r.status, r.body, want)
	}
	for _, f := range fields {
		if path, want, _ := strings.Cut(f, "="); r.field(path) != want {
			r.t.Errorf("%s is %q, want %q, in %.500s", path, r.field(path), want, r.body)
		}
	}
	return r
}

// createTable creates a table whose key is the string k, and returns its TableName parameter.
func (c apiCaller) createTable(name string) string {
	c.Helper()
	c.do("CreateTable", `"TableName":%q,%s`, name, simpleSchema).wantOK("TableDescription.TableStatus=ACTIVE")
	return fmt.Sprintf(`"TableName":%q`, name)
}

const (
	simpleSchema = `"BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"k","KeyType":"HASH"}],` +
		`"AttributeDefinitions":[{"AttributeName":"k","AttributeType":"S"}]`
	keyA            = `"Key":{"k":{"S":"a"}}`
	keyB            = `"Key":{"k":{"S":"b"}}`
	incrementParams = `"UpdateExpression":"ADD n :one","ExpressionAttributeValues":{":one":{"N":"1"}}`
)
