package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestListOnlyBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		// With one replica, the item count is right only if every node reports its share.
		_, _, err := c.CreateBucket(t.Context(), client.Bucket{Name: "logs", N: 1})
		noError(t, err)
		time.Sleep(time.Second) // let the bucket reach all nodes
		_, err = c.Set(t.Context(), "logs", client.NewKey("k", ""), []byte("v"))
		noError(t, err)

		var sent atomic.Int64
		cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if r, ok := reply.(*pb.ListBucketsResponse); ok {
				sent.Store(int64(len(r.GetBuckets())))
			}
			return nil
		})
		check := func(name string, wantListed int, wantSent int64) {
			t.Helper()
			got, err := c.ListBuckets(t.Context(), client.OnlyBucket(name), client.WithUsage())
			noError(t, err)
			if len(got) != wantListed || sent.Load() != wantSent {
				t.Fatalf("%q: listed %d of %d buckets sent, want %d of %d", name, len(got), sent.Load(), wantListed, wantSent)
			}
			if len(got) == 1 && (got[0].Name != name || got[0].Items != 1) {
				t.Errorf("got %+v, want bucket %s with 1 item", got[0], name)
			}
		}
		check("logs", 1, 1)
		check("missing", 0, 0)
		check("logs\xff", 0, 0)
		check("", 2, 2)
	})
}
