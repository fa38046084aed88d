package client_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
)

func TestStrictBucketIsNeverSilentlySloppy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		ctx, c := t.Context(), openClient(t, cluster)
		_, _, err := c.CreateBucket(ctx, client.Bucket{Name: "strict", Strict: true})
		noError(t, err)
		if b, err := c.AlterBucket(ctx, "strict", client.BucketChange{W: client.One}); err != nil || !b.Strict {
			t.Errorf("a change of another setting returned %+v, %v; want a strict bucket", b, err)
		}
		if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: "sloppy"}); err != nil {
			t.Fatal(err)
		}
		if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: "sloppy", Strict: true}); !errors.Is(err, client.ErrBucketExists) {
			t.Errorf("creating a strict bucket that exists as a sloppy one returned %v, want ErrBucketExists", err)
		}
	})
}
