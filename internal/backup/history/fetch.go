package history

import (
	"context"
	"iter"
	"slices"

	"github.com/starling-db/starling/internal/backup/archive"
)

// fetchedExtent is an extent with its bytes, or the error that prevented reading it or its object.
type fetchedExtent[T any] struct {
	archive.Extent
	source T
	err    error
}

// fetchExtents yields the extents of several objects in order, with their bytes. It has two stages, which
// both read ahead: plan opens each source and returns its extents, and then the extents are fetched. The
// extents in the second stage, including the one being yielded, take at most maxBytes unless there is only one.
//
// plan must open its object with a context that abort cancels.
func fetchExtents[T any](
	sources []T, plan func(T) ([]archive.Extent, error), maxBytes int64, abort context.CancelFunc,
) iter.Seq[fetchedExtent[T]] {
	planning := readAhead[T, []fetchedExtent[T]]{abort: abort, load: func(source T) (out []fetchedExtent[T]) {
		extents, err := plan(source)
		if err != nil {
			return []fetchedExtent[T]{{source: source, err: err}}
		}
		for _, e := range extents {
			out = append(out, fetchedExtent[T]{Extent: e, source: source})
		}
		return out
	}}
	planned := func(yield func(fetchedExtent[T]) bool) {
		for extents := range planning.over(slices.Values(sources)) {
			for _, e := range extents {
				if !yield(e) {
					return
				}
			}
		}
	}
	fetch := func(e fetchedExtent[T]) fetchedExtent[T] {
		if e.err == nil {
			e.Extent, e.err = e.Fetch()
		}
		return e
	}
	return readAhead[fetchedExtent[T], fetchedExtent[T]]{
		load: fetch, abort: abort, size: fetchedExtent[T].Size, maxBytes: maxBytes,
	}.over(planned)
}
