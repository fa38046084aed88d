package client_test

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// answer is how a node treats an attempt. It fails the attempt with err, or executes it if err is nil.
type answer struct {
	delay time.Duration // from the arrival of the attempt or of the second attempt, whichever is later
	err   error
}

func soon(err error) answer { return answer{10 * time.Millisecond, err} }
func late(err error) answer { return answer{20 * time.Millisecond, err} }

func rejection(reason pb.Reason) error {
	return memcluster.ServerError(codes.FailedPrecondition, reason, "rejected by the test")
}

var (
	errRejected = rejection(pb.Reason_REASON_TOO_MANY_SIBLINGS)
	errUnknown  = memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN, "no quorum")
	errTooOld   = rejection(pb.Reason_REASON_REQUEST_TOO_OLD)
)

// overlapAttempts keeps the first request of type R silent until the second one arrives, and then answers each request
// in turn. The last answer repeats.
func overlapAttempts[R any](cluster *memcluster.Cluster, answers ...answer) {
	var numAttempts atomic.Int32
	overlapping := make(chan struct{})
	cluster.Intercept(func(ctx context.Context, _ string, request any) error {
		if _, ok := request.(R); !ok {
			return nil
		}
		n := int(numAttempts.Add(1))
		if n == 2 {
			close(overlapping)
		}
		a := answers[min(n, len(answers))-1]
		select {
		case <-overlapping:
		case <-ctx.Done():
		}
		time.Sleep(a.delay)
		return cmp.Or(a.err, ctx.Err())
	})
}

// testOverlaps runs test with a function that opens a client, whose history of earlier attempts is thus empty.
func testOverlaps(t *testing.T, test func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		for name, conflict := range map[string]client.Conflict{"linear": client.ConflictLinearizable, "lww": client.ConflictLWW} {
			if _, _, err := openClient(t, cluster).CreateBucket(t.Context(), client.Bucket{Name: name, Conflict: conflict}); err != nil {
				t.Fatal(err)
			}
		}
		test(t, cluster, func() *client.Client {
			cluster.Intercept(nil)
			time.Sleep(time.Second) // the previous case's attempts end
			return openClient(t, cluster)
		})
		time.Sleep(time.Second)
	})
}

// A call must not fail because of one attempt while another attempt can still succeed.
func TestFailedAttemptLeavesTheOtherOpen(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		for name, answers := range map[string][]answer{
			"first rejected":              {soon(errRejected), late(nil), soon(errRejected)},
			"first rejected, retry lost":  {soon(errRejected), late(errUnknown), soon(nil)},
			"retry's ID too old":          {late(nil), soon(errTooOld)},
			"retry's node has a bad time": {late(nil), soon(rejection(pb.Reason_REASON_CLOCK_OFFSET))},
			"retry's node lacks bucket":   {late(nil), soon(rejection(pb.Reason_REASON_UNKNOWN_BUCKET))},
			"retry's node lacks user":     {late(nil), soon(rejection(pb.Reason_REASON_UNAUTHENTICATED))},
			"retry's node lacks replicas": {late(nil), soon(rejection(pb.Reason_REASON_QUORUM_UNAVAILABLE))},
			"proxy rejects retry":         {late(nil), soon(status.Error(codes.ResourceExhausted, "too many requests"))},
		} {
			c := open()
			overlapAttempts[*pb.PutRequest](cluster, answers...)
			if _, err := c.Put(t.Context(), bucket, client.NewKey(name, ""), nil); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}

		c := open()
		overlapAttempts[*pb.GetRequest](cluster, late(nil), soon(rejection(pb.Reason_REASON_UNKNOWN_BUCKET)))
		if _, err := c.Get(t.Context(), bucket, client.NewKey("k", "")); err != nil {
			t.Errorf("get: %v", err)
		}
		// The retry of an administrative call may fail because the first attempt is being executed.
		c = open()
		overlapAttempts[*pb.SetArchivingRequest](cluster, late(nil), soon(errRejected))
		if err := c.SetArchiving(t.Context(), false); err != nil {
			t.Errorf("administrative call: %v", err)
		}
	})
}

