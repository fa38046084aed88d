package metadata

import (
	"context"
	"fmt"
	"sync"

	"github.com/starling-db/starling/internal/protocol/callopts"
)

// Requests identify a bucket by name. Code that validates a request against a bucket and then calls
// its own node therefore pins the bucket in the context. If another bucket has taken the name in
// between, the call fails with ErrUnknownBucket instead of using that bucket.

// bucketPins holds the buckets that one request has pinned.
type bucketPins struct {
	mu      sync.Mutex
	buckets []*Bucket
}

// WithBucketPins returns a context in which the given buckets are pinned, and PinBucket can pin more.
func WithBucketPins(ctx context.Context, buckets ...*Bucket) context.Context {
	return callopts.With(ctx, func(o *callopts.Options) { o.BucketPins = &bucketPins{buckets: buckets} })
}

// PinBucket pins b in ctx. It returns an error that wraps ErrUnknownBucket if another bucket is already
// pinned under b's name. It does nothing unless ctx derives from WithBucketPins.
func PinBucket(ctx context.Context, b *Bucket) error {
	pins, ok := callopts.From(ctx).BucketPins.(*bucketPins)
	if !ok {
		return nil
	}
	pins.mu.Lock()
	defer pins.mu.Unlock()
	for _, pinned := range pins.buckets {
		if pinned.Name != b.Name {
			continue
		}
		// A restore into an empty bucket keeps the ID, but replaces the schema.
		if pinned.ID != b.ID || pinned.RestoreStartedAt() != b.RestoreStartedAt() {
			return BucketReplacedError(b.Name)
		}
		return nil
	}
	pins.buckets = append(pins.buckets, b)
	return nil
}

// BucketReplacedError returns the error of a request whose bucket has given up its name to another one.
// It wraps ErrUnknownBucket.
func BucketReplacedError(name string) error {
	return fmt.Errorf("bucket %q was replaced during the request: %w", name, ErrUnknownBucket)
}
