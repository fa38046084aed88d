package typed

import (
	"context"
	"fmt"
	"iter"

	"github.com/starling-db/starling/client"
)

// Page is one page of results from [Table.Query] or [Table.Scan]. It may be empty.
type Page[T any] struct {
	// Page is the untyped page, which holds the resume token.
	client.Page
	// Entries has one element for each of the page's items.
	Entries []Entry[T]
}

// Entry is an item returned by [Table.Query] or [Table.Scan].
type Entry[T any] struct {
	// Item is the untyped item, which holds the key and the causal context.
	client.Item

	table    *Table[T]
	keysOnly bool
}

// Value decodes the entry's value. It returns a [*DecodeError] if that fails, [client.ErrSiblings]
// if the item has unresolved siblings, and [client.ErrInvalidArgument] if the scan omitted values.
func (e Entry[T]) Value() (value T, err error) {
	switch {
	case e.keysOnly:
		return value, fmt.Errorf("%w: a scan with KeysOnly returns no values", client.ErrInvalidArgument)
	case e.Unresolved != nil:
		return value, e.Unresolved
	}
	return e.table.At(e.Key).decodeVersions(e.Versions)
}

// Query returns an iterator over the items with the given partition key, like
// [client.Client.Query], and supports the same options. An item that cannot be decoded or merged
// does not end the query; [Entry.Value] returns its error.
func (t *Table[T]) Query(
	ctx context.Context, partition string, r client.Range, opts ...client.CallOption,
) iter.Seq2[Page[T], error] {
	return t.typedPages(t.Client.Query(ctx, t.Bucket, []byte(partition), r, t.withResolver(opts)...), false)
}

// Scan returns an iterator over all items, like [client.Client.Scan], and supports the same options.
// An item that cannot be decoded or merged does not end the scan; [Entry.Value] returns its error.
func (t *Table[T]) Scan(
	ctx context.Context, s client.ScanOptions, opts ...client.CallOption,
) iter.Seq2[Page[T], error] {
	return t.typedPages(t.Client.Scan(ctx, t.Bucket, s, t.withResolver(opts)...), s.KeysOnly)
}

func (t *Table[T]) typedPages(pages iter.Seq2[client.Page, error], keysOnly bool) iter.Seq2[Page[T], error] {
	return func(yield func(Page[T], error) bool) {
		for page, err := range pages {
			entries := make([]Entry[T], len(page.Items))
			for i, item := range page.Items {
				entries[i] = Entry[T]{Item: item, table: t, keysOnly: keysOnly}
			}
			if !yield(Page[T]{Page: page, Entries: entries}, err) {
				return
			}
		}
	}
}

// Entries flattens the pages of a query or scan into an iterator over their entries. If an error
// occurs, the iterator yields it with an empty [Entry] and stops.
func (*Table[T]) Entries(pages iter.Seq2[Page[T], error]) iter.Seq2[Entry[T], error] {
	return func(yield func(Entry[T], error) bool) {
		for page, err := range pages {
			if err != nil {
				yield(Entry[T]{}, err)
				return
			}
			for _, entry := range page.Entries {
				if !yield(entry, nil) {
					return
				}
			}
		}
	}
}
