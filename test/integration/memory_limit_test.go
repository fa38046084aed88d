package integration

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// tinyMemoryLimit gives nodes the smallest budget: 16 MiB for large requests, 8 MiB for receiving
// them, and 64 waiting requests.
const tinyMemoryLimit = 1 << 20

// Under a memory limit, every kind of request for a large item needs a memory quota.
func TestMemoryLimitCoversAllLargeRequests(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 1, MemoryLimit: tinyMemoryLimit,
			Configure: func(_ int, cfg *config.Config) { cfg.RequestTimeout = 4 * time.Second },
		})
		bucket := &pb.Bucket{Name: "linear", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR}
		if _, err := c.Admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{Bucket: bucket}); err != nil {
			t.Fatal(err)
		}
		kv, large, value := c.KV(0), key("large", ""), bytes.Repeat([]byte("v"), 2<<20)
		c.put(0, &pb.PutRequest{Key: large, Value: value})
		c.put(0, &pb.PutRequest{Bucket: "linear", Key: large, Value: value})
		toDelete := key("doomed", "")
		c.put(0, &pb.PutRequest{Key: toDelete, Value: value})
		calls := map[string]func(ctx context.Context) error{
			"small sibling": func(ctx context.Context) error {
				_, err := kv.Put(ctx, &pb.PutRequest{Key: large, Value: []byte("v")})
				return err
			},
			"linearizable get": func(ctx context.Context) error {
				_, err := kv.Get(ctx, &pb.GetRequest{Bucket: "linear", Key: large})
				return err
			},
			"linearizable delete": func(ctx context.Context) error {
				_, err := kv.Delete(ctx, &pb.DeleteRequest{Bucket: "linear", Key: large})
				return err
			},
			"batch get": func(ctx context.Context) error {
				got, err := kv.BatchGet(ctx, &pb.BatchGetRequest{Keys: []*pb.ItemKey{large}})
				if err != nil {
					return err
				}
				return status.ErrorProto(got.GetResults()[0].GetError())
			},
			"batch delete": func(ctx context.Context) error {
				got, err := kv.BatchDelete(ctx, &pb.BatchDeleteRequest{Items: []*pb.BatchDeleteItem{{Key: toDelete}}})
				if err != nil {
					return err
				}
				return status.ErrorProto(got.GetResults()[0].GetError())
			},
			"session put": func(ctx context.Context) error {
				stream, err := kv.Session(ctx)
				if err != nil {
					return err
				}
				put := &pb.SessionRequest_Put{Put: &pb.PutRequest{Key: key("session", ""), Value: value}}
				_ = stream.Send(&pb.SessionRequests{Requests: []*pb.SessionRequest{{Body: put}}}) // Recv reports errors
				frame, err := stream.Recv()
				if err != nil {
					return err
				}
				return status.ErrorProto(frame.GetReplies()[0].GetError())
			},
		}
		release := hooks(c.Node(0)).ExhaustMemoryQuota(t)
		var wg sync.WaitGroup
		for name, call := range calls {
			wg.Go(func() { wantReason(t, name, call(t.Context()), pb.Reason_REASON_OVERLOADED) })
		}
		wg.Wait()
		c.put(0, &pb.PutRequest{Key: key("small", ""), Value: []byte("v")})
		release()
		for name, call := range calls {
			ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
			if err := call(ctx); err != nil {
				t.Errorf("%s with free memory: %v", name, err)
			}
			cancel()
		}
		hooks(c.Node(0)).ExhaustMemoryQuota(t)() // fails if a request leaked its quota
	})
}

// Requests that do not declare their size are queued before they are received, and the queue is
// bounded. All queued requests eventually succeed, even though the nodes forward writes to each
// other.
func TestMemoryLimitBoundsWaitingRequests(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 2, MemoryLimit: tinyMemoryLimit, Configure: withLongSlowReplicaWait,
		})
		bucket := &pb.Bucket{Name: "single", N: 1}
		if _, err := c.Admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{Bucket: bucket}); err != nil {
			t.Fatal(err)
		}
		const receiving, waiting, excess = 3, 64, 5
		value := make([]byte, 1<<20+1)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		results := make(chan error, 2*(receiving+waiting+excess))
		put := func(node, i int) {
			_, err := c.KV(node).Put(ctx, &pb.PutRequest{Bucket: "single", Key: key(fmt.Sprint(node, i), ""), Value: value})
			results <- err
		}
		releases := []func(){hooks(c.Node(0)).ExhaustMemoryQuota(t), hooks(c.Node(1)).ExhaustMemoryQuota(t)}
		for i := range cap(results) {
			go put(i%2, i)
		}
		isRejection := func(err error) bool {
			return err != nil && strings.Contains(err.Error(), "limit of 64 requests")
		}
		for range 2 * excess {
			if err := <-results; !isRejection(err) {
				t.Errorf("got %v, want an immediate rejection", err)
			}
		}
		for _, release := range releases {
			release()
		}
		succeeded := 0
		for range 2 * (receiving + waiting) {
			if err := <-results; err == nil {
				succeeded++
			} else if !isRejection(err) {
				t.Error(err)
			}
		}
		if succeeded < 2*waiting {
			t.Errorf("%d writes succeeded, want at least %d", succeeded, 2*waiting)
		}
	})
}
