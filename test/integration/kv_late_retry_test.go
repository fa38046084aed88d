package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// Attempts overlap, so the first attempt of a write can be acknowledged while its retry is still on its way.

// overlappingWrite is a kind of write. Sets and maps are items in the merge bucket, and a lease is a conditional
// put or delete.
type overlappingWrite struct {
	name, buckets string
	before        string // the item's history: "absent", "present" or "deleted"
	send          func(context.Context, *cluster, writeAttempt) error
}

// writeAttempt is one attempt of a write to an item, which was read before the first attempt.
type writeAttempt struct {
	node      int
	bucket    string
	key       *pb.ItemKey
	read      *pb.GetResponse
	id        []byte
	attempt   pb.Attempt
	options   *pb.WriteOptions // for puts and deletes
	readLevel *pb.Consistency  // for checking the result
}

func (a writeAttempt) isRetry() bool { return a.attempt == pb.Attempt_ATTEMPT_RETRY }

const valueBuckets = "siblings lww merge linear"

func overlappingWrites() []overlappingWrite {
	ifAbsent := func(writeAttempt) *pb.Condition { return &pb.Condition{Is: &pb.Condition_Absent{Absent: true}} }
	ifVersion := func(a writeAttempt) *pb.Condition {
		return &pb.Condition{Is: &pb.Condition_Version{Version: a.read.GetVersions()[0].GetDot()}}
	}
	always := func(writeAttempt) *pb.Condition { return nil }
	put := &pb.ChangeRequest{Action: &pb.ChangeRequest_Put{Put: []byte("1")}}
	writes := []overlappingWrite{
		{"put with context", valueBuckets, "present", sendPut(func(a writeAttempt) []byte { return a.read.GetContext() })},
		{"blind put", valueBuckets, "absent", sendPut(func(writeAttempt) []byte { return nil })},
		{"delete with context", valueBuckets, "present", sendDelete(func(a writeAttempt) []byte { return a.read.GetContext() })},
		{"touch", valueBuckets, "present", sendTouch},
		{"counter add", "counter", "present", sendIncrement},
		{"acquire", "linear", "absent", sendChange(put, ifAbsent)},
		{"renew", "linear", "present", sendChange(put, ifVersion)},
		{"release", "linear", "present", sendChange(&pb.ChangeRequest{Action: &pb.ChangeRequest_Delete{Delete: true}}, ifVersion)},
		{"number", "linear", "present", sendChange(&pb.ChangeRequest{Action: &pb.ChangeRequest_Add{Add: 1}}, always)},
	}
	for _, before := range []string{"absent", "present", "deleted"} {
		writes = append(writes,
			overlappingWrite{"set", valueBuckets, before, sendPut(func(writeAttempt) []byte { return []byte("*") })},
			overlappingWrite{"delete", valueBuckets + " counter", before, sendDelete(func(writeAttempt) []byte { return nil })},
			overlappingWrite{"batch set", valueBuckets, before, sendBatchSet},
			overlappingWrite{"batch delete", valueBuckets + " counter", before, sendBatchDelete},
			overlappingWrite{"transaction add", "linear", before, sendTransaction(&pb.TransactAction{Write: &pb.TransactAction_Add{Add: 1}})},
			overlappingWrite{"transaction delete", "linear", before, sendTransaction(&pb.TransactAction{Write: &pb.TransactAction_Delete{Delete: true}})},
		)
	}
	return writes
}

func sendPut(causalContext func(writeAttempt) []byte) func(context.Context, *cluster, writeAttempt) error {
	return func(ctx context.Context, c *cluster, a writeAttempt) error {
		_, err := c.KV(a.node).Put(ctx, &pb.PutRequest{
			Bucket: a.bucket, Key: a.key, Value: []byte("1"), Context: causalContext(a), RequestId: a.id, Attempt: a.attempt,
			Options: a.options,
		})
		return err
	}
}

func sendDelete(causalContext func(writeAttempt) []byte) func(context.Context, *cluster, writeAttempt) error {
	return func(ctx context.Context, c *cluster, a writeAttempt) error {
		_, err := c.KV(a.node).Delete(ctx, &pb.DeleteRequest{
			Bucket: a.bucket, Key: a.key, Context: causalContext(a), RequestId: a.id, Attempt: a.attempt,
			Options: a.options,
		})
		return err
	}
}

