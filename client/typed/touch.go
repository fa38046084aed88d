package typed

import (
	"context"
	"time"

	"github.com/starling-db/starling/client"
)

// Touch sets a new time to live for an item's value and returns the value, like
// [client.Client.Touch]. As with [Table.Update], a non-nil result means success and may be
// accompanied by a [*DecodeError].
func (t *Table[T]) Touch(
	ctx context.Context, key string, ttl time.Duration, opts ...client.CallOption,
) (*Updated[T], error) {
	return t.itemForKey(key).Touch(ctx, ttl, opts...)
}

// Persist is like [Table.Touch], but removes the time to live.
func (t *Table[T]) Persist(ctx context.Context, key string, opts ...client.CallOption) (*Updated[T], error) {
	return t.itemForKey(key).Persist(ctx, opts...)
}

// Touch sets a new time to live for the item's value. See [Table.Touch].
func (i Item[T]) Touch(ctx context.Context, ttl time.Duration, opts ...client.CallOption) (*Updated[T], error) {
	return i.decodeUpdated(i.table.Client.Touch(ctx, i.table.Bucket, i.key, ttl, i.table.withResolver(opts)...))
}

// Persist removes the time to live from the item's value. See [Table.Persist].
func (i Item[T]) Persist(ctx context.Context, opts ...client.CallOption) (*Updated[T], error) {
	return i.decodeUpdated(i.table.Client.Persist(ctx, i.table.Bucket, i.key, i.table.withResolver(opts)...))
}

func (i Item[T]) decodeUpdated(u *client.Updated, err error) (*Updated[T], error) {
	if err != nil {
		return nil, err
	}
	out := &Updated[T]{Updated: *u}
	if u.Found {
		out.Value, err = i.decode(u.Value)
	}
	return out, err
}
