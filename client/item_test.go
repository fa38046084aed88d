package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestPutGetDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 3))
		key := client.NewKey("cart:42", "apples")
		if r := mustGet(t, c, key); r.Found() || r.Siblings() || !r.Context.IsZero() {
			t.Fatalf("an item that was never written: %+v", r)
		}
		w := mustPut(t, c, key, "2", client.W(client.All), client.Strict(),
			client.WithDurability(client.DurabilitySync))
		if w.Acknowledged != 3 || w.Versions != 1 || w.Repeated || w.Context.IsZero() {
			t.Fatalf("%+v", w)
		}
		r := mustGet(t, c, key)
		value, err := r.Value()
		if err != nil || string(value) != "2" {
			t.Fatalf("%q, %v", value, err)
		}
		if r.Versions[0].RequestID != w.RequestID || r.Versions[0].Dot != w.Dot || r.Versions[0].Time().IsZero() {
			t.Fatalf("%+v", r.Versions[0])
		}
		if _, err := c.Delete(t.Context(), bucket, key); err != nil {
			t.Fatal(err)
		}
		r = mustGet(t, c, key)
		if _, err := r.Value(); !errors.Is(err, client.ErrNotFound) {
			t.Fatalf("a deleted item: %+v, %v", r, err)
		}
		if r.Context.IsZero() {
			t.Fatal("a deleted item has no context")
		}
	})
}

func TestSiblingsAreResolvedByTheirContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		key := client.NewKey("k", "")
		mustPut(t, c, key, "one")
		if w := mustPut(t, c, key, "two"); w.Versions != 2 {
			t.Fatalf("%d versions", w.Versions)
		}
		r := mustGet(t, c, key)
		if !r.Siblings() {
			t.Fatalf("%+v", r)
		}
		if _, err := r.Value(); !errors.Is(err, client.ErrSiblings) {
			t.Fatal(err)
		}
		// The context round-trips through its text form.
		context, err := client.ParseContext(r.Context.String())
		if err != nil {
			t.Fatal(err)
		}
		if w := mustPut(t, c, key, "both", client.WithContext(context)); w.Versions != 1 {
			t.Fatalf("%d versions", w.Versions)
		}
		if value, err := mustGet(t, c, key).Value(); err != nil || string(value) != "both" {
			t.Fatalf("%q, %v", value, err)
		}
	})
}

func TestExplain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		cluster.Nodes[0].InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if r, ok := reply.(*pb.PutResponse); ok && r.GetExplain() != nil {
				r.Explain = &pb.Explain{Required: 2, Mode: pb.QuorumMode_QUORUM_MODE_SLOPPY, DurationUs: 1500,
					Replicas: []*pb.ReplicaTrace{
						{Node: "n1"}, {Node: "n4", Fallback: true, HintFor: "n2", Hedged: true, AskedUs: 100},
					}}
			}
			return nil
		})
		c := openClient(t, cluster)
		w := mustPut(t, c, client.NewKey("k", ""), "v", client.WithExplain())
		x := w.Explain
		if x == nil || x.Duration != 1500*time.Microsecond || x.Required != 2 || x.Mode != client.ModeSloppy ||
			len(x.Replicas) != 2 {
			t.Fatalf("%+v", x)
		}
		if r := x.Replicas[1]; !r.Fallback || r.HintFor != "n2" || !r.Hedged || r.Answered != 0 ||
			r.Asked != 100*time.Microsecond {
			t.Fatalf("%+v", r)
		}
		if mustGet(t, c, client.NewKey("k", "")).Explain != nil {
			t.Fatal("Explain is set without WithExplain")
		}
	})
}

func TestBatchPutAndGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 2)
		c := openClient(t, cluster)
		const n = 2500 // needs more than one request per node
		items := make([]client.PutItem, n)
		keys := make([]client.Key, n)
		for i := range items {
			keys[i] = client.NewKey(fmt.Sprintf("k%d", i), "")
			items[i] = client.PutItem{Key: keys[i], Value: fmt.Appendf(nil, "v%d", i)}
		}
		for i, o := range c.BatchPut(t.Context(), bucket, items) {
			if o.Err != nil || o.Written.RequestID.IsZero() {
				t.Fatalf("item %d: %+v", i, o)
			}
		}
		for i, o := range c.BatchGet(t.Context(), bucket, append(keys, client.NewKey("absent", ""))) {
			switch {
			case o.Err != nil:
				t.Fatalf("item %d: %v", i, o.Err)
			case i == n:
				if o.Result.Found() {
					t.Fatalf("%+v", o.Result)
				}
			default:
				if v, err := o.Result.Value(); err != nil || string(v) != fmt.Sprintf("v%d", i) {
					t.Fatalf("item %d: %q, %v", i, v, err)
				}
			}
		}
		if requests := callCounts(cluster.Nodes, "BatchPut"); slices.Min(requests) < 2 {
			t.Errorf("the nodes took the batch in %v requests", requests)
		}
		if outcomes := c.BatchPut(t.Context(), bucket, nil); len(outcomes) != 0 {
			t.Errorf("%v", outcomes)
		}
	})
}

func TestBucketLifecycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 3))
		ctx := t.Context()
		logs := client.Bucket{Name: "logs", N: 2, W: client.One, Conflict: client.ConflictLWW}
		made, created, err := c.CreateBucket(ctx, logs)
		if err != nil || !created || made.N != 2 || made.W != client.One || made.R != client.Quorum ||
			made.Conflict != client.ConflictLWW || made.Durability != client.DurabilitySync || made.Created.IsZero() {
			t.Fatalf("%+v, %v, %v", made, created, err)
		}
		if _, created, err = c.CreateBucket(ctx, logs); err != nil || created {
			t.Fatalf("%v, %v", created, err)
		}
		if _, _, err = c.CreateBucket(ctx, client.Bucket{Name: "logs", N: 1}); !errors.Is(err, client.ErrBucketExists) {
			t.Fatal(err)
		}
		altered, err := c.AlterBucket(ctx, "logs", client.BucketChange{
			R: client.Replicas(2), Durability: client.DurabilityMemory,
		})
		if err != nil || altered.R != client.Two || altered.W != client.One ||
			altered.Durability != client.DurabilityMemory {
			t.Fatalf("%+v, %v", altered, err)
		}
		time.Sleep(time.Second) // let the change reach all nodes
		buckets, err := c.ListBuckets(ctx)
		if err != nil || len(buckets) != 2 || buckets[1].Name != "logs" {
			t.Fatalf("%+v, %v", buckets, err)
		}
		if err := c.DropBucket(ctx, "logs"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if err := c.DropBucket(ctx, "logs"); !errors.Is(err, client.ErrUnknownBucket) {
			t.Fatal(err)
		}
	})
}

func TestStatusRingLocateAndHints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 4)
		c := openClient(t, cluster)
		s, err := c.Status(t.Context())
		if err != nil || len(s.Nodes) != 4 || s.Nodes[3].Name != "n4" || s.Nodes[3].Liveness != client.Alive ||
			s.Time.IsZero() {
			t.Fatalf("%+v, %v", s, err)
		}
		if asked := callCounts(cluster.Nodes, "Status"); asked[0] != 1 {
			t.Fatalf("Status did not go to the first seed: %v", asked)
		}
		r, err := c.Ring(t.Context())
		if err != nil || r.Epoch == nil || len(r.Nodes) != 4 || len(r.Buckets) != 1 {
			t.Fatalf("%+v, %v", r, err)
		}
		l, err := c.Locate(t.Context(), bucket, []byte("k"))
		if err != nil || len(l.Preference) != 4 || !l.Preference[2].Owner || l.Preference[3].Owner {
			t.Fatalf("%+v, %v", l, err)
		}
		if owner := cluster.Owners(t, []byte("k"))[0].Name; l.Preference[0].Name != owner {
			t.Fatalf("first is %s, want %s", l.Preference[0].Name, owner)
		}
		if h, err := c.Hints(t.Context()); err != nil || len(h.Hints) != 0 {
			t.Fatalf("%+v, %v", h, err)
		}
	})
}
