package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// A Tracer sees the operation, each attempt, and the error returned to the caller.
func TestTrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type traceKey struct{}
		var mu sync.Mutex
		var seen []string
		note := func(ctx context.Context, what string) {
			mu.Lock()
			defer mu.Unlock()
			seen = append(seen, fmt.Sprint(ctx.Value(traceKey{}), " ", what))
		}
		var ended error
		cluster := startCluster(t, 3)
		c := openClient(t, cluster, client.Trace(client.Tracer{
			Begin: func(ctx context.Context, c client.TracedCall) context.Context {
				return context.WithValue(ctx, traceKey{}, fmt.Sprintf("%s %s %d:", c.Op, c.Bucket, c.Items))
			},
			Attempt: func(ctx context.Context,
				a client.TracedAttempt) {
				note(ctx, fmt.Sprintf("%s %v", a.Addr, a.Err))
			},
			End: func(ctx context.Context, err error) { note(ctx, "end"); ended = err },
		}))
		check := func(err error, want ...string) {
			t.Helper()
			if ended != err || !slices.Equal(seen, want) {
				t.Errorf("the call returned %v, the Tracer got %v and saw %q, want %q", err, ended, seen, want)
			}
			seen = nil
		}
		key := client.NewKey("k", "")
		owners := cluster.Owners(t, key.Partition)
		owners[0].Intercept(func(context.Context, string, any) error {
			return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_NOT_READY, "stopping")
		})
		_, err := c.Put(t.Context(), bucket, key, nil)
		check(err, "put default 0: "+owners[0].Addr+" put at "+owners[0].Addr+": stopping (NOT_READY)",
			"put default 0: "+owners[1].Addr+" <nil>", "put default 0: end")

		_, err = c.Delete(t.Context(), "no such bucket", key)
		if e, ok := errors.AsType[*client.Error](ended); !ok || e.RequestID.IsZero() || ended != err {
			t.Errorf("the call returned %v, the Tracer got %v", err, ended)
		}
		seen = nil

		_, err = c.Get(t.Context(), "no such bucket", key)
		if !errors.Is(err, client.ErrUnknownBucket) || len(seen) != 2 {
			t.Errorf("%v, %q", err, seen)
		}
		seen = nil

		outcomes := c.BatchPut(t.Context(), bucket, []client.PutItem{{Key: key, TTL: -1}, {Key: key}})
		check(outcomes[0].Err, "batch put default 2: "+owners[1].Addr+" <nil>", "batch put default 2: end")

		_, err = c.Get(t.Context(), bucket, key, client.R(client.Replicas(0)))
		check(err, "get default 0: end")
		_, err = c.ListBuckets(t.Context(), nil)
		check(err, "list buckets  0: end")
	})
}
