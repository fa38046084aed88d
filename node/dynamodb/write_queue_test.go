package dynamodb

import (
	"sync"
	"sync/atomic"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

func testContention(c caller) {
	t := c.createTable("contention")
	var clients sync.WaitGroup
	var seen sync.Map
	for i := range 24 {
		clients.Go(func() {
			for range 5 {
				got := c.at(i%3).do("UpdateItem", `%s,%s,%s,"ReturnValues":"ALL_NEW"`, t, keyA, increment)
				if _, duplicate := seen.LoadOrStore(got.field("Attributes.n.N"), true); duplicate || got.status != 200 {
					c.Errorf("failed or duplicate increment: %s", got.body)
				}
			}
		})
	}
	clients.Wait()
	c.do("GetItem", "%s,%s", t, keyA).ok("Item.n.N=120")
	if n := c.numQueued(); n != 0 {
		c.Errorf("%d writes remain queued", n)
	}
}

func testUnknownOutcome(c caller) {
	t := c.createTable("unknown")
	var repliesToLose atomic.Int32
	c.intercept(func(request any, send func() error) error {
		err := send()
		if _, isWrite := request.(*pb.ChangeRequest); isWrite && repliesToLose.Add(-1) >= 0 {
			return errLostReply
		}
		return err
	})
	repliesToLose.Store(1)
	c.do("UpdateItem", "%s,%s,%s", t, keyA, increment).ok()
	repliesToLose.Store(5)
	got := c.do("UpdateItem", "%s,%s,%s", t, keyA, increment)
	c.do("GetItem", "%s,%s", t, keyA).ok("Item.n.N=2")
	got.fails(internalServerError)
}

func (c caller) numQueued() (n int) {
	c.api.queues.mu.Lock()
	defer c.api.queues.mu.Unlock()
	for _, queue := range c.api.queues.queues {
		n += len(queue)
	}
	return n
}

// runQueued blocks the adapter's reads until all requests are queued in order, and returns their
// responses. The first request commits alone; the rest can share a group commit. If writeErr is
// set, writes to the node fail with it.
func (c caller) runQueued(writeErr error, requests ...func() response) []response {
	var reading atomic.Bool
	release := make(chan struct{})
	c.intercept(func(request any, send func() error) error {
		if _, isWrite := request.(*pb.ChangeRequest); isWrite && writeErr != nil {
			return writeErr
		}
		reading.Store(true)
		<-release
		return send()
	})
	var running sync.WaitGroup
	defer running.Wait()
	defer close(release)
	responses := make([]response, len(requests))
	for i, request := range requests {
		running.Go(func() { responses[i] = request() })
		c.cluster.Eventually("the request is queued", func() bool { return reading.Load() && c.numQueued() == i+1 })
	}
	return responses
}

// In a group commit, a condition can fail because of an earlier write in the group. If the commit
// then fails, the request must report that error instead of the failed condition.
func testFailedGroup(c caller) {
	t := c.createTable("group")
	remove := func() response { return c.do("DeleteItem", `%s,%s,"ReturnValues":"ALL_OLD"`, t, keyA) }
	create := func() response {
		return c.do("UpdateItem", `%s,%s,"ConditionExpression":"attribute_not_exists(k)"`, t, keyA)
	}
	got := c.runQueued(errShed, remove, create, create)
	got[1].fails(throttled)
	got[2].fails(throttled)
	got = c.runQueued(nil, remove, create, create)
	got[1].ok()
	got[2].fails(conditionFailed)
}

func TestIsolatedNodeRejectsRequests(t *testing.T) {
	long.Test(t)
	c := startCluster(t, 3, "")
	table := c.createTable("isolated")
	c.do("UpdateItem", "%s,%s,%s", table, keyA, increment).ok()
	c.cluster.Isolate(0)
	c.at(1).do("UpdateItem", "%s,%s,%s", table, keyA, increment).ok()
	c.do("GetItem", "%s,%s", table, keyA).fails(serviceUnavailable)
	c.do("UpdateItem", "%s,%s,%s", table, keyA, increment).fails(serviceUnavailable)
	c.do("DescribeTable", `"TableName":"other"`).fails(serviceUnavailable)
	c.at(1).do("GetItem", "%s,%s", table, keyA).ok("Item.n.N=2")
}
