package httpapi

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

func newCounterWriter(lifetime time.Duration) string {
	return newUUIDv7(time.Now().Add(lifetime))
}

func TestCounterWriters(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCaller(t, testcluster.New(t, testcluster.Options{Nodes: 1, API: New}), nil)
		const counter = " counts/counters/k"
		c.do("PUT counts", `{"conflict":"counter"}`).want(201)
		add := "POST" + counter + "?writer=" + newCounterWriter(9*time.Minute)
		bucketID := c.do(add+"&sequence=1&total=5", "").want(200).field("bucket_id")
		c.do(add+"&sequence=3&total=12&bucket_id="+bucketID, "").want(200, "repeated=")
		c.do(add+"&sequence=3&total=12", "").want(200, "repeated=true")
		c.do(add+"&sequence=2&total=7", "").want(200, "repeated=true")
		for _, invalid := range []string{
			add, add + "&sequence=4", add + "&sequence=0&total=1", add + "&sequence=4&total=1.5",
			add + "&sequence=4&total=1&delta=1", add + "&sequence=4&total=1&bucket_id=x", add + "0&sequence=4&total=1",
			"POST" + counter + "?total=1", "POST" + counter + "?bucket_id=1",
			"POST" + counter + "?sequence=1&total=1&writer=" + newCounterWriter(-time.Second),
			"POST" + counter + "?sequence=1&total=1&writer=" + newCounterWriter(time.Hour),
		} {
			c.do(invalid, "").want(400, "outcome=rejected")
		}
		c.do(add+"&sequence=4&total=1", "", newIdempotencyKey()...).want(400)

		c.do("POST"+counter+"?delta=100", "").want(200)
		c.do("POST"+counter+"?delta=100", "", "Idempotency-Key", uuid.Nil.String()).want(400)
		c.do("GET"+counter, "").want(200, "value=112")

		// Neither the caller's running total nor the node's may reach a new bucket with the same name.
		c.do("DELETE counts?confirm=counts", "").want(204)
		c.do("PUT counts", `{"conflict":"counter"}`).want(201)
		c.do(add+"&sequence=4&total=13&bucket_id="+bucketID, "").want(409, "reason=WRITER_CLOSED")
		c.do("POST"+counter, "").want(200)
		c.do("GET"+counter, "").want(200, "value=1")
	})
}

// Users share the node's writers, so a denied increment must never enter a running total.
func TestCombinedIncrementsAreAuthorizedSeparately(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		cluster, tlsConfigFor := startSecureNode(t)
		admin := newCaller(t, cluster, tlsConfigFor("admin"))
		admin.do("PUT counts", `{"conflict":"counter"}`).want(201)
		err := cluster.Client(client.WithTLS(tlsConfigFor("admin"))).GrantRights(t.Context(), []client.Grant{
			{To: "writer", Right: client.PermissionWrite, Bucket: "counts", Prefix: []byte("k")},
			{To: "neighbor", Right: client.PermissionWrite, Bucket: "counts", Prefix: []byte("other")},
			{To: "reader", Right: client.PermissionRead, Bucket: "counts"},
		})
		if err != nil {
			t.Fatal(err)
		}
		const add = "POST counts/counters/k"
		var running sync.WaitGroup
		for user, status := range map[string]int{"admin": 200, "writer": 200, "neighbor": 403, "reader": 403} {
			c := newCaller(t, cluster, tlsConfigFor(user))
			running.Go(func() {
				for range 10 {
					c.do(add, "").want(status)
					c.do(add, "", "Starling-Session", newSessionMarker).want(status)
					c.do(add+"?sequence=1&total=1&writer="+newCounterWriter(9*time.Minute), "").want(status)
				}
			})
		}
		running.Wait()
		admin.do(add, "").want(200) // sends the running total after the last denial
		admin.do("GET counts/counters/k", "").want(200, "value=61")
	})
}

