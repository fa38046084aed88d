package outages

import (
	"context"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

const (
	serverError = failure + `5\d\d`
	webItem     = `{"items":[{"partition_key":"key"}]}`
	selectItem  = `{"Statement":"SELECT * FROM \"table\" WHERE p = 'a'"}`
)

// newConnectionFixture has a table, and a bucket of each kind.
func newConnectionFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.run(createTable(""), createBucket("linear", "linearizable"), createBucket("web", "lww"), do("PUT /items/{key}", "web?w=all v", anything))
	return f
}

// countConnections returns the number of connections that the HTTP requests of action open. Each API starts
// with an open one.
func (f *fixture) countConnections(action func()) int {
	var count atomic.Int64
	for _, transport := range []*http.Transport{f.http, f.signing} {
		_ = must(transport.RoundTrip(f.newRequest(f.t.Context(), http.MethodOptions, "/", ""))).Body.Close() // it is empty
		dial := transport.DialContext
		defer func() { transport.DialContext = dial }()
		transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			count.Add(1)
			return dial(ctx, network, addr)
		}
	}
	action()
	return int(count.Load())
}

// wantClosed runs each step twice, and checks whether the second request needs a new connection.
func (f *fixture) wantClosed(want bool, steps ...step) {
	for _, s := range steps {
		if got := f.countConnections(func() { f.run(s, s) }) > 0; got != want {
			f.t.Errorf("%s %.100s: the node closed the connection: %t, want %t", s.name, s.input, got, want)
		}
	}
}

// awaitHealthCheck uses plaintext, like a TCP load balancer, although the cluster requires TLS.
func (f *fixture) awaitHealthCheck(status int) {
	balancer := f.HTTPClient()
	f.Eventually("the health check changes", func() bool {
		response := must(balancer.Get("http://" + f.Node(0).Addrs().API + "/?connected"))
		defer response.Body.Close()
		return response.StatusCode == status
	})
}

// stepsThatNeedAMajority returns requests that fail on a node that serves no linearizable bucket.
func stepsThatNeedAMajority() []step {
	return []step{
		do("GetItem", tableItem, serverError),
		do("GetItem", `"TableName":"unknown","Key":`+tableKey, serverError),
		do("PutItem", table+","+itemWith("v"), serverError),
		do("UpdateItem", tableItem+`,"UpdateExpression":"REMOVE k"`, serverError),
		do("Scan", table, serverError),
		do("BatchGetItem", `"RequestItems":{"table":{"Keys":[`+tableKey+`]}}`, serverError),
		do("BatchWriteItem", `"RequestItems":{"table":[{"PutRequest":{`+itemWith("v")+`}}]}`, serverError),
		do("TransactGetItems", `"TransactItems":[{"Get":{`+tableItem+`}}]`, serverError),
		do("TransactWriteItems", `"ClientRequestToken":"t","TransactItems":[{"Delete":{`+tableItem+`}}]`, serverError),
		do("GET /items/{key}", "linear", serverError),
		do("PUT /items/{key}", "web?strict=true v", serverError),
		do("POST /leases/{key}", "linear?ttl=1m", serverError),
		do("GET /items", "linear", serverError),
	}
}

func TestCutOffNodeClosesConnections(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := newConnectionFixture(t)
		f.Isolate(0)
		f.awaitHealthCheck(http.StatusServiceUnavailable)
		f.wantClosed(true, stepsThatNeedAMajority()...)
		f.wantClosed(true, // these responses have status 200
			do("POST /batch/get", "linear "+webItem, `"status":503`),
			do("POST /batch/delete", "linear "+webItem, `"status":50[34]`),
			do("BatchExecuteStatement", `"Statements":[{"Statement":"invalid"},`+selectItem+`]`, `ValidationError.*ThrottlingError`),
		)
		f.wantClosed(false,
			do("GET /items/{key}", "web?r=one", "v"),
			do("PUT /items/{key}", "web?w=one&r=one v", anything),
			do("POST /batch/get", "web?r=one "+webItem, `"failed":0`),
			do("GET /items/{key}", "web?r=invalid", failure+"400"),
			do("GetItem", table, failure+"400"),
			do("DescribeLimits", "", anything),
		)
		f.Heal()
		f.awaitHealthCheck(http.StatusOK)
		f.wantClosed(false, do("GetItem", tableItem, anything))
	})
}

func TestUnreadyNodeClosesConnections(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := newConnectionFixture(t)
		f.SetClockOffset(0, -10*time.Second)
		f.awaitHealthCheck(http.StatusServiceUnavailable)
		f.wantClosed(true, stepsThatNeedAMajority()...)
	})
}

func TestHealthyNodeKeepsConnections(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := newConnectionFixture(t)
		f.Crash(faulty)
		f.run(await("Cluster.Status", ``, `LIVENESS_DEAD`))
		f.wantClosed(false,
			do("GET /items/{key}", "web?r=all&strict=true", serverError),
			do("POST /batch/get", "web?r=all&strict=true "+webItem, `"status":503`),
		)
	})
}

func TestQuotasKeepConnections(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := newConnectionFixture(t)
		f.run(do("PATCH ", `web {"max_bytes":1}`, anything))
		time.Sleep(10 * time.Second) // the nodes measure the bucket
		f.wantClosed(false, do("PUT /items/{key}", "web?sort=new value", failure+"507"))

		must(f.db.SetUserQuota(t.Context(), "admin", client.UserQuotaChange{RequestsPerSecond: 1}))
		f.wantRejectionsOnOpenConnections(1)
	})
}

func TestOverloadKeepsConnections(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := newConnectionFixture(t)
		f.Stop(0)
		f.Configure(0, func(c *config.Config) { c.MaxInFlight = 2 })
		f.Start(0)
		f.run(await("GetItem", tableItem, anything))
		f.SetDistance([]int{0}, []int{1, 2}, 100*time.Millisecond)
		f.wantRejectionsOnOpenConnections(20)
	})
}

// wantRejectionsOnOpenConnections floods each API from concurrent callers. The node must reject many of the
// requests, and no caller may need a second connection.
func (f *fixture) wantRejectionsOnOpenConnections(callers int) {
	const requestsPerCaller = 20
	f.http, f.signing = f.transport(f.http.TLSClientConfig), f.transport(f.signing.TLSClientConfig) // limits must precede use
	f.http.MaxIdleConnsPerHost, f.signing.MaxIdleConnsPerHost = callers, callers
	f.http.MaxConnsPerHost, f.signing.MaxConnsPerHost = callers, callers
	anyReply := regexp.MustCompile("")
	for rejection, send := range map[string]func() (string, error){
		"ThrottlingException": func() (string, error) {
			return f.sendDynamoDB(f.t.Context(), "PutItem", "{"+table+","+itemWith("v")+"}", anyReply)
		},
		`"status":429`: func() (string, error) { return f.sendRoute(f.t.Context(), "PUT /items/{key}", "linear v", anyReply) },
	} {
		var rejected atomic.Int64
		opened := f.countConnections(func() {
			var wg sync.WaitGroup
			for range callers {
				wg.Go(func() {
					for range requestsPerCaller {
						if reply, _ := send(); strings.Contains(reply, rejection) {
							rejected.Add(1)
						}
					}
				})
			}
			wg.Wait()
		})
		if opened >= callers || rejected.Load() < int64(2*callers) {
			f.t.Errorf("%s: %d callers got %d rejections and opened %d connections", rejection, callers, rejected.Load(), opened)
		}
	}
}
