package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// newPromise returns the headers of an attempt that promises.
func newPromise() []string {
	return append(newIdempotencyKey(), "Starling-Promise", strconv.FormatInt(time.Now().UnixMilli()+500, 10))
}

func TestPostForms(t *testing.T) {
	testWithTwoCallers(t, func(c, _ *apiCaller) {
		c.do("PUT merged", `{"conflict":"merge"}`).want(201)
		c.do("PUT counted", `{"conflict":"counter"}`).want(201)
		for _, path := range []string{"default/items/k", "merged/maps/m/f"} {
			c.do("POST "+path+"?method=PUT", "v", newPromise()...).want(200)
			c.do("GET "+path, "").wantValue("v")
			c.do("POST "+path+"?method=PUT&ignore_body=true", "-", newPromise()...).want(200)
			c.do("GET "+path, "").wantValue("")
			c.do("POST "+path+"?method=DELETE", "-").want(400)
			c.do("POST "+path+"?method=DELETE&ignore_body=false", "-").want(400)
			c.do("POST "+path+"?method=DELETE&ignore_body=true", strings.Repeat("-", 1025)).want(413)
			c.do("POST "+path+"?method=DELETE&ignore_body=true", strings.Repeat("-", 1025), "Transfer-Encoding", "chunked").want(413)
			c.do("GET "+path, "").want(200)
			c.do("POST "+path+"?method=DELETE&ignore_body=true", strings.Repeat("-", 1024), newPromise()...).want(200)
			c.do("GET "+path, "").want(404)
		}
		for _, collection := range []string{"query", "sets", "maps"} {
			c.do("POST merged/sets/s/e?method=PUT&ignore_body=true", "-", newPromise()...).want(200)
			c.do("GET merged/sets/s/e", "").wantValue("")
			c.do("POST merged/"+collection+"/s?method=DELETE&all&ignore_body=true", "-").want(200, "deleted=1")
		}
		c.do("POST counted/counters/n?delta=5", "").want(200)
		c.do("POST counted/counters/n?method=DELETE&ignore_body=true", "-", newPromise()...).want(200)
		c.do("PUT default/items/k", "v").want(200)
		c.do("POST default/touch/k?ttl=1h&ignore_body=true", "-", newPromise()...).want(200)

		for line, status := range map[string]int{
			"POST default/items/k":                                405,
			"POST default/items/k?method=GET":                     405,
			"POST default/items/k?method=delete":                  405,
			"POST default/items/k?method=PUT&method=DELETE":       405,
			"POST default?method=DELETE&confirm=default":          405,
			"POST default/query/k?method=PUT":                     405,
			"GET default/items/k?method=DELETE":                   400,
			"PUT default/items/k?method=DELETE":                   400,
			"DELETE default/items/k?ignore_body=true":             400,
			"POST default/touch/k?ttl=1h&method=POST":             400,
			"POST leases/leases/l?method=DELETE&token=1":          400,
			"POST counted/counters/n?method=PUT":                  400,
			"POST counted/counters/n?method=DELETE&delta=1":       400,
			"POST counted/counters/n?method=DELETE&method=DELETE": 400,
			"POST counted/counters/n?ignore_body=true":            400,
		} {
			c.do(line, "").want(status)
		}
		c.do("GET default/items/k", "").wantValue("v")
		c.do("GET counted/counters/n", "").want(200, "value=0")
		if got := c.do("OPTIONS default/items/k?method=PUT", "").want(204).Header.Get("Allow"); !strings.Contains(got, "POST") {
			c.Errorf("a POST form allows %q, want POST among them", got)
		}
	})
}

func TestInvalidPromise(t *testing.T) {
	testWithTwoCallers(t, func(c, _ *apiCaller) {
		for _, value := range []string{"0", "-1", "soon", ""} {
			c.do("PUT default/items/k", "v", append(newIdempotencyKey(), "Starling-Promise", value)...).want(400)
		}
		withoutKey := newPromise()[2:]
		for _, line := range []string{"PUT default/items/k", "DELETE default/items/k", "POST default/touch/k?ttl=1h"} {
			c.do(line, "", withoutKey...).want(400, "reason=INVALID_ARGUMENT")
		}
		for op, value := range map[string]string{"put": `,"value":"v"`, "delete": ""} {
			withID := fmt.Sprintf(`{"partition_key":"a","request_id":%q%s}`, newUUIDv7(time.Now()), value)
			c.do("POST default/batch/"+op, `{"items":[`+withID+`,{"partition_key":"b"`+value+`}]}`, withoutKey...).want(400)
			c.do("POST default/batch/"+op, `{"items":[`+withID+`]}`, withoutKey...).want(200, "failed=0")
		}
		c.do("DELETE default/query/k?all", "", withoutKey...).want(400)
		c.do("POST leases/leases/l", "", newPromise()...).want(400)
	})
}

func TestSettleHeader(t *testing.T) {
	testWithTwoCallers(t, func(c, _ *apiCaller) {
		c.do("PUT lww", `{"conflict":"lww"}`).want(201)
		c.do("PUT linear", `{"conflict":"linearizable"}`).want(201)
		for _, test := range []struct {
			line, body string
			headers    []string
			hasSettle  bool
		}{
			{"PUT lww/items/k", "v", nil, true},
			{"PUT lww/items/k", "v", newIdempotencyKey(), true},
			{"POST lww/items/k?method=PUT", "v", newPromise(), true},
			{"POST lww/touch/k?ttl=1h", "", newPromise(), true},
			{"DELETE lww/items/k", "", newPromise(), true},
			{"POST lww/batch/put", `{"items":[{"partition_key":"k","value":"v"}]}`, nil, true},
			{"POST lww/batch/delete", `{"items":[{"partition_key":"k"}]}`, nil, true},
			{"PUT default/items/k?siblings=keep", "v", newPromise(), false},
			{"PUT linear/items/k", "v", newPromise(), false},
		} {
			before := time.Now().UnixMilli()
			got := c.do(test.line, test.body, test.headers...).want(200).Header.Get("Starling-Settle")
			var now, offset int64
			_, err := fmt.Sscanf(got, "%d, %d", &now, &offset)
			isValid := err == nil && before <= now && now <= time.Now().UnixMilli() && offset == 500
			if test.hasSettle && !isValid || !test.hasSettle && got != "" {
				c.Errorf("%s: Starling-Settle is %q at %d, want one: %t", test.line, got, before, test.hasSettle)
			}
		}
	})
}

