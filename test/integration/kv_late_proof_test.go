package integration

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Once a call has returned success, none of its attempts may undo a write that begins afterward.

// provenWrite is a write that needs a proof.
type provenWrite struct{ kind, bucket string }

var provenWrites = []provenWrite{
	{"set", "siblings"}, {"delete", "siblings"}, {"batch set", "siblings"}, {"batch delete", "siblings"}, {"touch", "siblings"},
	{"put", "lww"}, {"set", "lww"}, {"delete", "lww"}, {"batch set", "lww"}, {"batch delete", "lww"}, {"touch", "lww"},
	{"keep TTL", "lww"}, {"put", "merge"}, {"delete", "merge"}, {"batch set", "merge"},
	{"set", "counter"}, {"delete", "counter"}, {"batch delete", "counter"},
}

// provenAttempt is one attempt of a provenWrite. It writes the value 1, or a TTL of one hour.
type provenAttempt struct {
	provenWrite
	key     *pb.ItemKey
	id      []byte
	attempt pb.Attempt
	options *pb.WriteOptions
}

func (c *cluster) sendAttempt(node int, a provenAttempt) (*pb.Settle, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
	defer cancel()
	put := &pb.PutRequest{Bucket: a.bucket, Key: a.key, Value: []byte("1"), RequestId: a.id, Attempt: a.attempt, Options: a.options}
	switch a.kind {
	case "set":
		put.Context = []byte("*")
	case "keep TTL":
		put.Ttl = &pb.TimeToLive{Kind: &pb.TimeToLive_None{}, Keep: new(pb.KeepTimeToLive)}
	case "delete":
		reply, err := c.KV(node).Delete(ctx, &pb.DeleteRequest{Bucket: a.bucket, Key: a.key, RequestId: a.id, Attempt: a.attempt, Options: a.options})
		return reply.GetSettle(), err
	case "touch":
		reply, err := c.KV(node).Touch(ctx, &pb.TouchRequest{
			Bucket: a.bucket, Key: a.key, RequestId: a.id, Options: a.options, Ttl: &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: 3600_000}},
		})
		return reply.GetSettle(), err
	case "batch set":
		reply, err := c.KV(node).BatchPut(ctx, &pb.BatchPutRequest{Bucket: a.bucket, Options: a.options, Items: []*pb.BatchPutItem{
			{Key: a.key, Value: put.Value, Context: []byte("*"), RequestId: a.id, Attempt: a.attempt},
		}})
		if err == nil {
			err = status.ErrorProto(reply.GetResults()[0].GetError())
		}
		return reply.GetSettle(), err
	case "batch delete":
		reply, err := c.KV(node).BatchDelete(ctx, &pb.BatchDeleteRequest{Bucket: a.bucket, Options: a.options, Items: []*pb.BatchDeleteItem{
			{Key: a.key, RequestId: a.id, Attempt: a.attempt},
		}})
		if err == nil {
			err = status.ErrorProto(reply.GetResults()[0].GetError())
		}
		return reply.GetSettle(), err
	}
	reply, err := c.KV(node).Put(ctx, put)
	return reply.GetSettle(), err
}

// writeOther stores a value beside or over the others, adds it to a counter, or removes the TTL that a touch has set.
func (c *cluster) writeOther(node int, a provenAttempt, value int64) (err error) {
	ctx, options := c.t.Context(), &pb.WriteOptions{R: levelOne}
	switch {
	case a.bucket == "counter":
		_, err = c.KV(node).Increment(ctx, &pb.IncrementRequest{Bucket: a.bucket, Key: a.key, Total: value})
	case a.kind == "touch" && value == laterValue:
		_, err = c.KV(node).Touch(ctx, &pb.TouchRequest{Bucket: a.bucket, Key: a.key, Options: options, Ttl: &pb.TimeToLive{Kind: &pb.TimeToLive_None{None: true}}})
	default:
		_, err = c.KV(node).Put(ctx, &pb.PutRequest{Bucket: a.bucket, Key: a.key, Value: strconv.AppendInt(nil, value, 10)})
	}
	return err
}

const earlierValue, laterValue = 10, 1000

func (c *cluster) keepsLaterWrite(a provenAttempt) bool {
	versions := c.get(0, &pb.GetRequest{Bucket: a.bucket, Key: a.key, Options: &pb.ReadOptions{R: levelAll}}).GetVersions()
	return slices.ContainsFunc(versions, func(v *pb.Version) bool {
		value, _ := strconv.Atoi(string(v.GetValue()))
		if a.kind == "touch" {
			return v.GetExpiresAtMs() == 0
		}
		return value >= laterValue
	})
}

