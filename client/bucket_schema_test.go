package client_test

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

func numberIndexes(names ...string) (out []client.Index) {
	for _, name := range names {
		out = append(out, client.Index{Name: name, Fields: []client.IndexField{rootNumberField}})
	}
	return out
}

func listedBucket(t *testing.T, c *client.Client, name string) client.Bucket {
	t.Helper()
	all, err := c.ListBuckets(t.Context())
	noError(t, err)
	i := slices.IndexFunc(all, func(b client.Bucket) bool { return b.Name == name })
	if i < 0 {
		t.Fatalf("bucket %s is not listed", name)
	}
	return all[i]
}

func TestCreateBucketWithSchemaAndIndexes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), openClient(t, startCluster(t, 1))
		want := client.Bucket{Name: "t", Schema: "\xff", Indexes: numberIndexes("...", strings.Repeat("a_.-9", 51))}
		for i, step := range []struct {
			bucket client.Bucket
			err    error
		}{
			{client.Bucket{Name: "t", Schema: strings.Repeat("s", 32<<10+1)}, client.ErrInvalidArgument},
			{client.Bucket{Name: "t", Indexes: numberIndexes("a", "a")}, client.ErrInvalidArgument},
			{client.Bucket{Name: "t", Indexes: numberIndexes("..")}, client.ErrInvalidArgument},
			{client.Bucket{Name: "t", Indexes: numberIndexes("\xff")}, client.ErrInvalidArgument},
			{want, nil},
			{want, nil},
			{client.Bucket{Name: "t", Schema: want.Schema}, nil},
			{client.Bucket{Name: "t", Schema: want.Schema, Indexes: numberIndexes("other")}, client.ErrBucketExists},
			{client.Bucket{Name: "t", Schema: "other"}, client.ErrBucketExists},
		} {
			if _, _, err := c.CreateBucket(ctx, step.bucket); !errors.Is(err, step.err) {
				t.Errorf("step %d: got %v, want %v", i, err, step.err)
			}
		}
		if got := listedBucket(t, c, "t"); got.Schema != want.Schema || !reflect.DeepEqual(got.Indexes, want.Indexes) {
			t.Errorf("got %+v", got)
		}
		noError(t, c.Indexes("t").Wait(ctx, "...", nil))
		ring, err := c.Ring(ctx)
		noError(t, err)
		if slices.ContainsFunc(ring.Buckets, func(b client.Bucket) bool { return b.Schema != "" }) {
			t.Error("the ring includes a schema")
		}
	})
}

func TestAlterSchema(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		for _, step := range []struct {
			change client.BucketChange
			err    error
			schema string
		}{
			{client.BucketChange{Schema: "a"}, nil, "a"},
			{client.BucketChange{Schema: "b"}, client.ErrPrecondition, "a"},
			{client.BucketChange{Schema: "b", IfSchema: "a"}, nil, "b"},
			{client.BucketChange{Schema: "b", IfSchema: "a"}, nil, "b"},
			{client.BucketChange{Schema: "c", IfSchema: "a"}, client.ErrPrecondition, "b"},
			{client.BucketChange{IfSchema: "b"}, client.ErrInvalidArgument, "b"},
			{client.BucketChange{Schema: "c", IfSchema: "b", NoTTL: true}, client.ErrInvalidArgument, "b"},
			{client.BucketChange{TTL: time.Hour}, nil, "b"},
		} {
			_, err := c.AlterBucket(t.Context(), bucket, step.change)
			if got := listedBucket(t, c, bucket).Schema; !errors.Is(err, step.err) || got != step.schema {
				t.Errorf("%+v: got %q, %v", step, got, err)
			}
		}
	})
}

func TestSchemaIsRestored(t *testing.T) {
	long.Test(t)
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		_, c := startArchivingCluster(t, configure, 1)
		ctx := t.Context()
		for name, schema := range map[string]string{"t": "first", "existing": "other"} {
			_, _, err := c.CreateBucket(ctx, client.Bucket{Name: name, Schema: schema})
			noError(t, err)
		}
		time.Sleep(5 * time.Second)
		at := time.Now().Truncate(time.Second)
		time.Sleep(time.Second)
		_, err := c.AlterBucket(ctx, "t", client.BucketChange{Schema: "last", IfSchema: "first"})
		noError(t, err)
		time.Sleep(5 * time.Second)
		noError(t, c.DropBucket(ctx, "t"))
		time.Sleep(20 * time.Second)

		for _, test := range []struct {
			to, want string
			at       time.Time
		}{{"new", "first", at}, {"existing", "first", at}, {"t", "last", time.Time{}}} {
			_, err := c.RestoreBucket(ctx, client.RestoreRequest{Bucket: "t", At: test.at, To: test.to, Apply: true})
			noError(t, err)
			if got := listedBucket(t, c, test.to).Schema; got != test.want {
				t.Errorf("bucket %s has schema %q, want %q", test.to, got, test.want)
			}
		}
		other := openClient(t, memcluster.StartWith(t, func(c *config.Config) {
			configure(c)
			c.Cluster = "other"
		}, "default"))
		_, err = other.RestoreCluster(ctx, client.ClusterRestoreRequest{At: at, Apply: true})
		noError(t, err)
		if got := listedBucket(t, other, "t").Schema; got != "first" {
			t.Errorf("the restored cluster has schema %q", got)
		}
	})
}
