package scenario

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

const (
	putItem = "PUT /v1/buckets/default/items/a?timeout=2s 1"
	getItem = "GET /v1/buckets/default/items/a?timeout=2s"
)

func TestStalledNodeIsNotReady(t *testing.T) {
	for _, latency := range []time.Duration{3 * time.Second, hung} {
		t.Run(latency.String(), func(t *testing.T) {
			withHealthCluster(t, 3, func(t *testing.T, c *healthCluster) {
				c.setFsyncLatency(2, latency)
				c.call(0, apiPort, putItem)
				time.Sleep(15 * time.Second)
				for range 10 {
					c.wantReady(2, false)
					time.Sleep(time.Second)
				}
				c.wantStallReported(2, true)
				c.wantStatus(2, apiPort, putItem, http.StatusServiceUnavailable)
				c.wantReady(0, true)
				for i := range 10 {
					c.wantStatus(0, apiPort, fmt.Sprint("PUT /v1/buckets/default/items/", i), http.StatusOK)
				}

				c.setFsyncLatency(2, 0)
				time.Sleep(5 * time.Second)
				c.wantReady(2, true)
				c.wantStallReported(2, false)
				c.wantStatus(2, apiPort, putItem, http.StatusOK)
			})
		})
	}
}

func TestShortStallKeepsNodeReady(t *testing.T) {
	withHealthCluster(t, 3, func(t *testing.T, c *healthCluster) {
		c.setFsyncLatency(2, hung)
		c.call(0, apiPort, putItem)
		time.Sleep(5 * time.Second)
		c.wantReady(2, true)
	})
}

func TestStallOnAllNodesKeepsThemReady(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		withHealthCluster(t, nodes, func(t *testing.T, c *healthCluster) {
			c.wantStatus(0, apiPort, putItem, http.StatusOK)
			time.Sleep(time.Second)
			for i := range nodes {
				c.setFsyncLatency(i, hung)
			}
			for second := range 30 {
				i := second % nodes
				c.call(i, apiPort, "PUT /v1/buckets/default/items/b?timeout=1s")
				c.wantReady(i, true)
			}
			for i := range nodes {
				c.wantStallReported(i, true)
				c.wantStatus(i, apiPort, getItem, http.StatusOK)
			}
		})
	}
}

func TestStalledNodeReturnsWhenMajorityIsLost(t *testing.T) {
	withHealthCluster(t, 3, func(t *testing.T, c *healthCluster) {
		for i := range 2 {
			c.setFsyncLatency(i, hung)
			c.call(2, apiPort, putItem)
			time.Sleep(15 * time.Second)
			c.wantReady(0, i == 1)
			c.wantReady(1, true)
		}
	})
}

// TestSlowDiskAcceptsWrites uses fsyncs that are too fast to count as a stall, but slower than the
// clock's persisted upper bound expires.
func TestSlowDiskAcceptsWrites(t *testing.T) {
	withHealthCluster(t, 1, func(t *testing.T, c *healthCluster) {
		c.setFsyncLatency(0, 700*time.Millisecond)
		for range 10 {
			c.wantStatus(0, apiPort, "PUT /v1/buckets/default/items/a", http.StatusOK)
		}
		c.wantReady(0, true)

		c.setFsyncLatency(0, 0)
		for range 2 {
			time.Sleep(5 * time.Second)
			c.wantStatus(0, apiPort, putItem, http.StatusOK)
		}
		if lead := time.Until(c.Nodes[0].Real().Store().HLCBound().Time()); lead > 500*time.Millisecond {
			t.Errorf("the clock's bound is still %v ahead after the disk recovered", lead)
		}
	})
}

