package memarchive

import (
	"context"
	"io"
	"iter"
	"time"

	"github.com/starling-db/starling/internal/backup/store"
)

// Overrides replaces operations of a store. A nil field leaves the operation unchanged.
type Overrides struct {
	Create func(ctx context.Context, name string, object io.Reader, size int64) error
	Read   func(ctx context.Context, name string, from, size int64) (io.ReadCloser, error)
	List   func(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error]
	Lock   func(ctx context.Context, name string, until time.Time) error
}

// Apply returns a view of s with the overrides.
func (o Overrides) Apply(s *store.Store) *store.Store {
	return s.WithBackend(overriddenBackend{s.Backend, o})
}

type overriddenBackend struct {
	store.Backend
	overrides Overrides
}

func (b overriddenBackend) Create(ctx context.Context, name string, object io.Reader, size int64) error {
	if b.overrides.Create != nil {
		return b.overrides.Create(ctx, name, object, size)
	}
	return b.Backend.Create(ctx, name, object, size)
}

func (b overriddenBackend) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	if b.overrides.Read != nil {
		return b.overrides.Read(ctx, name, from, size)
	}
	return b.Backend.Read(ctx, name, from, size)
}

func (b overriddenBackend) List(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
	if b.overrides.List != nil {
		return b.overrides.List(ctx, prefix, after)
	}
	return b.Backend.List(ctx, prefix, after)
}

func (b overriddenBackend) Lock(ctx context.Context, name string, until time.Time) error {
	if b.overrides.Lock != nil {
		return b.overrides.Lock(ctx, name, until)
	}
	return b.Backend.Lock(ctx, name, until)
}
