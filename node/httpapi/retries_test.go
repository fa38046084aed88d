package httpapi

import (
	"bufio"
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

// testWithTwoCallers runs test with callers of two different nodes.
func testWithTwoCallers(t *testing.T, test func(a, b *apiCaller)) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 3, API: New})
		a, b := newCaller(t, cluster, nil), newCaller(t, cluster, nil)
		b.baseURL = "http://" + cluster.Node(1).Addrs().API
		test(a, b)
	})
}

// attemptWrite sends one attempt of a write without a context.
func (c *apiCaller) attemptWrite(op, bucket, key, id, attempt string) response {
	c.Helper()
	line, body := op+" "+bucket+"/items/"+key, ""
	switch op {
	case "PUT":
		body = "1"
	case "batch/put", "batch/delete":
		item := fmt.Sprintf(`"partition_key":%q,"request_id":%q`, key, id)
		if op == "batch/put" {
			item += `,"value":"1"`
		}
		return c.do("POST "+bucket+"/"+op, `{"items":[{`+item+`}]}`, "Starling-Attempt", attempt)
	}
	return c.do(line, body, "Idempotency-Key", id, "Starling-Attempt", attempt)
}

var retriedWrites = []string{"PUT", "DELETE", "batch/put", "batch/delete"}

func TestRetryUndoesNoLaterWrite(t *testing.T) {
	for _, policy := range []string{"siblings", "lww", "merge", "linearizable", "counter"} {
		t.Run(policy, func(t *testing.T) {
			testWithTwoCallers(t, func(a, b *apiCaller) {
				a.do("PUT bucket", fmt.Sprintf(`{"conflict":%q}`, policy)).want(201)
				for i, op := range retriedWrites {
					for _, existed := range []bool{true, false} {
						key := fmt.Sprint("k", i, existed)
						item := " bucket/items/" + key
						if existed {
							a.do("PUT"+item, "7").want(200)
						}
						id := newUUIDv7(time.Now())
						a.attemptWrite(op, "bucket", key, id, "first").want(200, "results.0.error=")
						a.do("PUT"+item, "2").want(200)
						b.attemptWrite(op, "bucket", key, id, "retry").want(200, "results.0.error=")
						a.do("GET"+item, "").wantValue("2")
						a.do("DELETE"+item, "").want(200)
						b.attemptWrite(op, "bucket", key, id, "retry").want(200, "results.0.error=")
						a.do("GET"+item, "").want(404)
					}
				}
			})
		})
	}
}

func TestRetryOfAppliedConditionSucceeds(t *testing.T) {
	testWithTwoCallers(t, func(a, b *apiCaller) {
		a.do("PUT linear", `{"conflict":"linearizable"}`).want(201)
		create := append(newIdempotencyKey(), "If-None-Match", "*")
		a.do("PUT linear/items/k", "1", create...).want(200)
		const actions = `{"actions":[{"op":"delete","bucket":"linear","partition_key":"k","if_value":"1"}]}`
		id := newIdempotencyKey()
		a.do("POST /v1/transactions/write", actions, id...).want(200)
		a.do("PUT linear/items/k", "2").want(200)
		b.do("PUT linear/items/k", "1", create...).want(200, "repeated=true")
		b.do("POST /v1/transactions/write", actions, id...).want(200, "repeated=true")
		a.do("GET linear/items/k", "").wantValue("2")
	})
}

func TestRetryOfFirstAttemptMayUseNewID(t *testing.T) {
	testWithTwoCallers(t, func(c, _ *apiCaller) {
		old := newUUIDv7(time.Now().Add(-time.Hour))
		for _, op := range retriedWrites {
			c.attemptWrite(op, "default", "k", old, "first").want(409, "reason=REQUEST_TOO_OLD", "outcome=rejected")
		}
		c.attemptWrite("PUT", "default", "k", old, "retry").want(504, "outcome=unknown", "metadata.too_old=true")
		c.attemptWrite("batch/delete", "default", "k", old, "retry").want(200, "results.0.error.outcome=unknown")
		c.do("POST default/batch/delete", `{"items":[{"partition_key":"k"}]}`, "Starling-Attempt", "retry").want(400)

		// The node must not replace an evicted ID itself, because the caller would retry with the old one.
		delayed := newUUIDv7(time.Now())
		for range 300 {
			time.Sleep(5 * time.Millisecond)
			c.do("PUT default/items/hot", "v").want(200)
		}
		for i := range c.cluster.Size() { // a restart makes a replica forget which IDs it has evicted
			c.cluster.Stop(i)
			c.cluster.Start(i)
			c.cluster.WaitReady()
		}
		for _, op := range retriedWrites {
			if c.attemptWrite(op, "default", "hot", delayed, "first").want(409).field("metadata.evicted") == "" {
				c.Errorf("%s: the error does not mention the eviction", op)
			}
		}
	})
}

