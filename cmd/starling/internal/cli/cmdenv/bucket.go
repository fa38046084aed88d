package cmdenv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

// Polling limits of FindBucket. A node does not list a new bucket until it learns about the bucket
// through gossip. If Client.Locate confirms that the bucket exists, FindBucket polls the list up to
// maxBucketPolls times. If the user lacks the permission to call Locate, FindBucket reports the
// bucket as missing after maxUnconfirmedBucketPolls polls.
const (
	maxUnconfirmedBucketPolls = 20
	maxBucketPolls            = 100
	bucketPollInterval        = 50 * time.Millisecond
)

// FindBucket returns the bucket with this name, or nil if there is none. opts are the options of
// Client.ListBuckets.
func FindBucket(ctx context.Context, c *client.Client, name string, opts ...client.CallOption) (*client.Bucket, error) {
	opts = append(slices.Clip(opts), client.OnlyBucket(name))
	locateDenied := false // set if the user lacks the view permission, which Locate requires
	for poll := range maxBucketPolls {
		buckets, err := c.ListBuckets(ctx, opts...)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(buckets, func(b client.Bucket) bool { return b.Name == name }); i >= 0 {
			return &buckets[i], nil
		}
		// The connected node does not list the bucket. Use Locate to find out whether it exists,
		// because Locate consults a majority of the members before it reports an unknown bucket.
		if !locateDenied {
			_, err = c.Locate(ctx, name, []byte(name))
			locateDenied = errors.Is(err, client.ErrPermission)
		}
		switch {
		case name == "", errors.Is(err, client.ErrUnknownBucket), errors.Is(err, client.ErrInvalidArgument),
			locateDenied && poll >= maxUnconfirmedBucketPolls:
			return nil, nil
		case err != nil && !locateDenied && !errors.Is(err, client.ErrRestoring):
			return nil, err
		}
		if !workers.Sleep(ctx, bucketPollInterval) {
			return nil, ctx.Err()
		}
	}
	return nil, fmt.Errorf("bucket %s exists, but has not yet appeared in the connected node's bucket list; try again",
		name)
}