// A node's reply says that it has not applied the first attempt, or a part of it. That says nothing about the retry.
func TestRefusedFirstAttemptDoesNotDecideTheCall(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		ctx := t.Context()
		for name, tc := range map[string]struct {
			overlap func(*memcluster.Cluster, ...answer)
			write   func(*client.Client, client.Key) error
		}{
			"conditional put": {overlapAttempts[*pb.ChangeRequest], func(c *client.Client, k client.Key) error {
				return errorOf(c.Put(ctx, "linear", k, nil, client.IfPresent()))
			}},
			"transaction": {overlapAttempts[*pb.TransactRequest], func(c *client.Client, k client.Key) error {
				item := client.ItemRef{Bucket: "linear", Key: k}
				return errorOf(c.Transactions().Write(ctx, []client.Action{item.Put(nil, client.IfPresent())}))
			}},
		} {
			c := open()
			tc.overlap(cluster, soon(nil), late(errUnknown))
			if err := tc.write(c, client.NewKey(name, "")); !errors.Is(err, client.ErrOutcomeUnknown) {
				t.Errorf("%s: got %v, want an unknown outcome", name, err)
			}
		}

		c, k := open(), client.NewKey("k", "")
		overlapAttempts[*pb.PutRequest](cluster, soon(errRejected), late(nil), soon(errRejected)) // applies to each item of a batch
		if err := c.BatchPut(ctx, bucket, []client.PutItem{{Key: k}})[0].Err; err != nil {
			t.Errorf("batch put: %v", err)
		}
		c = open()
		overlapAttempts[*pb.BatchDeleteRequest](cluster, soon(nil), late(nil))
		var numReplies atomic.Int32
		cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if r, ok := reply.(*pb.BatchDeleteResponse); ok && numReplies.Add(1) == 1 {
				r.Results[0].Result = &pb.BatchDeleteResult_Error{Error: status.Convert(errRejected).Proto()}
			}
			return nil
		})
		if err := c.BatchDelete(ctx, bucket, []client.Key{k})[0].Err; err != nil {
			t.Errorf("batch delete: %v", err)
		}
	})
}

// Each of two attempts writes one item of a batch and rejects the other, so neither item has been rejected for sure.
func TestBatchItemThatAnotherAttemptWroteIsNotRejected(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		c := open()
		overlapAttempts[*pb.BatchPutRequest](cluster, soon(nil), late(nil))
		var numReplies atomic.Int32
		cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if r, ok := reply.(*pb.BatchPutResponse); ok {
				r.Results[numReplies.Add(1)%2].Result = &pb.BatchPutResult_Error{Error: status.Convert(errRejected).Proto()}
			}
			return nil
		})
		items := []client.PutItem{{Key: client.NewKey("k", "a")}, {Key: client.NewKey("k", "b")}}
		for i, outcome := range c.BatchPut(t.Context(), bucket, items) {
			if outcome.Err != nil && !errors.Is(outcome.Err, client.ErrOutcomeUnknown) {
				t.Errorf("item %d was written, but the call reports %v", i, outcome.Err)
			}
		}
	})
}

// An increment may leave its writer only if the full counter has rejected both attempts.
func TestFullCounterWaitsForTheOpenAttempt(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		if _, _, err := open().CreateBucket(t.Context(), client.Bucket{Name: "counters", Conflict: client.ConflictCounter}); err != nil {
			t.Fatal(err)
		}
		for name, tc := range map[string]struct {
			first     answer
			wantErr   error
			wantValue int64
		}{
			"rejected":   {late(errRejected), nil, 5},
			"applied":    {late(nil), nil, 5},
			"reply lost": {late(errUnknown), client.ErrOutcomeUnknown, 0},
			"frozen":     {answer{time.Minute, errUnknown}, client.ErrOutcomeUnknown, 0},
		} {
			counter := open().Counter("counters", client.NewKey(name, ""))
			overlapAttempts[*pb.IncrementRequest](cluster, tc.first, soon(errRejected), soon(nil))
			if _, err := counter.Add(t.Context(), 5); !errors.Is(err, tc.wantErr) {
				t.Errorf("%s: got %v, want %v", name, err, tc.wantErr)
			}
			if got, err := counter.Value(t.Context()); got != tc.wantValue || err != nil {
				t.Errorf("%s: the counter is %d, %v, want %d", name, got, err, tc.wantValue)
			}
		}
		time.Sleep(time.Minute)
	})
}

