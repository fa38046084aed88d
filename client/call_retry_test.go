package client_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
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

func TestServerErrorMappingAndRetries(t *testing.T) {
	tests := []struct {
		reason  pb.Reason
		code    codes.Code
		matches []error
		// tries is the expected number of attempts for a put in a three-node cluster.
		tries int
	}{
		{pb.Reason_REASON_INVALID_ARGUMENT, codes.InvalidArgument, []error{client.ErrInvalidArgument}, 1},
		{pb.Reason_REASON_VALUE_TOO_LARGE, codes.InvalidArgument,
			[]error{client.ErrValueTooLarge, client.ErrInvalidArgument}, 1},
		{pb.Reason_REASON_INVALID_CONSISTENCY, codes.InvalidArgument, []error{client.ErrInvalidConsistency}, 1},
		{pb.Reason_REASON_INVALID_CONTEXT, codes.InvalidArgument, []error{client.ErrInvalidContext}, 1},
		{pb.Reason_REASON_UNKNOWN_BUCKET, codes.NotFound, []error{client.ErrUnknownBucket}, 1},
		{pb.Reason_REASON_REQUEST_TOO_OLD, codes.FailedPrecondition, []error{client.ErrTooOld}, 1},
		{pb.Reason_REASON_TOO_MANY_SIBLINGS, codes.FailedPrecondition, []error{client.ErrTooManySiblings}, 1},
		{pb.Reason_REASON_CLOCK_OFFSET, codes.FailedPrecondition, []error{client.ErrClockOffset}, 1},
		{pb.Reason_REASON_WRONG_CLUSTER, codes.PermissionDenied, []error{client.ErrPermission}, 1},
		{pb.Reason_REASON_QUORUM_UNAVAILABLE, codes.Unavailable, []error{client.ErrQuorum, client.ErrUnavailable}, 2},
		{pb.Reason_REASON_DISK_FULL, codes.Unavailable, []error{client.ErrUnavailable}, 2},
		{pb.Reason_REASON_NOT_READY, codes.Unavailable, []error{client.ErrUnavailable}, 4},
		{pb.Reason_REASON_OVERLOADED, codes.ResourceExhausted, []error{client.ErrOverloaded}, 4},
		{pb.Reason_REASON_OUTCOME_UNKNOWN, codes.Unavailable, []error{client.ErrQuorum, client.ErrOutcomeUnknown}, 4},
		{pb.Reason_REASON_INTERNAL, codes.Internal, []error{client.ErrOutcomeUnknown}, 1},
	}
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		for _, test := range tests {
			c := openClient(t, cluster, client.MaxTries(4))
			var tries atomic.Int32
			cluster.Intercept(func(_ context.Context, method string, _ any) error {
				if method != "Put" {
					return nil
				}
				tries.Add(1)
				return memcluster.ServerError(test.code, test.reason, "no luck", 2, 1, 0)
			})
			_, err := c.Put(t.Context(), bucket, client.NewKey("k", ""), nil)
			for _, match := range test.matches {
				if !errors.Is(err, match) {
					t.Errorf("%v: %v is not %v", test.reason, err, match)
				}
			}
			var e *client.Error
			if !errors.As(err, &e) || e.Code != test.code || e.Required != 2 || e.Received != 1 ||
				e.Live != 0 || e.Op != "put" {
				t.Fatalf("%v: %#v", test.reason, err)
			}
			if int(tries.Load()) != test.tries || e.Tries != test.tries {
				t.Errorf("%v: %d attempts, Error.Tries = %d, want %d", test.reason, tries.Load(), e.Tries, test.tries)
			}
		}
	})
}

