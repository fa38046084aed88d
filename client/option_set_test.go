package client_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
)

// Watch rejects the R option with default WatchOptions, whereas Put and Get accept both R and W.
func TestConsistencyOptionsPerCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := openClient(t, startCluster(t, 1)), t.Context()
		err := firstError(c.Watch(ctx, bucket, client.WatchOptions{}, client.R(client.All)))
		checkRejectedLocally(t, err, "watch", client.ErrInvalidArgument, "unsupported option (R)")

		levels := []client.CallOption{client.R(client.One), client.W(client.All)}
		mustPut(t, c, client.NewKey("k", ""), "v", levels...)
		if _, err := c.Get(ctx, bucket, client.NewKey("k", ""), levels...); err != nil {
			t.Errorf("R and W together: %v", err)
		}
	})
}

func TestBatchPutHonorsConditionsAndFences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := openClient(t, startCluster(t, 1)), t.Context()
		if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: "b", Conflict: client.ConflictLinearizable}); err != nil {
			t.Fatal(err)
		}
		for name, test := range map[string]struct {
			option client.CallOption
			want   error
		}{
			"IfAbsent":  {client.IfAbsent(), client.ErrPrecondition},
			"WithFence": {client.WithFence(5), client.ErrStaleToken},
		} {
			taken, free := client.NewKey(name, "taken"), client.NewKey(name, "free")
			if _, err := c.Set(ctx, "b", taken, []byte("old"), client.WithFence(10)); err != nil {
				t.Fatal(err)
			}
			items := []client.PutItem{
				{Key: taken, Value: []byte("new")},
				{Key: free, Value: []byte("new"), TTL: time.Hour},
			}
			out := c.BatchPut(ctx, "b", items, test.option)
			if !errors.Is(out[0].Err, test.want) || out[1].Err != nil || out[1].Written.Expires.IsZero() {
				t.Errorf("%s: %+v", name, out)
			}
			for i, got := range c.BatchGet(ctx, "b", []client.Key{taken, free}) {
				if got.Err != nil {
					t.Fatal(got.Err)
				}
				if value, err := got.Result.Value(); err != nil || string(value) != []string{"old", "new"}[i] {
					t.Errorf("%s: item %d is %q, %v", name, i, value, err)
				}
			}
			if out := c.BatchPut(ctx, bucket, items, test.option); !errors.Is(out[0].Err, client.ErrInvalidArgument) {
				t.Errorf("%s in a bucket that is not linearizable: %+v", name, out)
			}
		}
	})
}

func TestResolverOfTheDefaultBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		for _, registered := range []string{"", "default"} {
			c := openClient(t, cluster, client.BucketResolver(registered, client.SameValue))
			mustPut(t, c, client.NewKey("k", ""), "v")
			mustPut(t, c, client.NewKey("k", ""), "v")
			for _, name := range []string{"", "default"} {
				if r, err := c.Get(t.Context(), name, client.NewKey("k", "")); err != nil || len(r.Versions) != 1 {
					t.Errorf("BucketResolver(%q), Get(%q): %+v, %v", registered, name, r, err)
				}
			}
		}
	})
}
