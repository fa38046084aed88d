package history

import (
	"context"
	"iter"
	"slices"

	"github.com/starling-db/starling/internal/backup/archive"
)

// These constants determine the first request for an object. They only affect the number of requests.
const (
	// maxWholeReadBytes is the size up to which the first request reads all of a log object.
	maxWholeReadBytes = 4 << 10
	// headerBytesPerOriginal is a little more than a typical original adds to the header and the bucket
	// index of a pack without stripes.
	headerBytesPerOriginal = 128
	// otherPrefetchBytes covers most cluster metadata, and the header and index of a small full backup.
	otherPrefetchBytes = 8 << 10
)

// logPrefetchBytes returns the size of the first request for a log object, or 0 for the default. size is
// that of the object, or 0 if it is unknown.
func logPrefetchBytes(n archive.Name, size int64) int64 {
	if 0 < size && size <= maxWholeReadBytes {
		return size
	}
	return int64(min(n.NumEarlierMerged*headerBytesPerOriginal, maxSmallReadBytes))
}

// open opens an object other than a log object.
func (h *History) open(ctx context.Context, name string) (*archive.Object, error) {
	o, err := openPrefetching(ctx, h.cache.view(h.store), h.key, name, otherPrefetchBytes)
	h.cache.forgetIfDamaged(err)
	return o, err
}

// openLog opens a log object. It also records the object's header as evidence for detecting missing
// objects (see ObserveHeader).
func (h *History) openLog(ctx context.Context, n archive.Name) (l archive.LogHeader, o *archive.Object, err error) {
	if o, err = h.fetchLogHeader(ctx, n); err == nil {
		l, err = o.LogHeader()
	}
	if err == nil {
		h.ObserveHeader(n, l)
	}
	return l, o, err
}

func (h *History) fetchLogHeader(ctx context.Context, n archive.Name) (*archive.Object, error) {
	o, err := openPrefetching(ctx, h.cache.view(h.store), h.key, n.String(), logPrefetchBytes(n, h.logSize(n)))
	h.cache.forgetIfDamaged(err)
	return o, err
}

// prefetchHeaders yields each name once its header is in the cache, or with the error from opening the
// object. It reads ahead of the consumer, but the objects that the consumer does not reach have no effect.
func (h *History) prefetchHeaders(ctx context.Context, names iter.Seq[archive.Name]) iter.Seq2[archive.Name, error] {
	type result struct {
		name archive.Name
		err  error
	}
	return func(yield func(archive.Name, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		load := func(n archive.Name) (r result) {
			if r.name = n; n.Kind == archive.KindLog {
				_, r.err = h.fetchLogHeader(ctx, n)
			} else {
				_, r.err = h.open(ctx, n.String())
			}
			return r
		}
		for r := range (readAhead[archive.Name, result]{load: load, abort: cancel, slowStart: true}).over(names) {
			if !yield(r.name, r.err) {
				return
			}
		}
	}
}

// openedLog is the result of openLog.
type openedLog struct {
	name   archive.Name
	header archive.LogHeader
	object *archive.Object // its blocks can be read until the context of openLogs is done
	err    error
}

// openLogs calls openLog for each name, and yields the results in order. It uses prefetchHeaders.
func (h *History) openLogs(ctx context.Context, names []archive.Name) iter.Seq[openedLog] {
	return func(yield func(openedLog) bool) {
		for n, err := range h.prefetchHeaders(ctx, slices.Values(names)) {
			l := openedLog{name: n, err: err}
			if err == nil {
				l.header, l.object, l.err = h.openLog(ctx, n)
			}
			if !yield(l) {
				return
			}
		}
	}
}