// The request ID deduplicates a retry after a lost reply.
func TestRetryAfterALostReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		key := client.NewKey("k", "")
		first := cluster.Owners(t, key.Partition)[0]
		var mu sync.Mutex
		ids := make(map[string]int)
		cluster.Intercept(func(_ context.Context, _ string, request any) error {
			if put, ok := request.(*pb.PutRequest); ok {
				mu.Lock()
				defer mu.Unlock()
				ids[string(put.GetRequestId())]++
			}
			return nil
		})
		first.InterceptReplies(func(context.Context, string, any) error {
			time.Sleep(time.Millisecond) // replicate first, or the retry creates a new version
			return status.Error(codes.Unavailable, "lost")
		})
		w := mustPut(t, c, key, "once")
		if !w.Repeated || w.Versions != 1 {
			t.Fatalf("%+v", w)
		}
		if len(ids) != 1 || ids[string(w.RequestID[:])] != 2 {
			t.Fatalf("request ids %x", ids)
		}
		if r := mustGet(t, c, key); len(r.Versions) != 1 {
			t.Fatalf("%+v", r)
		}
		// Retried batches are deduplicated too.
		for _, o := range c.BatchPut(t.Context(), bucket, []client.PutItem{{
			Key: key, Value: []byte("twice"), Context: w.Context,
		}}) {
			if o.Err != nil || o.Written.Versions != 1 {
				t.Fatalf("%+v", o)
			}
		}
	})
}

// One node's refusals must not drain the retry budget, or every call that reaches it first would fail.
func TestRefusingNodeFailsNoCall(t *testing.T) {
	refusal := func(reason pb.Reason) error { return memcluster.ServerError(codes.Unavailable, reason, "no luck") }
	for name, refusal := range map[string]error{
		"isolated":  refusal(pb.Reason_REASON_QUORUM_UNAVAILABLE),
		"full":      refusal(pb.Reason_REASON_DISK_FULL),
		"not ready": refusal(pb.Reason_REASON_NOT_READY),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := startCluster(t, 3)
				c, refusing := openClient(t, cluster), cluster.Owners(t, []byte("k"))[0]
				refusing.Intercept(func(_ context.Context, method string, _ any) error {
					if method != "Put" {
						return nil
					}
					return refusal
				})
				const numCalls = 150 // more than the retry budget allows
				for i := range numCalls {
					if _, err := c.Set(t.Context(), bucket, client.NewKey("k", strconv.Itoa(i)), nil); err != nil {
						t.Fatalf("call %d: %v", i, err)
					}
					if name == "not ready" {
						time.Sleep(1500 * time.Millisecond) // until a probe has cleared the node's failure
					}
				}
				if n := refusing.Calls("Put"); n != numCalls {
					t.Errorf("the node refused %d calls, want %d", n, numCalls)
				}
			})
		})
	}
}

// When all nodes refuse, the budget pays for every further round.
func TestRefusingClusterDrainsRetryBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		cluster.Intercept(func(_ context.Context, method string, _ any) error {
			if method != "Put" {
				return nil
			}
			return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_NOT_READY, "starting")
		})
		for i := range 101 {
			want := 6
			if i == 100 {
				want = 3
			}
			_, err := c.Put(t.Context(), bucket, client.NewKey("k", ""), nil)
			if e, ok := errors.AsType[*client.Error](err); !ok || e.Tries != want {
				t.Fatalf("call %d: got %#v, want an error after %d attempts", i, err, want)
			}
		}
	})
}

// A call that backs off must not return to a node that lacks replicas, because a second refusal ends the call.
func TestBackoffAvoidsIsolatedNode(t *testing.T) {
	key := client.NewKey("k", "")
	for method, put := range map[string]func(context.Context, *client.Client) error{
		"Put": func(ctx context.Context, c *client.Client) error {
			_, err := c.Put(ctx, bucket, key, nil)
			return err
		},
		"BatchPut": func(ctx context.Context, c *client.Client) error {
			return c.BatchPut(ctx, bucket, []client.PutItem{{Key: key}})[0].Err
		},
	} {
		t.Run(method, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := startCluster(t, 3)
				c, owners := openClient(t, cluster), cluster.Owners(t, key.Partition)
				isolated, busy := owners[0], owners[1]
				isolated.Intercept(func(_ context.Context, called string, _ any) error {
					if called != method {
						return nil
					}
					return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_QUORUM_UNAVAILABLE, "too few", 2, 0, 1)
				})
				var hasRefused atomic.Bool
				busy.Intercept(func(_ context.Context, called string, _ any) error {
					if called != method || hasRefused.Swap(true) {
						return nil
					}
					return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_OVERLOADED, "overloaded")
				})
				if err := put(t.Context(), c); err != nil {
					t.Fatal(err)
				}
				if i, b := isolated.Calls(method), busy.Calls(method); i != 1 || b != 2 {
					t.Errorf("the isolated node got %d attempts and the busy one %d, want 1 and 2", i, b)
				}
			})
		})
	}
}

