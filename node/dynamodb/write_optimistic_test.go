package dynamodb

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestOptimisticCommit(t *testing.T) {
	runInFakeTime(t, 3, map[string]func(apiCaller){
		"reads": testOptimisticReads, "stale copy": testStaleLocalCopy, "cut off": testUpdateJustAfterIsolation,
		"replaced copy": testCopyReplacedAfterRead,
	})
}

func testOptimisticReads(c apiCaller) {
	table := c.createTable("optimistic")
	increment := func(node int) response {
		defer time.Sleep(10 * time.Millisecond) // the write reaches the third owner
		return c.onNode(node).do("UpdateItem", `%s,%s,%s,"ReturnValues":"ALL_NEW"`, table, keyA, incrementParams)
	}
	var majorityReads atomic.Int32
	var interferes atomic.Bool
	c.intercept(func(request any, send func() error) error {
		err := send()
		if get, ok := request.(*pb.GetRequest); ok && get.GetOptions().GetR() == nil {
			majorityReads.Add(1)
		} else if ok && interferes.Swap(false) {
			increment(1)
		}
		return err
	})
	wantMajorityReads := func(when string, want int32) {
		if got := majorityReads.Swap(0); got != want {
			c.Errorf("%s: %d majority reads, want %d", when, got, want)
		}
	}
	increment(0).wantOK("Attributes.n.N=1")
	wantMajorityReads("new item", 0)
	increment(1).wantOK()
	increment(0).wantOK("Attributes.n.N=3")
	wantMajorityReads("overtaken ballot", 0)
	increment(1).wantOK()
	interferes.Store(true)
	increment(0).wantOK("Attributes.n.N=6")
	wantMajorityReads("outdated copy", 1)
}

// Each response must describe the item that another node wrote after the local read.
func testCopyReplacedAfterRead(c apiCaller) {
	table := c.createTable("replaced")
	put := func(attributes string) {
		if attributes == "" {
			c.onNode(1).do("DeleteItem", "%s,%s", table, keyA).wantOK()
		} else {
			c.onNode(1).do("PutItem", `%s,"Item":{"k":{"S":"a"},%s}`, table, attributes).wantOK()
		}
		time.Sleep(10 * time.Millisecond) // the write reaches the third owner
	}
	race := func(stale, current, operation, members string) response {
		put(stale)
		var replaced atomic.Bool
		c.intercept(func(request any, send func() error) error {
			err := send()
			if get, ok := request.(*pb.GetRequest); ok && get.GetOptions().GetR() != nil && !replaced.Swap(true) {
				put(current)
			}
			return err
		})
		got := c.do(operation, "%s,%s,%s", table, keyA, members)
		if !replaced.Load() {
			c.Errorf("%s with %s did not read the local copy", operation, members)
		}
		return got
	}
	const absent, one, five, text = "", `"n":{"N":"1"}`, `"n":{"N":"5"}`, `"n":{"S":"x"}`
	const ifExists, returnOld = `"ConditionExpression":"attribute_exists(k)",`, `"ReturnValues":"ALL_OLD"`
	increment := incrementParams + "," + returnOld
	race(one, five, "UpdateItem", increment).wantOK("Attributes.n.N=5")
	race(text, five, "UpdateItem", increment).wantOK("Attributes.n.N=5")
	race(absent, five, "UpdateItem", ifExists+increment).wantOK("Attributes.n.N=5")
	race(one, five, "UpdateItem", `"UpdateExpression":"REMOVE m",`+returnOld).wantOK("Attributes.n.N=5")
	race(absent, five, "DeleteItem", returnOld).wantOK("Attributes.n.N=5")
	race(one, five, "DeleteItem", returnOld).wantOK("Attributes.n.N=5")
	race(one, absent, "UpdateItem", ifExists+increment).wantError(conditionFailed)
}

// On the isolated node's copy, none of these requests would write anything.
func testStaleLocalCopy(c apiCaller) {
	table := c.createTable("stale")
	c.cluster.Isolate(0)
	c.onNode(1).do("UpdateItem", "%s,%s,%s", table, keyA, incrementParams).wantOK()
	for _, request := range [][2]string{
		{"UpdateItem", `"ConditionExpression":"attribute_exists(k)",` + incrementParams},
		{"UpdateItem", `"UpdateExpression":"SET m = n"`},
		{"DeleteItem", `"ReturnValues":"ALL_OLD"`},
	} {
		c.do(request[0], "%s,%s,%s", table, keyA, request[1]).wantError(serviceUnavailable)
	}
}

// The outcome must not be unknown, whether the node has a prepared ballot (item a) or not (item b).
func testUpdateJustAfterIsolation(c apiCaller) {
	table := c.createTable("cutoff")
	c.do("UpdateItem", "%s,%s,%s", table, keyA, incrementParams).wantOK()
	c.cluster.Isolate(0)
	var updates sync.WaitGroup
	var got [2]response
	for i, key := range []string{keyA, keyB} {
		updates.Go(func() { got[i] = c.do("UpdateItem", "%s,%s,%s", table, key, incrementParams) })
	}
	updates.Wait()
	got[0].wantError(serviceUnavailable)
	got[1].wantError(serviceUnavailable)
}