func sendTouch(ctx context.Context, c *cluster, a writeAttempt) error {
	_, err := c.KV(a.node).Touch(ctx, &pb.TouchRequest{
		Bucket: a.bucket, Key: a.key, RequestId: a.id, Again: a.isRetry(),
		Ttl:      &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: time.Hour.Milliseconds()}},
		Versions: []*pb.Dot{a.read.GetVersions()[0].GetDot()},
	})
	return err
}

func sendIncrement(ctx context.Context, c *cluster, a writeAttempt) error {
	_, err := c.KV(a.node).Increment(ctx, &pb.IncrementRequest{Bucket: a.bucket, Key: a.key, Total: 1, RequestId: a.id})
	return err
}

func sendChange(
	action *pb.ChangeRequest, condition func(writeAttempt) *pb.Condition,
) func(context.Context, *cluster, writeAttempt) error {
	return func(ctx context.Context, c *cluster, a writeAttempt) error {
		reply, err := c.KV(a.node).Change(ctx, &pb.ChangeRequest{
			Bucket: a.bucket, Key: a.key, Action: action.GetAction(), Condition: condition(a), RequestId: a.id, Again: a.isRetry(),
		})
		if reply.GetRefused() != 0 {
			c.t.Errorf("%s: an attempt was refused: %v", a.key.GetPartitionKey(), reply)
		}
		return err
	}
}

func sendBatchSet(ctx context.Context, c *cluster, a writeAttempt) error {
	reply, err := c.KV(a.node).BatchPut(ctx, &pb.BatchPutRequest{Bucket: a.bucket, Options: a.options, Items: []*pb.BatchPutItem{
		{Key: a.key, Value: []byte("1"), Context: []byte("*"), RequestId: a.id, Attempt: a.attempt},
	}})
	if err == nil && reply.GetResults()[0].GetError() != nil {
		return fmt.Errorf("%v", reply)
	}
	return err
}

func sendBatchDelete(ctx context.Context, c *cluster, a writeAttempt) error {
	reply, err := c.KV(a.node).BatchDelete(ctx, &pb.BatchDeleteRequest{Bucket: a.bucket, Options: a.options, Items: []*pb.BatchDeleteItem{
		{Key: a.key, RequestId: a.id, Attempt: a.attempt},
	}})
	if err == nil && reply.GetResults()[0].GetError() != nil {
		return fmt.Errorf("%v", reply)
	}
	return err
}

func sendTransaction(action *pb.TransactAction) func(context.Context, *cluster, writeAttempt) error {
	return func(ctx context.Context, c *cluster, a writeAttempt) error {
		action := proto.CloneOf(action)
		action.Bucket, action.Key = a.bucket, a.key
		reply, err := pb.NewTransactionsClient(c.Conn(a.node)).Transact(ctx, &pb.TransactRequest{
			Actions: []*pb.TransactAction{action}, RequestId: a.id, Again: a.isRetry(),
		})
		if err == nil && !reply.GetCommitted() {
			c.t.Errorf("%s: an attempt was refused: %v", a.key.GetPartitionKey(), reply)
		}
		return err
	}
}

// overlapCase is one item with the write under test.
type overlapCase struct {
	overlappingWrite
	writeAttempt
	c  *cluster
	db *client.Client
}

// forEachOverlapCase prepares an item for each kind of write in each of its buckets, and runs test on all at once.
func (c *cluster) forEachOverlapCase(variant string, test func(*overlapCase)) {
	db := c.ClientAt(0)
	var running sync.WaitGroup
	for _, w := range overlappingWrites() {
		for bucket := range strings.FieldsSeq(w.buckets) {
			k := key(fmt.Sprintf("%s (%s, %s, %s)", w.name, w.before, bucket, variant), "")
			o := &overlapCase{w, writeAttempt{bucket: bucket, key: k}, c, db}
			if w.before != "absent" {
				o.write("10")
			}
			if w.before == "deleted" {
				o.write("")
			}
			o.read = c.get(0, &pb.GetRequest{Bucket: bucket, Key: k})
			running.Go(func() {
				time.Sleep(time.Second)
				o.id = requestID()
				test(o)
			})
		}
	}
	running.Wait()
}

