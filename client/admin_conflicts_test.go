package client_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
)

func TestHealthyClusterReportsNoConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, ctx := startCluster(t, 3), t.Context()
		c := openClient(t, cluster)
		if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: "lww", Conflict: client.ConflictLWW}); err != nil {
			t.Fatal(err)
		}
		var items []client.PutItem
		for i := range 4 {
			items = append(items, client.PutItem{Key: client.NewKey(fmt.Sprint(i%3), "")})
		}
		// The writer rotates among the coordinators, and does not wait for replication.
		var nodeClients []*client.Client
		for _, addr := range cluster.Addrs() {
			conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithContextDialer(cluster.DialDirect),
				grpc.WithTransportCredentials(insecure.NewCredentials()))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			nodeClients = append(nodeClients, client.Through(conn))
		}
		pauses := map[int]time.Duration{70: 2 * time.Second, 75: 61 * time.Second}
		for i := range 80 {
			time.Sleep(pauses[i])
			batch := nodeClients[i%3].BatchPut(ctx, "lww", items, client.W(client.One))
			_, putErr := nodeClients[(i+1)%3].Put(ctx, "lww", items[0].Key, nil, client.W(client.One))
			_, getErr := nodeClients[(i+2)%3].Get(ctx, "lww", items[0].Key, client.R(client.All))
			if err := errors.Join(batch[0].Err, putErr, getErr); err != nil {
				t.Fatal(err)
			}
		}
		report := func(bucket string) (*client.Activity, error) {
			return c.Activity(ctx, client.ActivityScope{Conflicts: &client.ConflictQuery{SampleBucket: bucket}})
		}
		a, err := report("lww")
		if err != nil {
			t.Fatal(err)
		}
		if r := a.Conflicts; !slices.Equal(r.Buckets, []client.BucketConflicts{{Bucket: "lww"}}) || len(r.Missing) > 0 {
			t.Errorf("got %+v, want no conflicts on any node", r)
		}

		if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: "locks", Conflict: client.ConflictLinearizable}); err != nil {
			t.Fatal(err)
		}
		for bucket, want := range map[string]error{
			"locks": client.ErrInvalidArgument, "absent": client.ErrUnknownBucket,
		} {
			if _, err := report(bucket); !errors.Is(err, want) {
				t.Errorf("bucket %s: got %v, want %v", bucket, err, want)
			}
		}
	})
}
