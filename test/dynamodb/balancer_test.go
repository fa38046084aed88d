//go:build unix

package dynamodb

import (
	"context"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestCutOffNodeBehindTCPBalancer checks that clients with the SDK's default settings leave a node that the
// balancer has taken out of service. Each of their connections to that node may cost one attempt.
func TestCutOffNodeBehindTCPBalancer(t *testing.T) {
	if _, err := os.Stat("/usr/sbin/haproxy"); err != nil {
		t.Skip("Debian's haproxy is not installed")
	}
	c := startCluster(t, "--drills", "on")
	createTable(t, c.db, "balanced")
	url, haproxy := c.StartTCPBalancer([]string{c.endpoints[0].Host, c.endpoints[1].Host, c.endpoints[2].Host})
	var busy []*balancedClient
	for range 12 { // four for each node
		b := newBalancedClient(t, url)
		must(t, poll(func() error { return b.call(t.Context()) }))
		busy = append(busy, b)
	}
	pooled := newBalancedClient(t, url)
	pooled.fillPool(t, c.endpoints[2].Host)

	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), 2*proctest.WaitTimeout)
	defer cancel()
	var noticed atomic.Pointer[time.Time]
	for _, b := range busy {
		wg.Go(func() { b.callUntilRecovered(ctx, &noticed) })
	}
	victim := c.ClientFor([]string{c.Node(2).Client})
	must(t, poll(func() error { return victim.Disturb(ctx, "n3", client.Isolate, 4*time.Minute) }))
	c.Within(proctest.WaitTimeout, "HAProxy takes n3 out of service", func() bool {
		return strings.Contains(haproxy.ReadLog(), "node3 is DOWN, reason: Layer7 wrong status, code: 503")
	})
	noticed.Store(new(time.Now()))
	pooled.callUntilRecovered(ctx, &noticed)
	wg.Wait()

	var slowest time.Duration
	for i, b := range busy {
		if len(b.failures) > 0 {
			t.Errorf("client %d failed %d calls after the balancer noticed: %v", i, len(b.failures), b.failures[0])
		}
		slowest = max(slowest, b.recovery)
	}
	if limit := poolSize / pooled.db.Options().Retryer.MaxAttempts(); len(pooled.failures) > limit {
		t.Errorf("the client with a pool failed %d calls, want at most %d: %v", len(pooled.failures), limit, pooled.failures[0])
	}
	long.Notef("after the balancer noticed, clients with one connection recovered in %v, and one with %d in %v (%d failed calls)",
		slowest.Round(time.Millisecond), poolSize, pooled.recovery.Round(time.Millisecond), len(pooled.failures))
}

// poolSize is the number of idle connections that the SDK keeps by default.
const poolSize = 10

// balancedClient is an SDK client with its own connections, and the default retries.
type balancedClient struct {
	db *dynamodb.Client
	// redirect, if set, replaces the address of each new connection.
	redirect atomic.Pointer[func() string]

	failures []error       // of the calls that began after the balancer noticed the fault
	recovery time.Duration // from then until the first success
}

func newBalancedClient(t *testing.T, url string) *balancedClient {
	b := new(balancedClient)
	transport := awshttp.NewBuildableClient().GetTransport()
	transport.Proxy = nil
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if redirect := b.redirect.Load(); redirect != nil {
			addr = (*redirect)()
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	t.Cleanup(transport.CloseIdleConnections)
	b.db = dynamodb.New(dynamodb.Options{
		Region: "us-east-1", Credentials: dummyKey, BaseEndpoint: &url, HTTPClient: &http.Client{Transport: transport},
	})
	return b
}

func (b *balancedClient) call(ctx context.Context) error {
	_, err := b.db.GetItem(ctx, &dynamodb.GetItemInput{
		TableName: aws.String("balanced"), Key: map[string]types.AttributeValue{"pk": &types.AttributeValueMemberS{Value: "a"}},
	})
	return err
}

// fillPool sets up the worst case, in which the balancer has sent all pooled connections to one node.
func (b *balancedClient) fillPool(t *testing.T, node string) {
	var dialing, calls sync.WaitGroup
	var dials atomic.Int64
	dialing.Add(poolSize)
	b.redirect.Store(new(func() string {
		if dials.Add(1) <= poolSize {
			dialing.Done()
		}
		dialing.Wait() // so that no call can reuse another's connection
		return node
	}))
	defer b.redirect.Store(nil)
	for range poolSize {
		calls.Go(func() {
			if err := b.call(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
}

// callUntilRecovered makes calls until enough have ended, after the balancer noticed, to use up any pool.
func (b *balancedClient) callUntilRecovered(ctx context.Context, noticed *atomic.Pointer[time.Time]) {
	for counted := 0; counted < poolSize && ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		counts := noticed.Load() != nil
		err := b.call(ctx)
		if since := noticed.Load(); since != nil && err == nil && b.recovery == 0 {
			b.recovery = time.Since(*since)
		}
		if counts {
			counted++
			if err != nil {
				b.failures = append(b.failures, err)
			}
		}
	}
}