// The same holds if the Client is avoiding the other nodes, because they have just failed or are slow.
func TestBackoffPrefersAvoidedNodesToIsolatedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c, key := openClient(t, cluster), client.NewKey("k", "")
		const isolated, notReady = pb.Reason_REASON_QUORUM_UNAVAILABLE, pb.Reason_REASON_NOT_READY
		// The first round marks all nodes as failed.
		answers := [][]pb.Reason{{notReady, isolated, isolated}, {notReady, pb.Reason_REASON_OVERLOADED}, {notReady}}
		owners := cluster.Owners(t, key.Partition)
		for i, reasons := range answers {
			var numCalls atomic.Int32
			owners[i].Intercept(func(_ context.Context, method string, _ any) error {
				if method == "Ring" && numCalls.Load() > 0 { // an answer would clear the mark
					return memcluster.ServerError(codes.Unavailable, notReady, "no luck")
				}
				if method != "Put" {
					return nil
				}
				if n := int(numCalls.Add(1)); n <= len(reasons) {
					time.Sleep(time.Millisecond) // let earlier Ring calls end
					return memcluster.ServerError(codes.Unavailable, reasons[n-1], "no luck")
				}
				return nil
			})
		}
		if _, err := c.Put(t.Context(), bucket, key, nil); err != nil {
			t.Fatal(err)
		}
		if n := owners[0].Calls("Put"); n != 2 {
			t.Errorf("the isolated node got %d attempts, want 2", n)
		}
	})
}

// If an attempt may have been applied, the outcome stays unknown even if a later one is rejected.
func TestRejectionAfterUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		key := client.NewKey("k", "")
		cluster.Intercept(func(_ context.Context, method string, _ any) error {
			if method != "Put" {
				return nil
			}
			return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_QUORUM_UNAVAILABLE, "too few", 2, 0, 1)
		})
		cluster.Owners(t, key.Partition)[0].Intercept(func(_ context.Context, method string, _ any) error {
			if method == "Ring" {
				return nil
			}
			return status.Error(codes.Unavailable, "connection lost")
		})
		_, err := c.Put(t.Context(), bucket, key, nil)
		if !errors.Is(err, client.ErrOutcomeUnknown) || errors.Is(err, client.ErrUnavailable) {
			t.Fatal(err)
		}
		// Use a new client, which has not seen that node fail.
		for _, o := range openClient(t, cluster).BatchPut(t.Context(), bucket, []client.PutItem{{Key: key}}) {
			if !errors.Is(o.Err, client.ErrOutcomeUnknown) || errors.Is(o.Err, client.ErrUnavailable) {
				t.Fatal(o.Err)
			}
		}
		// A read never has an unknown outcome.
		cluster.Intercept(func(_ context.Context, method string, _ any) error {
			return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_QUORUM_NOT_REACHED, "too few", 2, 1, 3)
		})
		if _, err := c.Get(t.Context(), bucket, key); !errors.Is(err, client.ErrQuorum) ||
			errors.Is(err, client.ErrOutcomeUnknown) {
			t.Fatal(err)
		}
	})
}