// A busy linearizable item forgets old IDs, so it can accept a delayed write only as a first attempt.
func TestFirstAttemptOnHotNumber(t *testing.T) {
	testWithTwoCallers(t, func(c, _ *apiCaller) {
		const add = "POST linear/numbers/n"
		c.do("PUT linear", `{"conflict":"linearizable"}`).want(201)
		first, undeclared := append(newIdempotencyKey(), "Starling-Attempt", "first"), newIdempotencyKey()
		for range 1100 {
			c.do(add, "").want(200)
		}
		c.do(add, "", first...).want(200, "value=1101")
		c.do(add, "", undeclared...).want(504, "metadata.too_old=true")
	})
}

func TestRetryOfLeaseAcquisition(t *testing.T) {
	testWithTwoCallers(t, func(a, b *apiCaller) {
		const acquire = "POST leases/leases/job?ttl=10s"
		id := newIdempotencyKey()
		token := a.do(acquire, "", id...).want(200).field("token")
		time.Sleep(8 * time.Second)
		b.do(acquire, "", id...).want(200, "token="+token)
		time.Sleep(8 * time.Second)
		a.do(acquire, "", newIdempotencyKey()...).want(409, "reason=LEASE_HELD")
	})
}

func TestLateAcquisitionLeavesReleasedLeaseFree(t *testing.T) {
	testWithTwoCallers(t, func(a, b *apiCaller) {
		const job = " leases/leases/job"
		holdAndRelease := func(id []string) (token string) {
			token = a.do("POST"+job, "", id...).want(200).field("token")
			a.do("PUT"+job+"?token="+token, "").want(200)
			a.do("DELETE"+job+"?token="+token, "").want(204)
			return token
		}
		// A client that has waited for long has a key that is too old for a request ID.
		late := []string{"Idempotency-Key", newUUIDv7(time.Now().Add(-time.Hour))}
		token := holdAndRelease(late)
		for range 3 {
			b.do("POST"+job, "", late...).want(409, "reason=LEASE_LOST", "outcome=rejected")
			b.do("PUT"+job+"?token="+token, "").want(409, "reason=LEASE_LOST")
			a.do("GET"+job, "").want(404)
			time.Sleep(20 * time.Second)
			holdAndRelease(newIdempotencyKey())
		}
		b.do("POST leases/leases/other", "", late...).want(200)
	})
}

func TestItemAsJSON(t *testing.T) {
	testWithTwoCallers(t, func(c, _ *apiCaller) {
		const item = " default/items/k"
		c.do("GET"+item+"?format=json", "").want(200, "versions.#=0", "context=none", "conflict=siblings")
		version := c.do("PUT"+item, "a").want(200).field("version")
		if got := c.do("GET"+item, "").Header.Get("Starling-Version"); got != version {
			c.Errorf("the version is %q, want %q", got, version)
		}
		c.do("PUT"+item+"?siblings=keep", "b").want(200)
		read := c.do("GET"+item+"?format=json", "", "Starling-Session", "new").want(200, "versions.#=2")
		c.do("PUT"+item, "c", "Starling-Context", read.field("context")).want(200, "version_count=1")
		c.do("GET"+item+"?format=json", "", "If-Match", "*").want(400)
	})
}

func TestFeedHeartbeat(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{
			Nodes: 1, API: New, Configure: func(_ int, c *config.Config) { useArchive(t, c) },
		})
		if err := cluster.Client().SetArchiving(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		c := newCaller(t, cluster, nil)
		c.do("GET default/watch?heartbeat=1ms", "").want(400)
		feed := c.do("GET default/watch?heartbeat=1s", "").want(200)
		time.AfterFunc(5500*time.Millisecond, func() { _ = feed.Body.Close() })
		beats := 0
		for lines := bufio.NewScanner(feed.Body); lines.Scan(); {
			if lines.Text() == ": keepalive" {
				beats++
			}
		}
		if beats < 5 {
			t.Errorf("got %d heartbeats, want at least 5", beats)
		}
	})
}
