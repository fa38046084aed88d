package integration

import (
	"maps"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func conditionalPut(bucket, k, value, present string) *pb.ChangeRequest {
	req := linearizablePut(bucket, k, value)
	req.Condition = &pb.Condition{Is: &pb.Condition_Value{Value: []byte(present)}}
	return req
}

// checkConditionFails sends a conditional write and fails the test unless its condition is false.
func (c *cluster) checkConditionFails(at int, req *pb.ChangeRequest) {
	c.t.Helper()
	resp, err := withRetries(c.tryChange, at, req)
	if err != nil || resp.GetRefused() != pb.Reason_REASON_PRECONDITION_FAILED {
		c.t.Fatalf("the conditional write of %s: %v, %v; want PRECONDITION_FAILED", req.GetKey(), resp, err)
	}
}

// sleepUntilNextSecond waits for the next whole second and returns it.
func sleepUntilNextSecond() time.Time {
	at := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(at) + 10*time.Millisecond)
	return at
}

// Neither a watch nor a restore shows a conditional write that was proposed and then rejected.
func TestRejectedWriteIsNotWatchedOrRestored(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 3, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
		})
		c.setArchiving(true)
		c.waitArchived(0)
		c.createLinearizableBucket("b")
		cl := c.Client()
		live := c.startWatch(cl, "b", client.WatchOptions{})

		// n1 keeps a prepared ballot while n2 overwrites the item, so n1 proposes on a stale value.
		c.mustChange(0, linearizablePut("b", "stale", "first"))
		c.mustChange(1, linearizablePut("b", "stale", "second"))
		c.checkConditionFails(0, conditionalPut("b", "stale", "rejected", "first"))

		// A proposal reaches only its coordinator's replica, and the client's retry is rejected in a
		// later second. Until then the proposal has the highest ballot in the archive.
		c.mustChange(0, linearizablePut("b", "late", "first"))
		late := conditionalPut("b", "late", "rejected", "first")
		item := causal.ItemKey{Bucket: c.lookUpBucket(0, "b").GetId(), Partition: []byte("late")}
		live.stop() // a running watch would complete the proposal
		c.Isolate(0)
		now, err := hooks(c.Node(0)).NextHLC()
		must(t, err)
		ballot := causal.Ballot{Number: uint64(now), Actor: 9}
		write := causal.Write{RequestID: causal.RequestID(late.GetRequestId()), Value: []byte("rejected")}
		proposal := causal.ApplyRegisterWrite(causal.State{}, causal.Dot{Actor: 9, HLC: now}, write, 0).WithBallot(ballot)
		c.mustVote(0, item, 0, register.Message[causal.State]{Kind: register.Accept, Ballot: ballot, Value: proposal})
		between := sleepUntilNextSecond()
		c.mustChange(1, linearizablePut("b", "late", "second"))
		late.Again = true
		c.checkConditionFails(1, late)
		c.Heal()

		replay := c.startWatch(cl, "b", client.WatchOptions{From: live.checkpoints()[0]})
		replay.waitCheckpointAfter(time.Now())
		replay.stop()
		if replay.seenValues["rejected"] || live.seenValues["rejected"] {
			t.Error("a watch shows a rejected write")
		}
		if got, want := replay.values(), map[string]string{"stale": "second", "late": "second"}; !maps.Equal(got, want) {
			t.Errorf("the watch ends with %v, want %v", got, want)
		}
		c.waitArchived(1)
		c.restoreAndWait(1, &pb.RestoreBucketRequest{Bucket: "b", AtMs: between.UnixMilli(), To: "between"})
		c.wantContents(1, "between", map[string][]string{"stale": {"second"}, "late": {"first"}})
	})
}

// A watch from the past shows each second's committed value of a linearizable item, not only the
// current one.
func TestWatchReplaysLinearizableHistory(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 1, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
		})
		c.setArchiving(true)
		c.waitArchived(0)
		c.createLinearizableBucket("b")
		start := sleepUntilNextSecond()
		// Repeat until a write is proposed and decided within the same second. Otherwise the archive
		// has no commit record for it.
		var value string
		for i, sameSecond := 0, false; !sameSecond; i++ {
			value = numberedName("v", i)
			began := time.Now()
			c.mustChange(0, linearizablePut("b", "k", value))
			sameSecond = time.Now().Unix() == began.Unix()
			sleepUntilNextSecond()
		}
		c.mustChange(0, linearizablePut("b", "k", "current"))
		w := c.startWatch(c.Client(), "b", client.WatchOptions{From: start})
		w.waitCheckpointAfter(time.Now())
		w.stop()
		if !w.seenValues[value] || w.values()["k"] != "current" {
			t.Errorf("the watch shows %v, want %q and then the current value", w.seenValues, value)
		}
	})
}