// In a linearizable bucket, a failed condition applies to all attempts with that request ID, so the
// outcome is known.
func TestFailedConditionAfterUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		key := client.NewKey("k", "")
		var tries atomic.Int32
		cluster.Intercept(func(_ context.Context, method string, _ any) error {
			if method != "Put" {
				return nil
			}
			if tries.Add(1)%2 == 1 {
				return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN, "who knows", 2, 1, 3)
			}
			return memcluster.ServerError(codes.FailedPrecondition, pb.Reason_REASON_PRECONDITION_FAILED,
				"others have written")
		})
		c := openClient(t, cluster)
		_, err := c.Put(t.Context(), bucket, key, nil)
		if !errors.Is(err, client.ErrPrecondition) || errors.Is(err, client.ErrOutcomeUnknown) || tries.Load() != 2 {
			t.Errorf("after %d tries: %v", tries.Load(), err)
		}
	})
}

// Each item of a batch has its own outcome, although the items share requests and attempts.
func TestBatchOutcomesAreSeparate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster, client.MaxTries(2))
		var tries atomic.Int32
		cluster.Intercept(func(_ context.Context, _ string, request any) error {
			put, ok := request.(*pb.PutRequest)
			if !ok {
				return nil
			}
			switch string(put.GetKey().GetPartitionKey()) {
			case "wrong":
				return memcluster.ServerError(codes.InvalidArgument, pb.Reason_REASON_VALUE_TOO_LARGE, "too large")
			case "unknown":
				return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN, "who knows", 2, 1, 3)
			case "busy":
				return memcluster.ServerError(codes.ResourceExhausted, pb.Reason_REASON_OVERLOADED, "busy")
			case "second":
				if tries.Add(1) == 1 {
					return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_NOT_READY, "wait")
				}
			}
			return nil
		})
		var items []client.PutItem
		for _, name := range []string{"fine", "wrong", "unknown", "busy", "second"} {
			items = append(items, client.PutItem{Key: client.NewKey(name, "")})
		}
		outcomes := c.BatchPut(t.Context(), bucket, items)
		for i, want := range []error{nil, client.ErrValueTooLarge, client.ErrOutcomeUnknown, client.ErrOverloaded,
			nil} {
			if !errors.Is(outcomes[i].Err, want) {
				t.Errorf("%s: %v, want %v", items[i].Key, outcomes[i].Err, want)
			}
		}
		if errors.Is(outcomes[3].Err, client.ErrOutcomeUnknown) {
			t.Errorf("a rejected write has an unknown outcome: %v", outcomes[3].Err)
		}
	})
}

// Items that do not fit in a response are requested again, without counting against MaxTries or the
// retry budget.
func TestBatchGetRefetchesOverflow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster, client.MaxTries(2))
		cluster.Nodes[0].InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if r, ok := reply.(*pb.BatchGetResponse); ok {
				full := status.Convert(
					memcluster.ServerError(codes.ResourceExhausted, pb.Reason_REASON_OVERLOADED,
						"the response is full"),
				).Proto()
				for _, result := range r.GetResults()[1:] {
					result.Result = &pb.BatchGetResult_Error{Error: full}
				}
			}
			return nil
		})
		var keys []client.Key
		for i := range 110 {
			keys = append(keys, client.NewKey("k", strconv.Itoa(i)))
			mustPut(t, c, keys[i], "v")
		}
		for i, o := range c.BatchGet(t.Context(), bucket, keys, client.Timeout(time.Minute)) {
			if o.Err != nil || len(o.Result.Versions) != 1 {
				t.Fatalf("%s: %v", keys[i], o.Err)
			}
		}
		if calls := cluster.Nodes[0].Calls("BatchGet"); calls != len(keys) {
			t.Errorf("%d requests", calls)
		}
		// Requests that make no progress do count against MaxTries.
		before := cluster.Nodes[0].Calls("BatchGet")
		cluster.Intercept(func(_ context.Context, method string, _ any) error {
			return memcluster.ServerError(codes.ResourceExhausted, pb.Reason_REASON_OVERLOADED, "busy")
		})
		for _, o := range c.BatchGet(t.Context(), bucket, keys) {
			if !errors.Is(o.Err, client.ErrOverloaded) {
				t.Fatal(o.Err)
			}
		}
		if calls := cluster.Nodes[0].Calls("BatchGet") - before; calls != 2 {
			t.Errorf("%d requests", calls)
		}
	})
}

