package history

import (
	"context"
	"errors"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/backup/store"
)

// PinVersions returns a view of the versioned store s that lists and reads the given object
// versions as if they were current, even if the objects were deleted. If a name occurs twice, the
// later entry wins. Exposing pruned objects is safe, because the view then looks like an archive
// whose pruning was interrupted.
func PinVersions(s *store.Store, versions []store.Version) *store.Store {
	r := pinnedView{Backend: s.Backend, versions: s.Versions, pinned: make(map[string]store.Version)}
	for _, v := range versions {
		r.pinned[v.Name] = v
	}
	r.names = slices.Sorted(maps.Keys(r.pinned))
	return s.WithBackend(r)
}

// pinnedView is a store.Backend that serves a fixed (pinned) version of some objects instead of the
// current version.
type pinnedView struct {
	store.Backend
	versions store.Versions           // reads specific versions from the underlying store
	pinned   map[string]store.Version // version to serve, keyed by object name
	names    []string                 // sorted keys of pinned
}

func (r pinnedView) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	if v, ok := r.pinned[name]; ok {
		return r.versions.Read(ctx, name, v.ID, from, size)
	}
	return r.Backend.Read(ctx, name, from, size)
}

// List merges the pinned versions into the store's listing.
func (r pinnedView) List(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		names := slices.DeleteFunc(slices.Clone(r.names), func(name string) bool {
			return name <= after || !strings.HasPrefix(name, prefix)
		})
		for e, err := range r.Backend.List(ctx, prefix, after) {
			if err != nil {
				yield(e, err)
				return
			}
			for ; len(names) > 0 && names[0] <= e.Name; names = names[1:] {
				if !yield(r.pinned[names[0]].Entry, nil) {
					return
				}
			}
			if _, ok := r.pinned[e.Name]; !ok && !yield(e, nil) {
				return
			}
		}
		for _, name := range names {
			if !yield(r.pinned[name].Entry, nil) {
				return
			}
		}
	}
}

// RetryWithHiddenObjects calls plan with a cluster's store. In a versioned store, deleted objects
// still exist behind delete markers. If plan reports missing data, it is called again with a view
// that includes those hidden objects. If the retry fails too, the first result is returned. The
// first attempt omits hidden objects because listing versions is slow.
func RetryWithHiddenObjects[T any](ctx context.Context, s *store.Store, plan func(*store.Store) (T, error)) (T, error) {
	first, err := plan(s)
	if s.Versions == nil || !errors.Is(err, ErrNotRestorable) && !errors.Is(err, store.ErrNotFound) {
		return first, err
	}
	if shadowed, listErr := FindShadowedObjects(ctx, s); listErr == nil && len(shadowed.Deleted) > 0 {
		if second, err := plan(PinVersions(s, shadowed.Deleted)); err == nil {
			return second, nil
		}
	}
	return first, err
}
