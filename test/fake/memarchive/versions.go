package memarchive

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/starling-db/starling/internal/backup/store"
)

// Versioned adds S3 versioning to a store: Replace and Delete keep the previous content as an older
// version. It is safe for concurrent use, but not for concurrent changes to the same object.
type Versioned struct {
	current *store.Store

	mu    sync.Mutex
	older map[string][]olderVersion // oldest first
}

type olderVersion struct {
	store.Entry
	content []byte
}

// NewVersioned enables versioning for current.
func NewVersioned(current *store.Store) *Versioned {
	return &Versioned{current: current, older: make(map[string][]olderVersion)}
}

// Store returns the versioned store.
func (v *Versioned) Store() *store.Store {
	s := v.current.WithBackend(versionKeeper{v.current.Backend, v})
	s.Versions = v
	return s
}

// versionKeeper saves the current version of an object before it is replaced or deleted.
type versionKeeper struct {
	store.Backend
	v *Versioned
}

func (k versionKeeper) Replace(ctx context.Context, name string, object io.Reader, size int64) error {
	if err := k.v.saveVersion(ctx, name); err != nil {
		return err
	}
	return k.Backend.Replace(ctx, name, object, size)
}

func (k versionKeeper) Delete(ctx context.Context, name string) error {
	if err := k.v.saveVersion(ctx, name); err != nil {
		return err
	}
	return k.Backend.Delete(ctx, name)
}

// saveVersion saves the current version of an object, if there is one.
func (v *Versioned) saveVersion(ctx context.Context, name string) error {
	for e, err := range v.current.List(ctx, name, "") {
		if err != nil || e.Name != name {
			return err
		}
		r, err := v.current.Read(ctx, name, 0, e.Size)
		if err != nil {
			return err
		}
		content, err := io.ReadAll(r)
		v.mu.Lock()
		v.older[name] = append(v.older[name], olderVersion{e, content})
		v.mu.Unlock()
		return err
	}
	return nil
}

// List implements store.Versions. The current version has the ID "current".
func (v *Versioned) List(ctx context.Context, prefix string) iter.Seq2[store.Version, error] {
	return func(yield func(store.Version, error) bool) {
		all := make(map[string][]store.Version)
		for e, err := range v.current.List(ctx, prefix, "") {
			if err != nil {
				yield(store.Version{}, err)
				return
			}
			all[e.Name] = []store.Version{{Entry: e, ID: "current", IsCurrent: true}}
		}
		v.addOlder(all, prefix)
		for _, name := range slices.Sorted(maps.Keys(all)) {
			for _, version := range all[name] {
				if !yield(version, nil) {
					return
				}
			}
		}
	}
}

func (v *Versioned) addOlder(all map[string][]store.Version, prefix string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for name, older := range v.older {
		if !strings.HasPrefix(name, prefix) {
			continue
		}
		for i, o := range slices.Backward(older) {
			all[name] = append(all[name], store.Version{Entry: o.Entry, ID: strconv.Itoa(i)})
		}
	}
}

// Read implements store.Versions.
func (v *Versioned) Read(ctx context.Context, name, id string, from, size int64) (io.ReadCloser, error) {
	if id == "current" {
		return v.current.Read(ctx, name, from, size)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	i, err := strconv.Atoi(id)
	if err != nil || i < 0 || i >= len(v.older[name]) {
		return nil, fmt.Errorf("%s, version %s: %w", name, id, store.ErrNotFound)
	}
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(v.older[name][i].content), from, size)), nil
}