func newProofCluster(t *testing.T, nodes int) *cluster {
	c := newCluster(t, testcluster.Options{Nodes: nodes})
	for name, policy := range map[string]pb.ConflictPolicy{
		"siblings": pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS, "lww": pb.ConflictPolicy_CONFLICT_POLICY_LWW,
		"merge": pb.ConflictPolicy_CONFLICT_POLICY_MERGE, "counter": pb.ConflictPolicy_CONFLICT_POLICY_COUNTER,
	} {
		c.createBucket(&pb.Bucket{Name: name, Conflict: policy})
	}
	c.Settle()
	return c
}

// lateCall is a call with two attempts, of which one succeeds and the other arrives after the next write.
type lateCall struct {
	provenAttempt
	promises              bool
	succeeds, late        pb.Attempt
	successNode, lateNode int
	delay                 time.Duration
}

// run reports whether the call has succeeded.
func (l lateCall) run(c *cluster) bool {
	a := l.provenAttempt
	a.id, a.attempt, a.options = requestID(), l.succeeds, &pb.WriteOptions{R: levelOne}
	if l.promises {
		a.options.ExpiresMs = time.Now().Add(causal.PromiseLifetime).UnixMilli()
	}
	settle, err := c.sendAttempt(l.successNode, a)
	if err != nil {
		if l.promises || errorInfoOf(err).GetMetadata()["unproven"] == "" {
			c.t.Errorf("%s: %v", a.key.GetPartitionKey(), err)
		}
		return false
	}
	if l.promises {
		time.Sleep(time.Duration(a.options.ExpiresMs-settle.GetTimeMs()+int64(settle.GetClockOffsetMs())+1) * time.Millisecond)
	}
	// A write that is ordered by timestamp goes to the node with the fastest clock, so that only a late attempt can beat it.
	laterNode := l.lateNode
	if a.bucket == "lww" || a.kind == "touch" || a.bucket == "merge" && a.kind != "delete" {
		laterNode = l.successNode
	}
	if err := c.writeOther(laterNode, a, laterValue); err != nil {
		c.t.Errorf("%s: %v", a.key.GetPartitionKey(), err)
	}
	time.Sleep(l.delay)
	a.attempt = l.late
	_, _ = c.sendAttempt(l.lateNode, a) // no client waits for the answer
	return true
}

func TestLateAttemptInAPartitionUndoesNothing(t *testing.T) {
	const first, retry, undeclared = pb.Attempt_ATTEMPT_FIRST, pb.Attempt_ATTEMPT_RETRY, pb.Attempt_ATTEMPT_UNSPECIFIED
	testcluster.Test(t, func(t *testing.T) {
		c := newProofCluster(t, 5)
		var calls []lateCall
		for _, w := range provenWrites {
			for _, l := range []lateCall{
				{promises: true, succeeds: first, late: retry}, {promises: true, succeeds: retry, late: first},
				{succeeds: first, late: retry}, {succeeds: retry, late: first}, {succeeds: undeclared, late: undeclared},
			} {
				for _, nodes := range [][2]int{{0, 2}, {2, 0}} {
					for _, l.delay = range []time.Duration{time.Millisecond, 2 * time.Second} {
						l.provenWrite, l.successNode, l.lateNode = w, nodes[0], nodes[1]
						l.key = c.keyOnBothSides(w.bucket, fmt.Sprint(w.kind, l.promises, l.succeeds, l.late, nodes, l.delay))
						must(t, c.writeOther(0, l.provenAttempt, earlierValue))
						calls = append(calls, l)
					}
				}
			}
		}
		c.Settle()
		c.split([]int{0, 1}, []int{2, 3, 4})
		succeeded := make([]bool, len(calls))
		var running sync.WaitGroup
		for i, l := range calls {
			running.Go(func() { succeeded[i] = l.run(c) })
			time.Sleep(time.Millisecond)
		}
		running.Wait()
		c.Heal()
		c.Settle()
		for i, l := range calls {
			if succeeded[i] && !c.keepsLaterWrite(l.provenAttempt) {
				t.Errorf("%s: the later write was undone", l.key.GetPartitionKey())
			}
			// Without a promise, only a first attempt is as available as before, or an undeclared one beside a majority.
			if mustSucceed := l.kind != "touch" && l.succeeds == first || l.succeeds == undeclared && l.successNode == 2; mustSucceed && !succeeded[i] {
				t.Errorf("%s: the call was refused", l.key.GetPartitionKey())
			}
		}
	})
}