// Without two of an item's three owners, no lookup can finish, so only a promise that reaches the node lets it write.
func TestPromiseReachesTheNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 5, API: New})
		c := newCaller(t, cluster, nil)
		c.do("PUT lww", `{"conflict":"lww"}`).want(201)
		for i := 3; i < 5; i++ {
			cluster.Stop(i)
			cluster.Eventually("the node is down", func() bool { return cluster.Liveness(i, 0) != pb.Liveness_LIVENESS_ALIVE })
		}
		numRefused := 0
		for i := range 30 {
			item := fmt.Sprint("POST lww/items/k", i, "?method=PUT")
			id := []string{"Idempotency-Key", newUUIDv7(time.Now().Add(-2 * time.Second)), "Starling-Attempt", "retry"}
			promise := func(in time.Duration) []string {
				return append(id[:4:4], "Starling-Promise", strconv.FormatInt(time.Now().Add(in).UnixMilli(), 10))
			}
			if r := c.do(item, "v", promise(-time.Second)...); r.StatusCode != 200 {
				numRefused++
				if r.want(409, "reason=REQUEST_TOO_OLD", "outcome=rejected").field("metadata.unproven") == "" {
					t.Errorf("an expired attempt got %s, want the metadata unproven", r.body)
				}
				// A caller that promises nothing may take a rejection as a reason for a new ID.
				c.do(item, "v", id...).want(504, "outcome=unknown", "metadata.too_old=")
			}
			c.do(item, "v", promise(500*time.Millisecond)...).want(200)
			c.do(item, "v").want(200)
		}
		if numRefused == 0 {
			t.Error("no expired attempt was refused")
		}
	})
}

// lossyConn executes the first attempt of each put and batch, but reports an unknown outcome.
type lossyConn struct{ grpc.ClientConnInterface }

func (c lossyConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	err := c.ClientConnInterface.Invoke(ctx, method, in, out, opts...)
	put, _ := in.(*pb.PutRequest)
	attempt := put.GetAttempt()
	if batch, ok := in.(*pb.BatchPutRequest); ok {
		attempt = batch.GetItems()[0].GetAttempt()
	}
	if err == nil && attempt == pb.Attempt_ATTEMPT_FIRST {
		return &rpcerr.Fault{Code: codes.Unavailable, Reason: pb.Reason_REASON_OUTCOME_UNKNOWN}
	}
	return err
}

func TestGatewayOutwaitsItsAttemptsWithoutPermit(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCaller(t, testcluster.New(t, testcluster.Options{
			Nodes: 1, Configure: func(_ int, c *config.Config) { c.MaxInFlight = queueTestLimit },
			API: func(backend *node.APIBackend) http.Handler {
				backend.Conn = lossyConn{backend.Conn}
				return New(backend)
			},
		}), nil)
		c.do("PUT lww", `{"conflict":"lww"}`).want(201)
		for line, body := range map[string]string{
			"PUT lww/items/k": "v", "POST lww/batch/put": `{"items":[{"partition_key":"k","value":"v"}]}`,
		} {
			var writers sync.WaitGroup
			for range queueTestLimit {
				writers.Go(func() {
					start := time.Now()
					if r := c.do(line, body); r.StatusCode != 200 || time.Since(start) < time.Second {
						t.Errorf("%s: got %s after %v, want success after a second", line, r.body, time.Since(start))
					}
				})
			}
			time.Sleep(300 * time.Millisecond)
			if r := c.do("GET lww/items/k?timeout=100ms", ""); r.StatusCode != 200 {
				t.Errorf("beside waiting calls of %s, a read got %s", line, r.body)
			}
			writers.Wait()
		}
	})
}

func TestEightWritersOnOneItem(t *testing.T) {
	callers := map[string]func() []string{
		"no ID": func() []string { return nil }, "undeclared": newIdempotencyKey, "promising": newPromise,
	}
	for _, policy := range []string{"siblings", "lww", "merge", "linearizable"} {
		t.Run(policy, func(t *testing.T) {
			testWithTwoCallers(t, func(a, b *apiCaller) {
				a.do("PUT hot", fmt.Sprintf(`{"conflict":%q}`, policy)).want(201)
				const put, touch = "PUT hot/items/k", "POST hot/touch/k?ttl=1h"
				mixes := [][]string{{touch}, {put, touch}, {put}}
				if policy == "siblings" { // a touch is refused while concurrent puts have left siblings
					mixes = [][]string{{touch}, {put}}
				}
				for name, headers := range callers {
					for _, lines := range mixes {
						a.do(put, "").want(200)
						var writers sync.WaitGroup
						for i := range 8 {
							c, line := []*apiCaller{a, b}[i/4], lines[i%len(lines)]
							writers.Go(func() {
								for range 10 {
									if r := c.do(line, "", headers()...); r.StatusCode != 200 {
										c.Errorf("%s: %s among %q: %s", name, line, lines, r.body)
									}
								}
							})
						}
						writers.Wait()
					}
				}
			})
		})
	}
}
