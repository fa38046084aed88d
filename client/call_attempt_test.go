package client_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// TestAttemptOnTheWire fails each call with a rejection, an unknown outcome and another rejection. Only the unknown
// outcome makes the later requests retries.
func TestAttemptOnTheWire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c, ctx, key := openClient(t, cluster), t.Context(), client.NewKey("k", "")
		id, err := c.NewRequestID()
		if err != nil {
			t.Fatal(err)
		}
		sent := make(chan pb.Attempt, 10)
		cluster.Intercept(func(_ context.Context, _ string, message any) error {
			switch m := message.(type) {
			case *pb.PutRequest:
				if m.Bucket == "" {
					return nil // an item of a batch
				}
				sent <- m.GetAttempt()
			case *pb.DeleteRequest:
				sent <- m.GetAttempt()
			case *pb.BatchPutRequest:
				sent <- m.Items[0].Attempt
			case *pb.BatchDeleteRequest:
				sent <- m.Items[0].Attempt
			default:
				return nil
			}
			rejected := memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_NOT_READY, "no")
			unknown := memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN, "maybe")
			return []error{rejected, unknown, rejected, nil}[len(sent)-1]
		})
		const first, retry = pb.Attempt_ATTEMPT_FIRST, pb.Attempt_ATTEMPT_RETRY
		want := func(name string, initial pb.Attempt, err error) {
			var got []pb.Attempt
			for len(sent) > 0 {
				got = append(got, <-sent)
			}
			if want := []pb.Attempt{initial, initial, retry, retry}; err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: sent %v, want %v; error %v", name, got, want, err)
			}
		}
		errOf := func(_ *client.Written, err error) error { return err }
		asRetry := client.WithAttempt(client.RetryAttempt)
		want("put", first, errOf(c.Put(ctx, bucket, key, nil)))
		want("delete", first, errOf(c.Delete(ctx, bucket, key)))
		want("batch put", first, c.BatchPut(ctx, bucket, []client.PutItem{{Key: key}}, asRetry)[0].Err)
		want("batch delete", first, c.BatchDelete(ctx, bucket, []client.Key{key})[0].Err)
		want("own ID", pb.Attempt_ATTEMPT_UNSPECIFIED, errOf(c.Put(ctx, bucket, key, nil, client.WithRequestID(id))))
		want("own retry", retry, errOf(c.Put(ctx, bucket, key, nil, client.WithRequestID(id), asRetry)))
		want("own retry in a batch", retry, c.BatchPut(ctx, bucket, []client.PutItem{{Key: key, RequestID: id}}, asRetry)[0].Err)
		for _, invalid := range []client.CallOption{asRetry, client.WithAttempt(3)} {
			if _, err := c.Put(ctx, bucket, key, nil, invalid); !errors.Is(err, client.ErrInvalidArgument) {
				t.Errorf("got %v, want ErrInvalidArgument", err)
			}
		}
	})
}
