package httpapi

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const queueTestLimit = 16

// slowKeyConn delays the reads of the key "slow".
type slowKeyConn struct{ grpc.ClientConnInterface }

func (c slowKeyConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	if get, ok := in.(*pb.GetRequest); ok && string(get.GetKey().GetPartitionKey()) == "slow" {
		time.Sleep(400 * time.Millisecond)
	}
	return c.ClientConnInterface.Invoke(ctx, method, in, out, opts...)
}

func TestQueue(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCaller(t, testcluster.New(t, testcluster.Options{
			Nodes: 1, Configure: func(_ int, c *config.Config) { c.MaxInFlight = queueTestLimit },
			API: func(backend *node.APIBackend) http.Handler {
				backend.Conn = slowKeyConn{backend.Conn}
				return New(backend)
			},
		}), nil)
		c.do("PUT team", `{"conflict":"linearizable"}`).want(201)
		c.do("PUT tags", `{"conflict":"merge"}`).want(201)
		tag := c.do("PUT team/items/k", "value").want(200).Header.Get("Etag")

		// Neither stalled uploads, long polls nor finished requests hold a permit.
		for range queueTestLimit + 1 {
			c.sendRaw("PUT team/items/upload", "Content-Length: 10\r\n\r\nhalf")
			c.sendRaw("GET team/items/k?wait=2s", "If-None-Match: "+tag+"\r\n\r\n")
			c.do("PUT tags/sets/s/e?timeout=100ms", "").want(200)
		}
		c.do("GET team/items/k?timeout=100ms", "").want(200)

		var wg sync.WaitGroup
		defer wg.Wait()
		for range queueTestLimit {
			wg.Go(func() { c.do("GET team/items/slow", "").want(404) })
		}
		time.Sleep(50 * time.Millisecond)
		c.do("PUT team/items/k?timeout=100ms", "shed").want(429, "reason=OVERLOADED", "outcome=rejected")
		c.do("POST team/batch/put?timeout=100ms", "").want(429, "reason=OVERLOADED")
		c.do("POST team/leases/job?ttl=1m&timeout=100ms", "").want(200)
		c.do("GET /v1/buckets?timeout=100ms", "").want(200)
		c.do("GET team/items/k", "").wantValue("value") // after a wait
	})
}
