package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

func errorOf[T any](_ T, err error) error { return err }

// writeValueEveryWay returns the error of each call that writes a value.
func writeValueEveryWay(ctx context.Context, c *client.Client, bucket string, value []byte) map[string]error {
	key := client.NewKey("k", "")
	item := client.ItemRef{Bucket: bucket, Key: key}
	return map[string]error{
		"put":         errorOf(c.Put(ctx, bucket, key, value)),
		"set":         errorOf(c.Set(ctx, bucket, key, value)),
		"conditional": errorOf(c.Put(ctx, bucket, key, value, client.IfAbsent())),
		"batch":       c.BatchPut(ctx, bucket, []client.PutItem{{Key: key, Value: value}})[0].Err,
		"transaction": errorOf(c.Transactions().Write(ctx, []client.Action{item.Put(value)})),
	}
}

// writeEveryWay is like writeValueEveryWay, and adds the writes that have no value.
func writeEveryWay(ctx context.Context, c *client.Client, bucket string) map[string]error {
	key := client.NewKey("k", "")
	errs := writeValueEveryWay(ctx, c, bucket, []byte("v"))
	errs["delete"] = errorOf(c.Delete(ctx, bucket, key))
	errs["increment"] = errorOf(c.Counter(bucket, key).Add(ctx, 1))
	errs["touch"] = errorOf(c.Touch(ctx, bucket, key, time.Hour))
	_, _, errs["create bucket"] = c.CreateBucket(ctx, client.Bucket{Name: bucket})
	return errs
}

func wantRejections(t *testing.T, errs map[string]error, want error) {
	t.Helper()
	for call, err := range errs {
		if !errors.Is(err, want) || errors.Is(err, client.ErrOutcomeUnknown) {
			t.Errorf("%s: got %v, want a rejection that matches %q", call, err, want)
		}
	}
}

func TestUnsentWritesAreRejected(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := testcluster.New(t, testcluster.Options{Nodes: 1}).Client()
		wantRejections(t, writeEveryWay(ctx, c, "\xff"), client.ErrInvalidArgument)
		wantRejections(t, writeValueEveryWay(ctx, c, bucket, make([]byte, 128<<20)), client.ErrValueTooLarge)

		expired, cancel := context.WithTimeout(ctx, 0)
		defer cancel()
		wantRejections(t, writeEveryWay(expired, c, bucket), context.DeadlineExceeded)

		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		wantRejections(t, writeEveryWay(ctx, c, bucket), client.ErrClosed)
	})
}

func TestRequestAboveNodeLimitIsRejected(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := testcluster.New(t, testcluster.Options{Nodes: 1}).Client()
		large := make([]byte, 64<<20)
		errs := writeValueEveryWay(ctx, c, bucket, large)
		outcomes := c.BatchPut(ctx, bucket, []client.PutItem{
			{Key: client.NewKey("a", "")}, {Key: client.NewKey("b", ""), Value: large}, {Key: client.NewKey("b", "")},
		})
		errs["middle of a batch"] = outcomes[1].Err
		wantRejections(t, errs, client.ErrValueTooLarge)
		if err := errors.Join(outcomes[0].Err, outcomes[2].Err); err != nil {
			t.Errorf("the neighbors of the large item failed: %v", err)
		}
		_, _, err := c.CreateBucket(ctx, client.Bucket{Name: string(large)})
		wantRejections(t, map[string]error{"create bucket": err}, client.ErrInvalidArgument)
	})
}

// gRPC uses the same codes and words for a reply as for a request, but the write has then taken effect.
func TestRefusedReplyLeavesOutcomeUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		for _, failure := range []error{
			status.Error(codes.Internal, "grpc: error while marshaling: string field contains invalid UTF-8"),
			status.Error(codes.ResourceExhausted, "grpc: received message larger than max (5000000 vs. 4194304)"),
			status.Error(codes.ResourceExhausted, "trying to send message larger than max (5000000 vs. 4194304)"),
		} {
			cluster.InterceptReplies(func(context.Context, string, any) error { return failure })
			_, err := c.Set(t.Context(), bucket, client.NewKey("k", ""), make([]byte, 1<<20))
			if !errors.Is(err, client.ErrOutcomeUnknown) {
				t.Errorf("got %v, want an unknown outcome", err)
			}
		}
	})
}

// A caller that retries after ErrUnavailable must retry a read that lost its connections, but not a write that did.
func TestLostConnectionIsUnavailableUnlessWriteWasSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, key := t.Context(), client.NewKey("k", "")
		cluster := startCluster(t, 3)
		c := openClient(t, cluster, client.MaxTries(2))
		cluster.Intercept(func(context.Context, string, any) error {
			return status.Error(codes.Unavailable, "connection reset by peer")
		})
		wantRejections(t, map[string]error{
			"get":     errorOf(c.Get(ctx, bucket, key)),
			"batch":   c.BatchGet(ctx, bucket, []client.Key{key})[0].Err,
			"buckets": errorOf(c.ListBuckets(ctx)),
		}, client.ErrUnavailable)
		for call, err := range writeValueEveryWay(ctx, c, bucket, []byte("v")) {
			if errors.Is(err, client.ErrUnavailable) || !errors.Is(err, client.ErrOutcomeUnknown) {
				t.Errorf("%s: got %v, want only an unknown outcome", call, err)
			}
		}
	})
}

// touchlessConn fails a Touch as gRPC does if it has no connection.
type touchlessConn struct{ grpc.ClientConnInterface }

func (c touchlessConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if method == pb.KV_Touch_FullMethodName {
		return status.Error(codes.Unavailable, "connection refused")
	}
	return c.ClientConnInterface.Invoke(ctx, method, req, reply, opts...)
}

func TestUnsentTouchIsRejected(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := client.Through(touchlessConn{testcluster.New(t, testcluster.Options{Nodes: 1}).Conn(0)})
		key := client.NewKey("k", "")
		mustPut(t, c, key, "v")
		wantRejections(t, map[string]error{
			"touch":   errorOf(c.Touch(t.Context(), bucket, key, time.Hour)),
			"persist": errorOf(c.Persist(t.Context(), bucket, key)),
		}, client.ErrConnect)
	})
}