// A promise that expires while a write is on its way costs a lookup, and no failure.
func TestNoCallFailsOnAHotItem(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newProofCluster(t, 5)
		c.SetDistance([]int{0, 1}, []int{2, 3, 4}, 3*time.Millisecond)
		for _, w := range provenWrites {
			a := provenAttempt{provenWrite: w, key: key("hot "+w.kind, "")}
			must(t, c.writeOther(0, a, earlierValue))
			var writers sync.WaitGroup
			for writer := range 8 {
				writers.Go(func() {
					for i := range 6 {
						a := a
						if a.id = requestID(); writer%2 == 1 {
							a.options = &pb.WriteOptions{ExpiresMs: time.Now().UnixMilli() - 1}
						}
						start := time.Now()
						if _, err := c.sendAttempt((writer+i)%5, a); err != nil || time.Since(start) > 100*time.Millisecond {
							t.Errorf("%v: after %v: %v", w, time.Since(start), err)
						}
					}
				})
			}
			writers.Wait()
		}
	})
}

// The node that has forwarded a write waits for that forward, of which its client knows nothing.
func TestUnansweredForwardUndoesNothing(t *testing.T) {
	for _, id := range []string{"client's ID", "no ID"} {
		t.Run(id, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newProofCluster(t, 5)
				a := provenAttempt{provenWrite: provenWrite{"put", "lww"}, key: key("k", ""), attempt: pb.Attempt_ATTEMPT_FIRST}
				owners, fallbacks := c.Owners("lww", a.key.GetPartitionKey())
				// The nearest owner gets the forward. Its clock is slow, so the promise lasts longer there.
				c.SetDistance(fallbacks[:1], owners[1:], 10*time.Millisecond)
				c.SetClockOffset(owners[0], -400*time.Millisecond)
				time.Sleep(10 * time.Second)
				c.SetLinkDelay(fallbacks[0], owners[0], 800*time.Millisecond)
				if id != "no ID" {
					a.id = requestID()
				}
				start := time.Now()
				_, err := c.sendAttempt(fallbacks[0], a)
				must(t, err)
				if took := time.Since(start); took <= time.Second || took > 1100*time.Millisecond {
					t.Errorf("the call took %v, want the promise's lifetime and the clock offset", took)
				}
			})
		})
	}
}

// An undeclared write that a fallback has acknowledged is withheld only until a majority of the owners has it.
func TestUndeclaredSuccessWaitsForSlowOwner(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newProofCluster(t, 5)
		a := provenAttempt{provenWrite: provenWrite{"set", "siblings"}, key: key("k", ""), options: acceptOneOwner}
		owners, _ := c.Owners("siblings", a.key.GetPartitionKey())
		c.Stop(owners[2])
		time.Sleep(10 * time.Second)
		for _, tc := range []struct{ delay, atLeast, atMost time.Duration }{
			{0, 0, 10 * time.Millisecond},
			{200 * time.Millisecond, 200 * time.Millisecond, 900 * time.Millisecond},
			{5 * time.Second, time.Second, 1100 * time.Millisecond},
		} {
			c.SetLinkDelay(owners[0], owners[1], tc.delay)
			start := time.Now()
			a.id, a.key = requestID(), key("k", tc.delay.String())
			if _, err := c.sendAttempt(owners[0], a); err != nil || time.Since(start) < tc.atLeast || time.Since(start) > tc.atMost {
				t.Errorf("%+v: after %v: %v", tc, time.Since(start), err)
			}
		}
	})
}

// Each node gets one lookup for a whole batch. The batch would take at least 20 ms for each few items otherwise.
func TestBatchSharesItsLookups(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newProofCluster(t, 3)
		c.SetDistance([]int{0}, []int{1, 2}, 20*time.Millisecond)
		for _, bucket := range []string{"siblings", "lww", "merge"} {
			for name, expires := range map[string]int64{"undeclared": 0, "expired": time.Now().UnixMilli() - 1} {
				batch := &pb.BatchPutRequest{Bucket: bucket, Options: &pb.WriteOptions{ExpiresMs: expires}}
				for i := range 300 {
					batch.Items = append(batch.Items, &pb.BatchPutItem{Key: key(numberedName(name, i), ""), Context: []byte("*")})
				}
				for range 2 { // the second batch replaces recent versions
					for _, item := range batch.Items {
						item.RequestId = requestID()
					}
					start := time.Now()
					reply, err := c.KV(0).BatchPut(t.Context(), batch)
					must(t, err)
					failed := slices.IndexFunc(reply.GetResults(), func(r *pb.BatchPutResult) bool { return r.GetOk().GetDot() == nil })
					if took := time.Since(start); failed >= 0 || took > 90*time.Millisecond || reply.GetSettle() == nil {
						t.Errorf("%s, %s: took %v, item %d failed, settle %v", bucket, name, took, failed, reply.GetSettle())
					}
				}
			}
		}
	})
}