// No writer expires while a node is down. Each kind of caller sends more increments than a counter
// has room for single-use writers, and the entry node crashes halfway.
func TestCounterIsExactThroughOutage(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		const callers, perCaller = 8, causal.MaxCounterWriters/16 + 1
		const counter = " counts/counters/k?timeout=1m"
		cluster := testcluster.New(t, testcluster.Options{Nodes: 3, API: New})
		newCaller(t, cluster, nil).do("PUT counts", `{"conflict":"counter"}`).want(201)
		cluster.Stop(2)
		for range 2 {
			c := newCaller(t, cluster, nil)
			c.transport.MaxIdleConnsPerHost = callers
			cluster.Eventually("n1 reaches only n2", func() bool {
				return c.do("POST counts/counters/probe?w=all&strict", "").field("reason") == "QUORUM_UNAVAILABLE" &&
					c.do("POST counts/counters/probe", "").StatusCode == http.StatusOK
			})
			kv := cluster.KV(0)
			var running sync.WaitGroup
			for range callers {
				running.Go(func() {
					c.do("POST"+counter+"&delta=1000000&w=all&strict", "").want(503, "outcome=rejected")
					for range perCaller {
						c.do("POST"+counter, "").want(200)
						inSession := c.do("POST"+counter+"&delta=10", "", "Starling-Session", newSessionMarker).want(200)
						if inSession.Header.Get("Starling-Session") == newSessionMarker {
							t.Error("an increment got no session token")
						}
						request := &pb.IncrementRequest{Bucket: "counts", Key: &pb.ItemKey{PartitionKey: []byte("k")}, Total: 100}
						if _, err := kv.Increment(t.Context(), request); err != nil {
							t.Error(err)
						}
					}
				})
			}
			running.Wait()
			cluster.Crash(0)
			cluster.Start(0)
			cluster.Eventually("n1 serves gRPC", func() bool {
				_, err := cluster.Status(0)
				return err == nil
			})
		}
		cluster.Start(2)
		cluster.WaitReady()
		newCaller(t, cluster, nil).do("GET"+counter+"&strict", "").want(200, fmt.Sprint("value=", 2*callers*perCaller*111))
	})
}

func TestFailedIncrementHasSafeRetryKey(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 1, API: New})
		c := newCaller(t, cluster, nil)
		const add = "POST counts/counters/k"
		id := c.do(add, "").want(404, "outcome=rejected").field("request_id")
		c.do("PUT counts", `{"conflict":"counter"}`).want(201)
		c.do(add, "", "Idempotency-Key", id).want(200)
		c.do(add, "", "Idempotency-Key", id).want(200)
		id = new(request).withRetryKey(&problem{Outcome: "unknown"}).RequestID
		c.do(add, "", "Idempotency-Key", id).want(504, "outcome=unknown", "request_id="+id)
		c.do("GET counts/counters/k", "").want(200, "value=1")
	})
}

func TestIncrementIsRepeatedWithItsRequestID(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCaller(t, testcluster.New(t, testcluster.Options{Nodes: 1, API: New}), nil)
		const add = "POST counts/counters/k"
		c.do("PUT counts", `{"conflict":"counter"}`).want(201)
		id := c.do(add+"?delta=5", "").want(200).field("request_id")
		c.do(add+"?delta=5", "", "Idempotency-Key", id).want(200, "repeated=true", "request_id="+id)
		c.do(add+"?delta=50", "", "Idempotency-Key", id, "Starling-Session", newSessionMarker).want(200, "repeated=true")
		c.do(add+"?w=2", "", "Idempotency-Key", id).want(400, "request_id="+id)
		c.do(add+"2", "", "Idempotency-Key", id).want(504, "outcome=unknown", "request_id="+id)
		c.do("DELETE counts/counters/k", "", "Idempotency-Key", id).want(400)
		c.do("PUT default/items/k", "v", "Idempotency-Key", id).want(400)
		c.do("GET counts/counters/k", "").want(200, "value=5")
		c.do("GET counts/counters/k2", "").want(200, "value=0")
	})
}
