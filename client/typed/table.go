package typed

import (
	"context"

	"github.com/starling-db/starling/client"
)

// Table provides access to a bucket whose values all have type T. It is ready to use once Client
// and Bucket are set, and is safe for concurrent use as long as its fields are not modified.
//
// Its methods take the partition key as a string. Use [Table.At] for binary keys or sort keys.
type Table[T any] struct {
	// Client is the client that the table uses for all calls.
	Client *client.Client
	// Bucket is the name of an existing bucket; see [client.Client.CreateBucket]. An empty name
	// refers to the bucket "default".
	Bucket string
	// Codec encodes and decodes the values. The zero Codec uses JSON.
	Codec Codec[T]
	// Merge combines two siblings into one value, where a is the older one. It may modify both
	// arguments. Several clients may merge the same siblings and each other's results, so Merge
	// must be deterministic, idempotent and lossless, like a [client.Resolver]. A value takes
	// precedence over a concurrent delete.
	//
	// If Merge is nil, the Client's Resolver for the bucket is used. If there is none, Get and
	// Update return [client.ErrSiblings] for an item with siblings.
	Merge func(a, b T) (T, error)
}

// Item is a handle to one item in a [Table]. Obtain it from [Table.At].
type Item[T any] struct {
	table *Table[T]
	key   client.Key
}

// At returns a handle to the item with the given key. It performs no I/O.
func (t *Table[T]) At(key client.Key) Item[T] { return Item[T]{table: t, key: key} }

func (t *Table[T]) itemForKey(key string) Item[T] { return t.At(client.NewKey(key, "")) }

// Get returns an item's value and causal context. The context is the result named seen. A
// [Table.Put] with client.WithContext(seen) replaces exactly the versions that were read.
//
// If the item does not exist, the error matches [client.ErrNotFound] and seen is still valid for a
// Put. If the value cannot be decoded, the error is a [*DecodeError]. Get supports the options of
// [client.Client.Get]. Use [client.OnStale] to learn whether the value may be out of date.
func (t *Table[T]) Get(
	ctx context.Context, key string, opts ...client.CallOption,
) (value T, seen client.Context, err error) {
	return t.itemForKey(key).Get(ctx, opts...)
}

// Set writes a value and replaces all existing versions of the item, like [client.Client.Set].
func (t *Table[T]) Set(ctx context.Context, key string, value T, opts ...client.CallOption) (*client.Written, error) {
	return t.itemForKey(key).Set(ctx, value, opts...)
}

// Put writes a value, like [client.Client.Put]. With [client.WithContext], it replaces the versions
// that a Get returned. Without a context, the value becomes a sibling of any existing versions.
func (t *Table[T]) Put(ctx context.Context, key string, value T, opts ...client.CallOption) (*client.Written, error) {
	return t.itemForKey(key).Put(ctx, value, opts...)
}

// Delete deletes an item, like [client.Client.Delete].
func (t *Table[T]) Delete(ctx context.Context, key string, opts ...client.CallOption) (*client.Written, error) {
	return t.itemForKey(key).Delete(ctx, opts...)
}

// Update performs a read-modify-write, like [client.Client.Update], and supports the same options.
// It passes the current value to the callback named change, or the zero T with found set to false
// if the item does not exist. The callback can return a new value, [client.ErrKeep],
// [client.ErrDelete], or any other error to abort the update.
//
// Under the siblings conflict policy, change is called once, and [Table.Merge] combines its result
// with any concurrent writes. No Merge can recover two concurrent increments of a plain number; see
// the Counter example in package [client] for an alternative. Without Merge or a Resolver, Update
// returns [client.ErrSiblings] for any siblings, even if they are equal or one is a tombstone. In a
// linearizable bucket, change is called again after each conflict. Under the other policies, Update
// fails with [client.ErrInvalidArgument].
//
// A non-nil result means that the update succeeded. It may be accompanied by a [*DecodeError] if
// another program has since written a value that cannot be decoded.
func (t *Table[T]) Update(
	ctx context.Context, key string, change func(value T, found bool) (T, error), opts ...client.CallOption,
) (*Updated[T], error) {
	return t.itemForKey(key).Update(ctx, change, opts...)
}

// Updated is the result of [Table.Update], [Table.Touch] or [Table.Persist].
type Updated[T any] struct {
	// Updated is the untyped result.
	client.Updated
	// Value is the decoded form of [client.Updated.Value]. It is the zero T if Found is false.
	Value T
}
