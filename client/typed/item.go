package typed

import (
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/client"
)

// Get returns the item's value and causal context. See [Table.Get].
func (i Item[T]) Get(ctx context.Context, opts ...client.CallOption) (value T, seen client.Context, err error) {
	r, err := i.table.Client.Get(ctx, i.table.Bucket, i.key, i.table.withResolver(opts)...)
	if err != nil {
		return value, seen, err
	}
	value, found, err := i.decodeResult(r)
	switch {
	case err != nil: // withhold the context, so that a Put cannot accidentally replace an undecodable value
		return value, seen, err
	case !found:
		return value, r.Context, client.ErrNotFound
	}
	return value, r.Context, nil
}

// Set writes a value and replaces all existing versions. See [Table.Set].
func (i Item[T]) Set(ctx context.Context, value T, opts ...client.CallOption) (*client.Written, error) {
	b, err := i.encode(value)
	if err != nil {
		return nil, err
	}
	return i.table.Client.Set(ctx, i.table.Bucket, i.key, b, opts...)
}

// Put writes a value. See [Table.Put].
func (i Item[T]) Put(ctx context.Context, value T, opts ...client.CallOption) (*client.Written, error) {
	b, err := i.encode(value)
	if err != nil {
		return nil, err
	}
	return i.table.Client.Put(ctx, i.table.Bucket, i.key, b, opts...)
}

// Delete deletes the item. See [Table.Delete].
func (i Item[T]) Delete(ctx context.Context, opts ...client.CallOption) (*client.Written, error) {
	return i.table.Client.Delete(ctx, i.table.Bucket, i.key, opts...)
}

// Update performs a read-modify-write on the item. See [Table.Update].
func (i Item[T]) Update(
	ctx context.Context, change func(value T, found bool) (T, error), opts ...client.CallOption,
) (*Updated[T], error) {
	u, err := i.table.Client.Update(ctx, i.table.Bucket, i.key, func(current *client.Result) ([]byte, error) {
		// A read ignores a tombstone beside a value, but writing would discard that delete for good.
		if current.Siblings() {
			return nil, i.siblingsError()
		}
		value, found, err := i.decodeResult(current)
		if err != nil {
			return nil, err
		}
		if value, err = change(value, found); err != nil {
			return nil, err
		}
		return i.encode(value)
	}, i.table.withResolver(opts)...)
	if err != nil {
		return nil, err
	}
	out := &Updated[T]{Updated: *u}
	if u.Found {
		out.Value, err = i.decode(u.Value)
	}
	return out, err
}

// decodeResult decodes the value in a read result. found is false if there is none.
func (i Item[T]) decodeResult(r *client.Result) (value T, found bool, err error) {
	b, err := r.Value()
	switch {
	case errors.Is(err, client.ErrNotFound):
		return value, false, nil
	case err != nil:
		return value, false, i.siblingsError()
	}
	value, err = i.decode(b)
	return value, err == nil, err
}

func (i Item[T]) siblingsError() error {
	return fmt.Errorf("%v: %w: set Table.Merge to resolve the siblings", i, client.ErrSiblings)
}

// decodeVersions is like decodeResult, but returns client.ErrNotFound if there is no value.
func (i Item[T]) decodeVersions(versions []client.Version) (T, error) {
	value, found, err := i.decodeResult(&client.Result{Versions: versions})
	if err == nil && !found {
		err = client.ErrNotFound
	}
	return value, err
}

// withResolver prepends a Resolver for the table's Merge to opts, so that the caller's options can
// override it.
func (t *Table[T]) withResolver(opts []client.CallOption) []client.CallOption {
	if t.Merge == nil {
		return opts
	}
	return append([]client.CallOption{client.WithResolver(t.resolve)}, opts...)
}

// resolve adapts Merge to a client.Resolver.
func (t *Table[T]) resolve(key client.Key, siblings []client.Version) ([]byte, error) {
	i := t.At(key)
	return client.MergeValues(func(a, b []byte) ([]byte, error) {
		older, err := i.decode(a)
		if err != nil {
			return nil, err
		}
		newer, err := i.decode(b)
		if err != nil {
			return nil, err
		}
		value, err := t.Merge(older, newer)
		if err != nil {
			return nil, err
		}
		return i.encode(value)
	})(key, siblings)
}

// String formats the item's bucket and key for display.
func (i Item[T]) String() string { return fmt.Sprintf("bucket %q, key %v", i.table.Bucket, i.key) }
