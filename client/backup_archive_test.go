package client_test

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// withArchive initializes an archive and returns a function that configures a node to use it.
func withArchive(t *testing.T) func(*config.Config) {
	t.Helper()
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "key")
	key, err := archive.NewKey(rand.Reader)
	place, openErr := store.Open(dir, store.Options{})
	if err := errors.Join(err, openErr, os.WriteFile(file, []byte(key.Text()), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := backup.Init(t.Context(), place, key, rand.Reader); err != nil {
		t.Fatal(err)
	}
	return func(c *config.Config) { c.Archive, c.ArchiveKey = dir, file }
}

// TestRestoreBucket restores part of a bucket, first as a dry run and then for real. The new bucket
// is unavailable until all nodes have finished.
func TestRestoreBucket(t *testing.T) {
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.StartWith(t, configure, "default", "default", "default")
		c := openClient(t, cluster)
		put := func(key, value string) {
			t.Helper()
			if _, err := c.Set(t.Context(), "carts", client.NewKey(key, ""), []byte(value)); err != nil {
				t.Fatal(err)
			}
		}
		ctx := t.Context()

		if err := c.SetArchiving(ctx, true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: "carts", Conflict: client.ConflictLWW}); err != nil {
			t.Fatal(err)
		}
		put("user:1", "good")
		put("item:1", "good")
		at := time.Now().Truncate(time.Second).Add(time.Second)
		time.Sleep(time.Until(at) + time.Millisecond)
		put("user:1", "bad")
		time.Sleep(20 * time.Second)

		r := client.RestoreRequest{Bucket: "carts", At: at, To: "before", Prefix: []byte("user:")}
		plan, err := c.RestoreBucket(ctx, r)
		if err != nil {
			t.Fatal(err)
		}
		if b := plan.Bucket; !plan.At.Equal(at) || !plan.Exact.IsZero() || plan.Cluster != "test" ||
			b.Name != "before" || b.N != 3 || b.Conflict != client.ConflictLWW || b.ID != 0 || !b.Created.IsZero() {
			t.Errorf("plan %+v", plan)
		}
		if buckets, err := c.ListBuckets(ctx); err != nil || len(buckets) != 2 {
			t.Errorf("a dry run created a bucket: %v, %v", buckets, err)
		}

		r.Apply = true
		if plan, err = c.RestoreBucket(ctx, r); err != nil || plan.Bucket.ID == 0 || !plan.Bucket.Restoring {
			t.Fatalf("%+v, %v", plan, err)
		}
		if _, err := c.Get(ctx, "before", client.NewKey("user:1", "")); !errors.Is(err, client.ErrRestoring) ||
			!errors.Is(err, client.ErrUnavailable) {
			t.Errorf("a get during the restore: %v", err)
		}
		archive, err := c.DescribeArchive(ctx)
		if err != nil || len(archive.Restores) != 1 || archive.Restores[0].Bucket != "before" ||
			archive.Restores[0].Nodes != 3 {
			t.Errorf("during the restore: %+v, %v", archive, err)
		}
		time.Sleep(time.Minute)
		if buckets, err := c.ListBuckets(ctx); err != nil || len(buckets) != 3 ||
			slices.ContainsFunc(buckets, func(b client.Bucket) bool { return b.Restoring }) {
			t.Errorf("after the restore: %+v, %v", buckets, err)
		}
		if got, err := c.Get(ctx, "before", client.NewKey("user:1", "")); err != nil ||
			len(got.Versions) != 1 || string(got.Versions[0].Value) != "good" {
			t.Errorf("the restored item is %+v, %v", got, err)
		}
		if got, err := c.Get(ctx, "before", client.NewKey("item:1", "")); err != nil || len(got.Versions) != 0 {
			t.Errorf("an item without the prefix is %+v, %v", got, err)
		}

		r.To, r.At = "never", time.Unix(0, 0)
		var e *client.Error
		if _, err := c.RestoreBucket(ctx, r); !errors.Is(err, client.ErrArchive) || !errors.As(err, &e) ||
			e.Code != codes.NotFound {
			t.Errorf("a time before the archive: %v", err)
		}
		r.To = "before"
		if _, err := c.RestoreBucket(ctx, r); !errors.Is(err, client.ErrBucketExists) {
			t.Errorf("the new bucket exists: %v", err)
		}
	})
}

// TestDescribeArchive checks the conversion of each response field.
func TestDescribeArchive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, 1)
		c := openClient(t, cluster)
		if err := c.SetArchiving(t.Context(), true); !errors.Is(err, client.ErrArchive) {
			t.Errorf("without an archive: %v", err)
		}
		none, err := c.DescribeArchive(t.Context())
		if err != nil || none.On || none.Place != "" || !none.From.IsZero() || !none.Until.IsZero() {
			t.Errorf("without an archive: %+v, %v", none, err)
		}
		cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if r, is := reply.(*pb.DescribeArchiveResponse); is {
				proto.Reset(r)
				proto.Merge(r, &pb.DescribeArchiveResponse{
					On: true, Place: "place", FromMs: 1000, UntilMs: 5000, LossMs: 2500, HeldBackBy: "n2",
					Nodes: []*pb.NodeArchive{{Name: "n2", UntilMs: 4000, WaitingBytes: 7, Problem: "full"}},
					Restores: []*pb.RestoreProgress{{
						Bucket: "b", Items: 8, NodesDone: 1, Nodes: 3, Problem: "n3: slow",
					}},
				})
			}
			return nil
		})
		got, err := c.DescribeArchive(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !got.On || got.Place != "place" || got.From.Unix() != 1 || got.Until.Unix() != 5 ||
			got.Loss != 2500*time.Millisecond || got.HeldBackBy != "n2" {
			t.Errorf("%+v", got)
		}
		if n := got.Nodes[0]; n != (client.ArchivingNode{
			Name: "n2", Until: time.UnixMilli(4000), WaitingBytes: 7, Problem: "full",
		}) {
			t.Errorf("%+v", n)
		}
		if r := got.Restores[0]; r != (client.RestoreProgress{
			Bucket: "b", Items: 8, NodesDone: 1, Nodes: 3, Problem: "n3: slow",
		}) {
			t.Errorf("%+v", r)
		}
	})
}
