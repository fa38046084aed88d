package client

import (
	"cmp"
	"context"
	"errors"
	"iter"
)

// Collection is a handle to a set or map in a [ConflictMerge] bucket. Each set element or map field
// is stored as a separate item. The partition key names the collection, and the sort key names the
// element or field. A collection's size is therefore unlimited and does not affect the cost of a
// write.
//
// A collection accepts writes on both sides of a network partition. An add wins over a concurrent
// remove, and a field keeps the newest of its concurrent values.
//
// To write many elements in one request, use [Client.BatchPut] or [Client.BatchDelete]. To read a
// range of them, use [Client.Query]. A Collection is safe for concurrent use, and cheap to create.
type Collection struct {
	client       *Client
	bucket, name string
}

// Field is an entry of a map.
type Field struct {
	// Name is the field's sort key.
	Name string
	// Value is the field's value. It is empty for an element of a set.
	Value []byte
}

// Collection returns a handle to the set or map with the given partition key. It sends no request.
func (c *Client) Collection(bucket, partitionKey string) Collection {
	return Collection{c, bucket, partitionKey}
}

// Add adds an element to a set. It supports the options of [Client.Put].
func (s Collection) Add(ctx context.Context, element string, opts ...CallOption) (*Written, error) {
	return s.Put(ctx, element, nil, opts...)
}

// Put sets a field of a map. It supports the options of [Client.Put].
func (s Collection) Put(ctx context.Context, field string, value []byte, opts ...CallOption) (*Written, error) {
	return s.write(ctx, "put", (putOptions | optSession).parse(opts), func(ctx context.Context) (*Written, error) {
		return s.client.Put(ctx, s.bucket, NewKey(s.name, field), value, opts...)
	})
}

// Remove removes an element of a set or a field of a map. A concurrent Add or Put survives if the
// removal has not seen it. Remove supports the options of [Client.Delete]. Pass R([One]) to
// remove an element while only one of its owners is reachable.
func (s Collection) Remove(ctx context.Context, element string, opts ...CallOption) (*Written, error) {
	o := (deleteOptions | optSession).parse(opts)
	return s.write(ctx, "delete", o, func(ctx context.Context) (*Written, error) {
		return s.client.Delete(ctx, s.bucket, NewKey(s.name, element), opts...)
	})
}

// Clear removes all elements or fields. It works like [Client.DeleteRange], and has the same options.
func (s Collection) Clear(ctx context.Context, opts ...CallOption) (deleted Deleted, err error) {
	// The timeout applies to each page, so the delete does not use the context of the policy check.
	_, err = s.write(ctx, "delete range", rangeDeleteOptions.parse(opts), func(context.Context) (_ *Written, err error) {
		deleted, err = s.client.DeleteRange(ctx, s.bucket, []byte(s.name), RangeDelete{}, opts...)
		return nil, err
	})
	return deleted, err
}

// Count returns the number of elements or fields. It supports the options of [Client.Count].
func (s Collection) Count(ctx context.Context, opts ...CallOption) (int64, error) {
	return s.client.Count(ctx, s.bucket, []byte(s.name), Range{}, opts...)
}

// write checks that the bucket's conflict policy is ConflictMerge, and then calls send. Under any
// other policy, the node would accept the write, but without the guarantees of a collection.
func (s Collection) write(
	ctx context.Context, op string, o callOptions, send func(context.Context) (*Written, error),
) (*Written, error) {
	if o.optionErr != nil || s.client.discovery.topology.Load().buckets[s.bucket].conflict == ConflictMerge {
		return send(ctx)
	}
	ctx, cancel := s.client.opts.callContext(ctx, o.timeout)
	defer cancel()
	buckets, err := s.client.ListBuckets(ctx, OnlyBucket(cmp.Or(s.bucket, defaultBucket)))
	if err != nil {
		return nil, err
	}
	for _, b := range buckets {
		if b.Conflict != ConflictMerge {
			return nil, invalidOptionError(reasonInvalidArgument,
				"bucket %q has the conflict policy %s; sets and maps require a bucket with the policy merge",
				b.Name, b.Conflict).withOp(op)
		}
	}
	return send(ctx)
}

// Has reports whether a set has an element. It supports the options of [Collection.Get].
func (s Collection) Has(ctx context.Context, element string, opts ...CallOption) (bool, error) {
	_, err := s.Get(ctx, element, opts...)
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// Get returns a field of a map, or [ErrNotFound]. It supports the options of [Client.Get], except
// [WithResolver] and [WithExplain]. Use [OnStale] to learn whether the value may be out of date.
func (s Collection) Get(ctx context.Context, field string, opts ...CallOption) ([]byte, error) {
	return getValue(ctx, s.client, s.bucket, NewKey(s.name, field), opts)
}

// Elements is like [Collection.Fields], but transfers and yields only the names.
func (s Collection) Elements(ctx context.Context, opts ...CallOption) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		s.list(ctx, Range{KeysOnly: true}, opts)(func(f Field, err error) bool { return yield(f.Name, err) })
	}
}

// Fields returns an iterator over the fields of a map, ordered bytewise by name. If an error occurs,
// the iterator yields it and stops.
//
// Supported options: [R], [Consistency], [Sloppy], [Strict] and [Timeout] (per page).
func (s Collection) Fields(ctx context.Context, opts ...CallOption) iter.Seq2[Field, error] {
	return s.list(ctx, Range{}, opts)
}

func (s Collection) list(ctx context.Context, r Range, opts []CallOption) iter.Seq2[Field, error] {
	return func(yield func(Field, error) bool) {
		if o := readOptions.parse(opts); o.optionErr != nil {
			yield(Field{}, o.optionErr.withOp("query"))
			return
		}
		for page, err := range s.client.Query(ctx, s.bucket, []byte(s.name), r, opts...) {
			if err != nil {
				yield(Field{}, err)
				return
			}
			for _, item := range page.Items {
				value, err := (&Result{Versions: item.Versions}).Value()
				if !yield(Field{string(item.Key.Sort), value}, err) || err != nil {
					return
				}
			}
		}
	}
}
