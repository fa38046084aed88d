package integration

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Set and Delete read before they write. Both steps use the R and W of the request or bucket, so at
// R=W=1 they succeed without a quorum.
func TestSetAndDeleteWithoutQuorum(t *testing.T) {
	t.Parallel()
	for name, loseQuorum := range map[string]func(*testcluster.Cluster){
		"crash":     func(c *testcluster.Cluster) { c.Crash(1); c.Crash(2) },
		"partition": func(c *testcluster.Cluster) { c.Isolate(0) },
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Options{Nodes: 3})
				cl, ctx, kv := c.Client(), t.Context(), pb.NewKVClient(c.Conn(0))
				if _, _, err := cl.CreateBucket(ctx, client.Bucket{Name: "one", R: client.One, W: client.One}); err != nil {
					t.Fatal(err)
				}
				for _, bucket := range []string{"one", "default"} {
					if _, err := cl.Set(ctx, bucket, client.NewKey("k", ""), []byte("old"), client.W(client.All)); err != nil {
						t.Fatal(err)
					}
				}
				loseQuorum(c)
				one, key := &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: 1}}, &pb.ItemKey{PartitionKey: []byte("k")}
				for bucket, o := range map[string]*pb.WriteOptions{"one": nil, "default": {R: one, W: one}} {
					set, err := kv.Put(ctx, &pb.PutRequest{Bucket: bucket, Key: key, Context: []byte("*"), Options: o})
					if err != nil || set.GetVersions() != 1 {
						t.Errorf("set in %s: %v, %v; want one version", bucket, set, err)
					}
					deleted, err := kv.Delete(ctx, &pb.DeleteRequest{Bucket: bucket, Key: key, Options: o})
					if err != nil || deleted.GetVersions() != 1 {
						t.Errorf("delete in %s: %v, %v; want one version", bucket, deleted, err)
					}
				}
				if name != "crash" {
					return
				}
				k := client.NewKey("k", "")
				if _, err := cl.Set(ctx, "default", k, nil, client.Consistency(client.One)); err != nil {
					t.Errorf("set at R = W = 1: %v", err)
				}
				if _, err := cl.Set(ctx, "default", k, nil, client.W(client.One)); !errors.Is(err, client.ErrQuorum) {
					t.Errorf("set at W = 1 in a bucket with R = quorum: got %v, want ErrQuorum", err)
				}
			})
		})
	}
}

// Writers that share a hot key see no errors, whichever nodes coordinate, and the context stays small.
func TestHotKeyWithSeveralCoordinators(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 3})
		cl, key := c.Client(), client.NewKey("hot", "")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var writers sync.WaitGroup
		for i := range 6 {
			kv := pb.NewKVClient(c.Conn(i % 3))
			writers.Go(func() {
				for n := range 100 {
					var err error
					if value := fmt.Append(nil, i, n); i < 3 {
						_, err = cl.Set(ctx, "default", key, value)
					} else {
						_, err = kv.Put(ctx, &pb.PutRequest{Key: &pb.ItemKey{PartitionKey: key.Partition}, Value: value, Context: []byte("*")})
					}
					if err != nil && !errors.Is(err, client.ErrOutcomeUnknown) { // a retry after a timeout may be too late
						t.Errorf("writer %d, write %d: %v", i, n, err)
						return
					}
				}
			})
		}
		writers.Wait()
		got, err := cl.Get(ctx, "default", key)
		if err != nil {
			t.Fatal(err)
		}
		if size := len(got.Context.Bytes()); size > 4<<10 {
			t.Errorf("the context has %d bytes after 600 writes, want at most 4 KiB", size)
		}
	})
}
