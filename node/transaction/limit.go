package transaction

import (
	"context"

	"github.com/starling-db/starling/internal/protocol/callopts"
)

// MaxExtendedBytes replaces MaxBytes for an adapter that enforces a limit of its own on decoded items.
// It fits the old and the new items of a transaction, even if their encoding is six times their size.
const MaxExtendedBytes = 2 * 6 * MaxBytes

// WithExtendedLimit returns a context in which in-process transactions and snapshots are limited to
// MaxExtendedBytes. Other nodes handle only single items, so they need not know the limit.
func WithExtendedLimit(ctx context.Context) context.Context {
	return callopts.With(ctx, func(o *callopts.Options) { o.ExtendedTransactionLimit = true })
}

// ByteLimit returns the maximum total size of the keys and values of a transaction or snapshot.
func ByteLimit(ctx context.Context) int {
	if callopts.From(ctx).ExtendedTransactionLimit {
		return MaxExtendedBytes
	}
	return MaxBytes
}
