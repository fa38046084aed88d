package dynamodb

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

func testContention(c apiCaller) {
	t := c.createTable("contention")
	var clients sync.WaitGroup
	var seen sync.Map
	for i := range 24 {
		clients.Go(func() {
			for range 5 {
				got := c.onNode(i%3).do("UpdateItem", `%s,%s,%s,"ReturnValues":"ALL_NEW"`, t, keyA, incrementParams)
				if _, duplicate := seen.LoadOrStore(got.field("Attributes.n.N"), true); duplicate || got.status != 200 {
					c.Errorf("failed or duplicate increment: %s", got.body)
				}
			}
		})
	}
	clients.Wait()
	c.do("GetItem", "%s,%s", t, keyA).wantOK("Item.n.N=120")
	if n := c.numQueuedWrites(); n != 0 {
		c.Errorf("%d writes remain queued", n)
	}
}

func testUnknownOutcome(c apiCaller) {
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
	c.do("UpdateItem", "%s,%s,%s", t, keyA, incrementParams).wantOK()
	repliesToLose.Store(5)
	got := c.do("UpdateItem", "%s,%s,%s", t, keyA, incrementParams)
	c.do("GetItem", "%s,%s", t, keyA).wantOK("Item.n.N=2")
	got.wantError(internalServerError)
}

func (c apiCaller) numQueuedWrites() (n int) {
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
func (c apiCaller) runQueued(writeErr error, requests ...func() response) []response {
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
		c.cluster.Eventually("the request is queued", func() bool {
			return reading.Load() && c.numQueuedWrites() == i+1
		})
	}
	return responses
}

// In a group commit, a condition can fail because of an earlier write in the batch. If the commit
// then fails, the request must report that error instead of the failed condition.
func testFailedBatchCommit(c apiCaller) {
	t := c.createTable("batch")
	remove := func() response { return c.do("DeleteItem", `%s,%s,"ReturnValues":"ALL_OLD"`, t, keyA) }
	create := func() response {
		return c.do("UpdateItem", `%s,%s,"ConditionExpression":"attribute_not_exists(k)"`, t, keyA)
	}
	got := c.runQueued(errOverloadedFault, remove, create, create)
	got[1].wantError(throttled)
	got[2].wantError(throttled)
	got = c.runQueued(nil, remove, create, create)
	got[1].wantOK()
	got[2].wantError(conditionFailed)
}

func TestIsolatedNodeRejectsRequests(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, testIsolatedNode)
}

func testIsolatedNode(t *testing.T) {
	c := startCluster(t, 3, "")
	table := c.createTable("isolated")
	c.do("UpdateItem", "%s,%s,%s", table, keyA, incrementParams).wantOK()
	c.cluster.Isolate(0)
	c.onNode(1).do("UpdateItem", "%s,%s,%s", table, keyA, incrementParams).wantOK()
	c.do("GetItem", "%s,%s", table, keyA).wantError(serviceUnavailable)
	c.do("UpdateItem", "%s,%s,%s", table, keyA, incrementParams).wantError(serviceUnavailable)
	c.do("DescribeTable", `"TableName":"other"`).wantError(serviceUnavailable)
	c.onNode(1).do("GetItem", "%s,%s", table, keyA).wantOK("Item.n.N=2")
}