// A page of a range delete lists its items, and stalls until another attempt has completed the call.
func TestLatePageOfRangeDeleteUndoesNothing(t *testing.T) {
	for _, bucket := range []string{"lww", "counter"} {
		for _, promises := range []bool{true, false} {
			t.Run(fmt.Sprint(bucket, " promises=", promises), func(t *testing.T) {
				testcluster.Test(t, func(t *testing.T) {
					c := newProofCluster(t, 5)
					a := provenAttempt{provenWrite: provenWrite{"delete", bucket}, key: key("k", "1")}
					owners, fallbacks := c.Owners(bucket, a.key.GetPartitionKey())
					must(t, c.writeOther(owners[0], a, earlierValue))
					page := func(node int, token []byte) (*pb.DeleteRangeResponse, error) {
						req := &pb.DeleteRangeRequest{Bucket: bucket, PartitionKey: []byte("k"), ResumeToken: token}
						if promises {
							req.Options = &pb.WriteOptions{ExpiresMs: time.Now().Add(causal.PromiseLifetime).UnixMilli()}
						}
						ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
						defer cancel()
						return c.KV(node).DeleteRange(ctx, req)
					}
					reply, err := page(owners[0], nil)
					must(t, err)
					time.Sleep(time.Duration(reply.GetWaitMs()+1) * time.Millisecond)
					for _, owner := range owners {
						c.SetLinkDelay(owner, fallbacks[0], 1500*time.Millisecond)
					}
					var late sync.WaitGroup
					token, lateExpiry := reply.GetResumeToken(), time.Now().Add(causal.PromiseLifetime).UnixMilli()
					late.Go(func() { _, _ = page(fallbacks[0], token) })
					time.Sleep(10 * time.Millisecond)
					for len(reply.GetResumeToken()) > 0 {
						reply, err = page(owners[0], reply.GetResumeToken())
						must(t, err)
					}
					if settle := reply.GetSettle(); promises {
						time.Sleep(time.Duration(lateExpiry-settle.GetTimeMs()+int64(settle.GetClockOffsetMs())+1) * time.Millisecond)
					}
					c.checkValues(owners[0], bucket, a.key)
					must(t, c.writeOther(owners[0], a, laterValue))
					late.Wait()
					c.Heal()
					c.Settle()
					if !c.keepsLaterWrite(a) {
						t.Error("the later write was undone")
					}
				})
			})
		}
	}
}

// The resume token of a client that promises nothing gets a longer promise whenever a page has outlasted it.
func TestSlowRangeDeleteCompletes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newProofCluster(t, 3)
		a := provenAttempt{provenWrite: provenWrite{"delete", "lww"}, key: key("k", "1")}
		must(t, c.writeOther(0, a, earlierValue))
		c.SetDistance([]int{0}, []int{1, 2}, 700*time.Millisecond)
		req, numDeleted := &pb.DeleteRangeRequest{Bucket: "lww", PartitionKey: []byte("k")}, uint64(0)
		for calls := 0; calls == 0 || len(req.ResumeToken) > 0; calls++ {
			reply, err := c.KV(0).DeleteRange(t.Context(), req)
			if err != nil || calls > 10 {
				t.Fatalf("call %d: %v", calls, err)
			}
			req.ResumeToken, numDeleted = reply.GetResumeToken(), numDeleted+reply.GetDeleted()
			time.Sleep(1200 * time.Millisecond) // the client is slow too
		}
		if c.checkValues(0, "lww", a.key); numDeleted != 1 {
			t.Errorf("deleted %d items, want 1", numDeleted)
		}
	})
}

func TestExpiryInTheWrongUnitIsRejected(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newProofCluster(t, 3)
		for _, w := range provenWrites {
			a := provenAttempt{provenWrite: w, key: key("k", ""), id: requestID(), options: &pb.WriteOptions{ExpiresMs: time.Now().UnixMicro()}}
			_, err := c.sendAttempt(0, a)
			wantReason(t, fmt.Sprint(w), err, pb.Reason_REASON_INVALID_ARGUMENT)
		}
	})
}

