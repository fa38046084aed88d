package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/clienttest"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// Set leaves exactly one value, regardless of the item's previous state.
func TestSet(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := clienttest.Start(t, clienttest.Options{})
		cl, ctx := c.Client(), t.Context()
		if _, _, err := cl.CreateBucket(ctx, client.Bucket{Name: "last", Conflict: client.ConflictLWW}); err != nil {
			t.Fatal(err)
		}
		must := func(w *client.Written, err error) *client.Written {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
			return w
		}
		for _, bucket := range []string{"default", "last"} {
			k := client.NewKey("k", "")
			checkValue := func(want string) {
				t.Helper()
				r, err := cl.Get(ctx, bucket, k, client.R(client.All))
				if err != nil {
					t.Fatal(err)
				}
				got, err := r.Value()
				if want == "" && errors.Is(err, client.ErrNotFound) {
					return
				}
				if err != nil || string(got) != want || len(r.Versions) != 1 {
					t.Errorf("%s: %q, %v, of %d versions, want %q", bucket, got, err, len(r.Versions), want)
				}
			}
			must(cl.Set(ctx, bucket, k, []byte("first")))
			checkValue("first")
			must(cl.Put(ctx, bucket, k, []byte("beside")))
			id, err := cl.NewRequestID()
			if err != nil {
				t.Fatal(err)
			}
			set := must(cl.Set(ctx, bucket, k, []byte("over both"), client.WithRequestID(id)))
			if set.Versions != 1 || set.Context.IsZero() {
				t.Errorf("%s: %+v", bucket, set)
			}
			checkValue("over both")
			must(cl.Delete(ctx, bucket, k))
			checkValue("")
			must(cl.Set(ctx, bucket, k, []byte("again")))
			checkValue("again")
			// A retry of an applied write does not overwrite later writes.
			if w := must(cl.Set(ctx, bucket, k, []byte("over both"), client.WithRequestID(id))); !w.Repeated {
				t.Errorf("%s: a retry was written: %+v", bucket, w)
			}
			checkValue("again")
		}
	})
}

// Touch changes only a value's expiration time. BatchDelete succeeds for both present and absent
// keys.
func TestTouchAndBatchDelete(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := clienttest.Start(t, clienttest.Options{})
		cl, ctx := c.Client(), t.Context()
		keys := []client.Key{client.NewKey("a", ""), client.NewKey("b", "1"), client.NewKey("nothing", "")}
		for _, k := range keys[:2] {
			if _, err := cl.Set(ctx, "default", k, []byte("v"), client.TTL(time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := cl.Touch(ctx, "default", keys[0], 48*time.Hour); err != nil {
			t.Fatal(err)
		}
		r, err := cl.Get(ctx, "default", keys[0])
		if err != nil || len(r.Versions) != 1 || string(r.Versions[0].Value) != "v" || time.Until(r.Versions[0].Expires) < 47*time.Hour {
			t.Errorf("%+v, %v", r, err)
		}
		if _, err := cl.Touch(ctx, "default", keys[2], time.Hour); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("Touch of an absent item: %v", err)
		}
		for i, o := range cl.BatchDelete(ctx, "default", keys) {
			if o.Err != nil {
				t.Errorf("%s: %v", keys[i], o.Err)
			}
			if r, err := cl.Get(ctx, "default", keys[i]); err != nil || r.Found() {
				t.Errorf("%s still exists: %v", keys[i], err)
			}
		}
	})
}

// A client with gRPC's default 4 MiB limit can read every page, provided that each item fits.
func TestPagesFitDefaultGRPCLimit(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const grpcDefault = 4 << 20
		c := newCluster(t, testcluster.Options{Nodes: 1})
		written := 0
		put := func(sort string, size int) {
			if _, err := c.tryPut(0, &pb.PutRequest{Key: key("p", sort), Value: make([]byte, size), RequestId: requestID()}); err != nil {
				t.Fatal(err)
			}
			written++
		}
		for i, size := range []int{10, 1 << 20, 900_000, 3_900_000, 100, 3_900_000, 1_500_000, 1_500_000, 5} {
			put(fmt.Sprint(i), size)
		}
		for i := range 200 { // the keys dominate the size of these items
			put(fmt.Sprint("long", i, strings.Repeat("x", 60_000)), 1)
		}
		read := 0
		for token, more := []byte(nil), true; more; more = len(token) > 0 {
			r, err := c.KV(0).Query(t.Context(), &pb.QueryRequest{PartitionKey: []byte("p"), PageToken: token, Limit: 10_000})
			if err != nil {
				t.Fatal(err)
			}
			if size := proto.Size(r); size > grpcDefault {
				t.Errorf("a page of %d bytes with %d items", size, len(r.GetItems()))
			}
			read, token = read+len(r.GetItems()), r.GetNextPageToken()
		}
		scan, err := c.KV(0).Scan(t.Context(), &pb.ScanRequest{})
		if err != nil {
			t.Fatal(err)
		}
		scanned := 0
		for r, err := scan.Recv(); !errors.Is(err, io.EOF); r, err = scan.Recv() {
			if err != nil {
				t.Fatal(err)
			}
			if size := proto.Size(r); size > grpcDefault {
				t.Errorf("a page of a scan of %d bytes with %d items", size, len(r.GetItems()))
			}
			scanned += len(r.GetItems())
		}
		if read != written || scanned != written {
			t.Errorf("%d items by queries and %d by a scan, want %d", read, scanned, written)
		}
	})
}

// A query that finds only tombstones returns an empty page and a continuation token before its
// deadline, so that it makes progress.
func TestQueryProgressesPastTombstones(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3})
	cl, ctx := c.Client(), t.Context()
	keys := make([]client.Key, 3000)
	for i := range keys {
		keys[i] = client.NewKey("p", fmt.Sprintf("%05d", i))
	}
	for _, o := range cl.BatchDelete(ctx, "default", keys) {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
	}
	if _, err := cl.Set(ctx, "default", client.NewKey("p", "last"), []byte("x")); err != nil {
		t.Fatal(err)
	}
	for _, of := range []int{1, 2} {
		c.SetLinkDelay(0, of, 400*time.Millisecond)
	}
	var token []byte
	for range 20 {
		short, cancel := context.WithTimeout(ctx, 3*time.Second)
		r, err := c.KV(0).Query(short, &pb.QueryRequest{PartitionKey: []byte("p"), Limit: 1, PageToken: token})
		cancel()
		if err != nil {
			t.Fatal(err)
		}
		if len(r.GetItems()) == 1 {
			return
		}
		if token = r.GetNextPageToken(); len(token) == 0 {
			break
		}
	}
	t.Error("the live item was not found")
}
