package typed

import (
	"context"
	"time"

	"github.com/starling-db/starling/client"
)

// Touch gives the value of an item a new time to live and returns the value, like Client.Touch. As
// with Update, a result that is not nil means success, and may come with a *DecodeError.
func (t *Table[T]) Touch(
	ctx context.Context, key string, ttl time.Duration, opts ...client.CallOption,
) (*Updated[T], error) {
	return t.at(key).Touch(ctx, ttl, opts...)
}

// Persist is like Touch, but removes the time to live.
func (t *Table[T]) Persist(ctx context.Context, key string, opts ...client.CallOption) (*Updated[T], error) {
	return t.at(key).Persist(ctx, opts...)
}

// Touch is as Table.Touch.
func (i Item[T]) Touch(ctx context.Context, ttl time.Duration, opts ...client.CallOption) (*Updated[T], error) {
	return i.touched(i.table.Client.Touch(ctx, i.table.Bucket, i.key, ttl, i.merged(opts)...))
}

// Persist is as Table.Persist.
func (i Item[T]) Persist(ctx context.Context, opts ...client.CallOption) (*Updated[T], error) {
	return i.touched(i.table.Client.Persist(ctx, i.table.Bucket, i.key, i.merged(opts)...))
}

func (i Item[T]) touched(u *client.Updated, err error) (*Updated[T], error) {
	if err != nil {
		return nil, err
	}
	out := &Updated[T]{Updated: *u}
	if u.Found {
		out.Value, err = i.decode(u.Value)
	}
	return out, err
}