// A write loses to a concurrent one on the fallbacks that acknowledge it, so their hints tell the owners nothing of it.
func TestLateAttemptOfAWriteThatLostOnFallbacks(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newProofCluster(t, 5)
		loser := provenAttempt{provenWrite: provenWrite{"put", "lww"}, key: key("k", ""), attempt: pb.Attempt_ATTEMPT_FIRST}
		owners, fallbacks := c.Owners("lww", loser.key.GetPartitionKey())
		c.split(owners, fallbacks)
		c.SetDistance(fallbacks[:1], fallbacks[1:], 40*time.Millisecond)
		loser.id = requestID()
		var winner sync.WaitGroup
		winner.Go(func() {
			time.Sleep(5 * time.Millisecond)
			if err := c.writeOther(fallbacks[1], loser, earlierValue); err != nil {
				t.Error(err)
			}
		})
		_, err := c.sendAttempt(fallbacks[0], loser)
		must(t, err)
		winner.Wait()
		c.Heal()
		c.Eventually("the fallbacks hand off the item", func() bool {
			return c.replicaState(fallbacks[0], "lww", loser.key).IsEmpty() && c.replicaState(fallbacks[1], "lww", loser.key).IsEmpty()
		})
		must(t, c.writeOther(owners[0], loser, laterValue))
		loser.attempt = pb.Attempt_ATTEMPT_RETRY
		if _, err := c.sendAttempt(owners[0], loser); errorInfoOf(err).GetMetadata()["unproven"] == "" || !c.keepsLaterWrite(loser) {
			t.Errorf("the late attempt returned %v, and the later write remains: %t", err, c.keepsLaterWrite(loser))
		}
	})
}

// A member of 0.8 does not log touches, so no lookup can prove one.
func TestTouchBesideAnEarlierRelease(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t, previousVersion)
		c.restartAs("", 0)
		c.WaitReady()
		a := provenAttempt{provenWrite: provenWrite{"touch", "default"}, key: key("k", "")}
		must(t, c.writeOther(0, a, earlierValue))
		a.id = requestID()
		time.Sleep(time.Second)
		_, err := c.sendAttempt(0, a)
		must(t, err)
		must(t, c.writeOther(0, a, laterValue))
		if _, err := c.sendAttempt(0, a); errorInfoOf(err).GetMetadata()["unproven"] == "" || !c.keepsLaterWrite(a) {
			t.Errorf("the late touch returned %v, and the later one remains: %t", err, c.keepsLaterWrite(a))
		}
		a.id, a.options = requestID(), &pb.WriteOptions{ExpiresMs: time.Now().Add(causal.PromiseLifetime).UnixMilli()}
		time.Sleep(10 * time.Millisecond)
		must(t, c.writeOther(0, a, laterValue))
		if _, err := c.sendAttempt(0, a); err != nil || c.keepsLaterWrite(a) {
			t.Errorf("a touch with a promise returned %v, or had no effect", err)
		}
	})
}

// An unanswered forward of a key's first put must expire before the batch's next put of that key takes its timestamp.
// Both puts are executed only while a member runs 0.8.
func TestRepeatedKeyOutwaitsUnansweredForward(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, k := newCluster(t, testcluster.Options{Nodes: 5, EarlierVersions: map[int]string{4: previousVersion}}), key("k", "")
		c.createBucket(&pb.Bucket{Name: "lww", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
		c.Settle()
		owners, fallbacks := c.Owners("lww", k.GetPartitionKey())
		c.SetDistance(fallbacks[:1], owners[1:], 10*time.Millisecond)
		time.Sleep(10 * time.Second)
		c.SetLinkDelay(fallbacks[0], owners[0], 800*time.Millisecond)
		batch := &pb.BatchPutRequest{Bucket: "lww"}
		for _, value := range []string{"first", "last"} {
			keep := &pb.TimeToLive{Kind: &pb.TimeToLive_None{}, Keep: new(pb.KeepTimeToLive)}
			batch.Items = append(batch.Items, &pb.BatchPutItem{Key: k, Value: []byte(value), Ttl: keep})
		}
		time.AfterFunc(100*time.Millisecond, func() { c.SetLinkDelay(fallbacks[0], owners[0], 0) }) // only the first put is delayed
		start := time.Now()
		reply, err := c.KV(fallbacks[0]).BatchPut(t.Context(), batch)
		must(t, err)
		if last := causal.HLC(reply.GetResults()[1].GetOk().GetDot().GetHlc()).Time().Sub(start); last < time.Second {
			t.Errorf("the last put has a timestamp %v after the start, when the first could still get a later one: %v", last, reply)
		}
	})
}