// With the default timeout, a hung node delays a call only briefly.
func TestFastFailoverFromHungNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		key := client.NewKey("k", "")
		for _, n := range cluster.Owners(t, key.Partition)[:2] {
			n.Intercept(hangExceptRing)
		}
		for name, do := range map[string]func(*client.Client) error{
			"put":    func(c *client.Client) error { _, err := c.Put(t.Context(), bucket, key, nil); return err },
			"delete": func(c *client.Client) error { _, err := c.Delete(t.Context(), bucket, key); return err },
			"get":    func(c *client.Client) error { _, err := c.Get(t.Context(), bucket, key); return err },
		} {
			c := openClient(t, cluster) // a new client, which has not seen the nodes hang
			begun := time.Now()
			if err := do(c); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if took := time.Since(begun); took > 1501*time.Millisecond { // half the remaining time would be 7.5 s
				t.Errorf("%s took %v", name, took)
			}
		}
	})
}

func TestHangingNodeLeavesTimeForAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		key := client.NewKey("k", "")
		cluster.Owners(t, key.Partition)[0].Intercept(hangExceptRing)
		mustPut(t, c, key, "v", client.Timeout(5*time.Second))
		if r := mustGet(t, c, key); !r.Found() {
			t.Fatal("not found")
		}
	})
}

func TestDeadlineAndCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		cluster.Intercept(hangExceptRing)
		defer cluster.Intercept(nil)
		key := client.NewKey("k", "")
		_, err := c.Put(t.Context(), bucket, key, nil, client.Timeout(2*time.Second)) // long enough to be sent
		if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Error(err)
		}
		_, err = c.Get(t.Context(), bucket, key, client.Timeout(50*time.Millisecond))
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, client.ErrOutcomeUnknown) {
			t.Error(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err = c.Put(ctx, bucket, key, nil); !errors.Is(err, context.Canceled) ||
			errors.Is(err, client.ErrOutcomeUnknown) {
			t.Error(err)
		}
	})
}

func hangExceptRing(ctx context.Context, method string, _ any) error {
	if method == "Ring" {
		return nil
	}
	<-ctx.Done()
	return ctx.Err()
}

// The client retries an unknown-bucket error for a bucket that it has just created, because other
// nodes may not have learned of the bucket yet.
func TestRetryOnRecentlyCreatedBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		if _, _, err := c.CreateBucket(t.Context(), client.Bucket{Name: "new"}); err != nil {
			t.Fatal(err)
		}
		var tries atomic.Int32
		cluster.Intercept(func(_ context.Context, method string, _ any) error {
			if method == "Put" && tries.Add(1) <= 2 {
				return memcluster.ServerError(codes.NotFound, pb.Reason_REASON_UNKNOWN_BUCKET, "no such bucket")
			}
			return nil
		})
		if _, err := c.Put(t.Context(), "new", client.NewKey("k", ""), nil); err != nil {
			t.Fatal(err)
		}
	})
}

func TestRequestIDsFollowTheServersClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		cluster.SetClockOffset(5 * time.Hour)
		c := openClient(t, cluster)
		id, err := c.NewRequestID()
		if err != nil {
			t.Fatal(err)
		}
		off := time.Since(time.UnixMilli(id.Millis())) + 5*time.Hour
		if off.Abs() > time.Second {
			t.Fatalf("off by %v", off)
		}
		key := client.NewKey("k", "")
		w := mustPut(t, c, key, "v", client.WithRequestID(id))
		if again := mustPut(t, c, key, "v", client.WithRequestID(id)); w.RequestID != id || !again.Repeated {
			t.Fatalf("%+v, %+v", w, again)
		}
	})
}