// Only a retry that says so makes its node look for the first attempt.
func TestOverlappingAttemptSaysThatItIsARetry(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		ctx, k := t.Context(), client.NewKey("k", "")
		mustPut(t, open(), k, "v")
		for name, write := range map[string]func(*client.Client) error{
			"conditional put": func(c *client.Client) error {
				return errorOf(c.Put(ctx, "linear", client.NewKey("new", ""), nil, client.IfAbsent()))
			},
			"touch":     func(c *client.Client) error { return errorOf(c.Touch(ctx, bucket, k, time.Hour)) },
			"batch put": func(c *client.Client) error { return c.BatchPut(ctx, "lww", []client.PutItem{{Key: k}})[0].Err },
			"transaction": func(c *client.Client) error {
				return errorOf(c.Transactions().Write(ctx, []client.Action{client.ItemRef{Bucket: "linear", Key: k}.Put(nil)}))
			},
		} {
			c, attempts := open(), make(chan bool, 10)
			cluster.Intercept(func(ctx context.Context, _ string, request any) error {
				switch r := request.(type) {
				case interface{ GetAgain() bool }:
					attempts <- r.GetAgain()
				case *pb.BatchPutRequest:
					attempts <- r.GetItems()[0].GetAttempt() == pb.Attempt_ATTEMPT_RETRY
				default:
					return nil
				}
				if len(attempts) == 1 {
					time.Sleep(time.Minute)
					return errUnknown
				}
				return nil
			})
			if err := write(c); err != nil || len(attempts) != 2 {
				t.Errorf("%s: got %v after %d attempts, want success after 2", name, err, len(attempts))
			} else if first, second := <-attempts, <-attempts; first || !second {
				t.Errorf("%s: the attempts say %t and %t, want only the second to be a retry", name, first, second)
			}
		}
		time.Sleep(time.Minute)
	})
}

// A touch that gets a new request ID can undo a later TTL, so that needs proof that the old ID has had no effect.
func TestTouchKeepsItsRequestID(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		k := client.NewKey("k", "")
		mustPut(t, open(), k, "v")
		for _, errs := range [][]error{{errRejected}, {errUnknown, errTooOld}} {
			c := open()
			var numAttempts atomic.Int32
			cluster.Intercept(func(_ context.Context, _ string, request any) error {
				if _, ok := request.(*pb.TouchRequest); ok {
					if n := int(numAttempts.Add(1)); n <= len(errs) {
						return errs[n-1]
					}
				}
				return nil
			})
			if _, err := c.Touch(t.Context(), bucket, k, time.Hour); err == nil {
				t.Errorf("the touch was sent again after %v", errs)
			}
		}
	})
}

// A node cannot recognize the second attempt of an increment that has no request ID, so there must be none.
func TestIncrementWithoutRequestIDHasOneAttempt(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		c := open()
		if _, _, err := c.CreateBucket(t.Context(), client.Bucket{Name: "counters", Conflict: client.ConflictCounter}); err != nil {
			t.Fatal(err)
		}
		var numAttempts atomic.Int32
		cluster.Intercept(func(_ context.Context, _ string, request any) error {
			r, ok := request.(*pb.IncrementRequest)
			if ok && len(r.GetRequestId()) > 0 {
				return errRejected // the counter is full, so the client increments it through a node
			}
			if ok {
				numAttempts.Add(1)
				time.Sleep(800 * time.Millisecond)
			}
			return nil
		})
		_, err := c.Counter("counters", client.NewKey("k", "")).Add(t.Context(), 1, client.WithExplain(), client.Timeout(time.Second))
		if n := numAttempts.Load(); err != nil || n != 1 {
			t.Errorf("got %v after %d attempts, want success after 1", err, n)
		}
	})
}