// TestFullNodeServes checks that a node with a full disk is right to stay ready.
func TestFullNodeServes(t *testing.T) {
	withHealthCluster(t, 3, func(t *testing.T, c *healthCluster) {
		c.wantStatus(0, apiPort, `PUT /v1/buckets/linear {"conflict":"linearizable"}`, http.StatusCreated)
		c.wantStatus(0, apiPort, `PUT /v1/buckets/counter {"conflict":"counter"}`, http.StatusCreated)
		c.disks[0].full.Store(true)
		time.Sleep(15 * time.Second)
		if c.metric(0, "starling_disk_full") != 1 {
			t.Fatal("the disk is not full")
		}
		c.wantReady(0, true)
		for _, request := range []string{
			putItem, getItem, "DELETE /v1/buckets/default/items/a", "PUT /v1/buckets/linear/items/a 1",
			"POST /v1/buckets/counter/counters/a",
		} {
			c.wantStatus(0, apiPort, request, http.StatusOK)
		}
	})
}

func TestStalledNodeAnswersByDeadline(t *testing.T) {
	// A request that is blocked in a disk operation itself gets its response after a grace period.
	const timeout, withGrace = 2 * time.Second, 2500 * time.Millisecond
	for _, test := range []struct {
		name, request string
		limit         time.Duration
	}{
		{"put", putItem, timeout},
		{"linearizable put", "PUT /v1/buckets/linear/items/a?timeout=2s 1", timeout},
		{"linearizable get", "GET /v1/buckets/linear/items/a?timeout=2s", timeout},
		{"batch", `POST /v1/buckets/default/batch/put?timeout=2s {"items":[{"partition_key":"a","value":"1"}]}`, timeout},
		{"lease", "POST /v1/buckets/linear/leases/b?timeout=2s", timeout},
		{"transaction", `POST /v1/transactions/write?timeout=2s {"actions":[
			{"op":"delete","bucket":"linear","partition_key":"a"}]}`, withGrace},
		{"alter bucket", `PATCH /v1/buckets/default?timeout=2s {"r":"one"}`, withGrace},
		{"DynamoDB", `DDB PutItem {"TableName":"users","Item":{"id":{"S":"a"}}}`, 10 * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			withHealthCluster(t, 3, func(t *testing.T, c *healthCluster) {
				c.wantStatus(0, apiPort, `PUT /v1/buckets/linear {"conflict":"linearizable"}`, http.StatusCreated)
				c.wantStatus(0, apiPort, "PUT /v1/buckets/linear/items/a 0", http.StatusOK)
				c.wantStatus(0, apiPort, `DDB CreateTable {"TableName":"users","BillingMode":"PAY_PER_REQUEST",
					"AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}],
					"KeySchema":[{"AttributeName":"id","KeyType":"HASH"}]}`, http.StatusOK)
				time.Sleep(3 * time.Second)
				c.setFsyncLatency(0, hung)
				start := time.Now()
				status, body := c.call(0, apiPort, test.request)
				if took := time.Since(start); took > test.limit || status/100 == 4 {
					t.Errorf("status %d after %v, want a response within %v: %s", status, took, test.limit, body)
				}
				if test.name == "alter bucket" && !strings.Contains(body, `"outcome":"unknown"`) {
					t.Errorf("the abandoned request may still take effect, but the response is %s", body)
				}
			})
		})
	}
}

func TestConnectedRequiresMajority(t *testing.T) {
	for _, nodes := range []int{3, 4} {
		withHealthCluster(t, nodes, func(t *testing.T, c *healthCluster) {
			c.Nodes[1].Stop()
			time.Sleep(15 * time.Second)
			c.wantReady(0, true)
			c.Nodes[2].Stop()
			time.Sleep(15 * time.Second)
			c.wantStatus(0, apiPort, "GET /?connected", http.StatusServiceUnavailable)
			c.wantStatus(0, apiPort, "HEAD /?connected", http.StatusServiceUnavailable)
			c.wantStatus(0, apiPort, "GET /", http.StatusOK)
		})
	}
}

func TestWrongClockFailsAllProbes(t *testing.T) {
	withHealthCluster(t, 1, func(t *testing.T, c *healthCluster) {
		c.wantStatus(0, apiPort, putItem, http.StatusOK)
		c.SetClockOffset(-time.Hour)
		time.Sleep(5 * time.Second)
		c.wantReady(0, false)
		c.SetClockOffset(0)
		time.Sleep(5 * time.Second)
		c.wantReady(0, true)
	})
}