// write replaces the item's value, or adds to a counter. The empty value deletes the item.
func (o *overlapCase) write(value string) {
	var err error
	switch ctx, k := o.c.t.Context(), (client.Key{Partition: o.key.GetPartitionKey()}); {
	case value == "":
		_, err = o.db.Delete(ctx, o.bucket, k)
	case o.bucket == "counter":
		_, err = o.db.Counter(o.bucket, k).Add(ctx, 10)
	default:
		_, err = o.db.Set(ctx, o.bucket, k, []byte(value))
	}
	if err != nil {
		o.c.t.Errorf("%s: %v", o.key.GetPartitionKey(), err)
	}
}

func (o *overlapCase) sendAt(node int, attempt pb.Attempt) error {
	ctx, cancel := context.WithTimeout(o.c.t.Context(), 10*time.Second)
	defer cancel()
	a := o.writeAttempt
	a.node, a.attempt = node, attempt
	return o.send(ctx, o.c, a)
}

// promiseAt is like sendAt for a client that promises, and that waits until its other attempts have expired.
func (o *overlapCase) promiseAt(node int, attempt pb.Attempt) error {
	promising := *o
	promising.options = &pb.WriteOptions{R: o.options.GetR(), ExpiresMs: time.Now().Add(causal.PromiseLifetime).UnixMilli()}
	defer time.Sleep(1001 * time.Millisecond)
	return promising.sendAt(node, attempt)
}

func (o *overlapCase) wantUnproven(err error) {
	if err == nil || !strings.Contains(err.Error(), coordinator.ErrUnproven.Error()) {
		o.c.t.Errorf("%s: got %v, want a refusal for lack of a proof", o.key.GetPartitionKey(), err)
	}
}

// contents returns the item's values, each with whether it expires.
func (o *overlapCase) contents() (values []string) {
	get := &pb.GetRequest{Bucket: o.bucket, Key: o.key, Options: &pb.ReadOptions{R: o.readLevel}}
	for _, v := range o.c.get(o.node, get).GetVersions() {
		if !v.GetTombstone() {
			values = append(values, fmt.Sprintf("%s expires=%t", v.GetValue(), v.GetExpiresAtMs() != 0))
		}
	}
	slices.Sort(values)
	return values
}

func (o *overlapCase) wantContents(want []string) {
	time.Sleep(time.Second)
	if got := o.contents(); !slices.Equal(got, want) {
		o.c.t.Errorf("%s: the item has %q, want %q", o.key.GetPartitionKey(), got, want)
	}
}

// testOverlap runs test on a healthy cluster, and on one with a node down.
func testOverlap(t *testing.T, test func(*cluster)) {
	for _, health := range []string{"healthy", "node down"} {
		t.Run(health, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newCluster(t, testcluster.Options{Nodes: 3})
				for name, policy := range map[string]pb.ConflictPolicy{
					"siblings": pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS, "lww": pb.ConflictPolicy_CONFLICT_POLICY_LWW,
					"merge": pb.ConflictPolicy_CONFLICT_POLICY_MERGE, "linear": pb.ConflictPolicy_CONFLICT_POLICY_LINEAR,
					"counter": pb.ConflictPolicy_CONFLICT_POLICY_COUNTER,
				} {
					c.createBucket(&pb.Bucket{Name: name, Conflict: policy})
				}
				c.forEachOverlapCase("features enabled", func(o *overlapCase) { _ = o.sendAt(0, pb.Attempt_ATTEMPT_FIRST) })
				if health == "node down" {
					c.Crash(2)
					time.Sleep(20 * time.Second)
				}
				test(c)
			})
		})
	}
}

// lateRetry is a retry that arrives some time after the acknowledged first attempt and later writes.
type lateRetry struct {
	first       pb.Attempt
	laterWrites []string
	delay       time.Duration
}

