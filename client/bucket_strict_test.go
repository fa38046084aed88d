package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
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

		cluster.Intercept(func(_ context.Context, _ string, request any) error { // release 0.6 ignores the setting
			switch r := request.(type) {
			case *pb.CreateBucketRequest:
				r.Bucket.Strict = false
			case *pb.AlterBucketRequest:
				r.Strict = nil
			}
			return nil
		})
		_, _, createErr := c.CreateBucket(ctx, client.Bucket{Name: "new", Strict: true})
		_, alterErr := c.AlterBucket(ctx, "sloppy", client.BucketChange{Mode: client.ModeStrict})
		for _, err := range []error{createErr, alterErr} {
			if !errors.Is(err, client.ErrUnsupported) {
				t.Errorf("with a node of release 0.6: got %v, want ErrUnsupported", err)
			}
		}
	})
}
