package typed

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/starling-db/starling/client"
)

// Changes is a batch of events from [Table.Watch].
type Changes[T any] struct {
	// Events holds the events and may be empty.
	Events []Event[T]
	// Until is a checkpoint, or zero; see [client.Changes.Until].
	Until time.Time
	// Resume continues the scan of existing items; see [client.Changes.Resume].
	Resume []byte `json:",omitempty"`
}

// Event reports a write to an item of a [Table].
type Event[T any] struct {
	// Event is the untyped event, which holds the key and all versions.
	client.Event

	table *Table[T]
}

// Value decodes the item's value, combining siblings with [Table.Merge]. It returns
// [client.ErrNotFound] if the item was deleted or has expired, and a [*DecodeError] if a value cannot
// be decoded. If the item has siblings and Merge is nil or fails, it returns [client.ErrSiblings];
// the Client's resolvers do not apply to change feeds.
func (e Event[T]) Value() (value T, err error) {
	item := e.table.At(e.Key)
	if len(e.Versions) < 2 || e.table.Merge == nil {
		return item.decodeVersions(e.Versions)
	}
	merged, err := e.table.resolve(e.Key, e.Versions)
	switch {
	case errors.Is(err, client.ErrDelete):
		return value, client.ErrNotFound
	case err != nil:
		return value, fmt.Errorf("%v: %w: %w", item, client.ErrSiblings, err)
	}
	return item.decode(merged)
}

// Watch returns an iterator over the bucket's change feed, like [client.Client.Watch], and supports
// the same options. An item that cannot be decoded or merged does not end the feed; [Event.Value]
// returns its error.
func (t *Table[T]) Watch(
	ctx context.Context, w client.WatchOptions, opts ...client.CallOption,
) iter.Seq2[Changes[T], error] {
	feed := t.Client.Watch(ctx, t.Bucket, w, opts...)
	return func(yield func(Changes[T], error) bool) {
		for changes, err := range feed {
			events := make([]Event[T], len(changes.Events))
			for i, event := range changes.Events {
				events[i] = Event[T]{Event: event, table: t}
			}
			if !yield(Changes[T]{Events: events, Until: changes.Until, Resume: changes.Resume}, err) {
				return
			}
		}
	}
}