func (r lateRetry) test(c *cluster) {
	c.forEachOverlapCase(fmt.Sprint(r.first, len(r.laterWrites), r.delay), func(o *overlapCase) {
		if err := o.sendAt(0, r.first); err != nil {
			c.t.Errorf("%s: %v", o.key.GetPartitionKey(), err)
		}
		for _, value := range r.laterWrites {
			o.write(value)
		}
		want := o.contents()
		time.Sleep(r.delay)
		_ = o.sendAt(1, pb.Attempt_ATTEMPT_RETRY) // no client waits for the answer
		o.wantContents(want)
	})
}

func TestLateRetryChangesNothing(t *testing.T) {
	testOverlap(t, func(c *cluster) {
		lateRetry{pb.Attempt_ATTEMPT_FIRST, nil, time.Second}.test(c)
		lateRetry{pb.Attempt_ATTEMPT_FIRST, []string{"20"}, 0}.test(c)
		lateRetry{pb.Attempt_ATTEMPT_UNSPECIFIED, []string{"20"}, 25 * time.Second}.test(c)
		lateRetry{pb.Attempt_ATTEMPT_FIRST, []string{"20", ""}, time.Second}.test(c)
		lateRetry{pb.Attempt_ATTEMPT_FIRST, []string{"20"}, 70 * time.Second}.test(c)
	})
}

func TestLateRetryOfAnEvictedRequestID(t *testing.T) {
	long.Test(t)
	testOverlap(t, lateRetry{pb.Attempt_ATTEMPT_FIRST, slices.Repeat([]string{"20"}, 140), time.Second}.test)
}

// The HTTP API calls Client.Touch with the request's ID, so a late attempt reads and lists the newest versions.
func TestLateTouchKeepsALaterTTL(t *testing.T) {
	testOverlap(t, func(c *cluster) {
		db, ctx := c.ClientAt(0), c.t.Context()
		for bucket := range strings.FieldsSeq(valueBuckets) {
			for _, later := range []string{"set", "persist", "touch"} {
				k, id := client.NewKey(later, ""), client.WithRequestID(client.RequestID(requestID()))
				_, err := db.Set(ctx, bucket, k, nil)
				_, touchErr := db.Touch(ctx, bucket, k, time.Hour, id)
				must(c.t, errors.Join(err, touchErr))
				time.Sleep(time.Second)
				switch later {
				case "set":
					_, err = db.Set(ctx, bucket, k, nil)
				case "persist":
					_, err = db.Persist(ctx, bucket, k)
				case "touch":
					_, err = db.Touch(ctx, bucket, k, time.Hour)
				}
				must(c.t, err)
				if _, err = db.Touch(ctx, bucket, k, time.Hour, id); later == "touch" && err != nil {
					c.t.Errorf("%s: a retry failed although the TTL is the same: %v", bucket, err)
				}
				got := c.get(0, &pb.GetRequest{Bucket: bucket, Key: key(later, "")})
				if expires := got.GetVersions()[0].GetExpiresAtMs() != 0; expires != (later == "touch") {
					c.t.Errorf("%s: after a %s and a late touch, the value expires: %t", bucket, later, expires)
				}
			}
		}
	})
}

// The application writes again as soon as either attempt has succeeded.
func TestConcurrentAttemptsApplyOnce(t *testing.T) {
	testOverlap(t, func(c *cluster) {
		c.SetDistance([]int{0}, []int{1, 2}, 4*time.Millisecond)
		for _, lag := range []time.Duration{0, time.Millisecond, 3 * time.Millisecond, 7 * time.Millisecond} {
			for _, writesAgain := range []bool{false, true} {
				c.forEachOverlapCase(fmt.Sprint(lag, writesAgain), func(o *overlapCase) {
					results := make(chan error, 2)
					var attempts sync.WaitGroup
					attempts.Go(func() { results <- o.sendAt(0, pb.Attempt_ATTEMPT_FIRST) })
					time.Sleep(lag)
					attempts.Go(func() { results <- o.sendAt(1, pb.Attempt_ATTEMPT_RETRY) })
					if err := <-results; err != nil && <-results != nil {
						c.t.Errorf("%s: both attempts failed: %v", o.key.GetPartitionKey(), err)
					}
					if writesAgain {
						o.write("20")
					}
					want := o.contents()
					attempts.Wait()
					if writesAgain && o.bucket != "counter" {
						want = []string{"20 expires=false"}
					}
					o.wantContents(want)
				})
			}
		}
	})
}
