package store

import (
	"context"
	"time"
)

// classMinimum describes the objects that cost less in a storage class than in STANDARD.
type classMinimum struct {
	size     int64
	lifetime time.Duration
}

const day = 24 * time.Hour

// classMinimums has Amazon's classes that can cost more than STANDARD. The first three bill each object as at least
// 128 KB for their minimum duration. The sizes here are larger, because the saving over that duration must also pay
// for a dearer PUT. INTELLIGENT_TIERING charges a monthly fee for each object, and saves nothing for 30 days.
var classMinimums = map[string]classMinimum{
	"STANDARD_IA":         {512 << 10, 30 * day},
	"ONEZONE_IA":          {512 << 10, 30 * day},
	"GLACIER_IR":          {320 << 10, 90 * day},
	"INTELLIGENT_TIERING": {512 << 10, 60 * day},
}

type lifetimeKey struct{}

// WithLifetime returns a context that tells Create how long its object will be kept. Create calls estimate only if
// the answer decides the storage class. Without such a context, an object counts as short-lived.
func WithLifetime(ctx context.Context, estimate func() time.Duration) context.Context {
	return context.WithValue(ctx, lifetimeKey{}, estimate)
}

// storageClass returns the configured class, or "" for the default if the object would cost more in that class.
func (b *s3Backend) storageClass(ctx context.Context, size int64) string {
	minimum, ok := classMinimums[b.params.storageClass]
	if !ok {
		return b.params.storageClass
	}
	estimate, ok := ctx.Value(lifetimeKey{}).(func() time.Duration)
	if ok && size >= minimum.size && estimate() >= minimum.lifetime {
		return b.params.storageClass
	}
	return ""
}
