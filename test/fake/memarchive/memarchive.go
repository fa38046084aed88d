// Package memarchive provides an in-memory object store for archive tests.
package memarchive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/backup/store"
)

// Backend is an in-memory object store. It is safe for concurrent use.
type Backend struct {
	mu          sync.Mutex
	objects     map[string][]byte
	failureHook func(operation, name string) error
}

// New returns an empty store.
func New() *Backend { return &Backend{objects: make(map[string][]byte)} }

// ErrResponseLost simulates a lost response: a write that fails with it still takes effect.
var ErrResponseLost = errors.New("the response was lost")

// SetFailureHook installs a hook that runs before each operation (create, read, list, delete). An
// error from f fails the operation. A nil f removes the hook.
func (p *Backend) SetFailureHook(f func(operation, name string) error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failureHook = f
}

// Names returns the sorted names of all objects.
func (p *Backend) Names() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Sorted(maps.Keys(p.objects))
}

// MutateObject replaces an object's content with the result of f. A nil result deletes the object.
func (p *Backend) MutateObject(name string, f func([]byte) []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := f(bytes.Clone(p.objects[name])); b != nil {
		p.objects[name] = b
	} else {
		delete(p.objects, name)
	}
}

// Clone returns a snapshot of all objects, without the failure hook.
func (p *Backend) Clone() *Backend {
	p.mu.Lock()
	defer p.mu.Unlock()
	return &Backend{objects: maps.Clone(p.objects)}
}

// Store returns a store.Store backed by p.
func (p *Backend) Store() *store.Store {
	return &store.Store{Backend: p, Location: "memory"}
}

// Lock implements store.Backend. Like the directory backend, it does not support object locks.
func (p *Backend) Lock(context.Context, string, time.Time) error { return errors.ErrUnsupported }

// runHookAndLock runs the failure hook. On success it returns with p.mu held, and the caller must
// unlock it.
func (p *Backend) runHookAndLock(ctx context.Context, operation, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	p.mu.Lock()
	fail := p.failureHook
	if fail == nil {
		return nil
	}
	p.mu.Unlock() // the hook may call methods of p
	if err := fail(operation, name); err != nil {
		return err
	}
	p.mu.Lock()
	return nil
}

// Create implements store.Backend.
func (p *Backend) Create(ctx context.Context, name string, object io.Reader, size int64) error {
	return p.write(ctx, name, object, size, false)
}

// Replace implements store.Backend.
func (p *Backend) Replace(ctx context.Context, name string, object io.Reader, size int64) error {
	return p.write(ctx, name, object, size, true)
}

func (p *Backend) write(ctx context.Context, name string, object io.Reader, size int64, replace bool) error {
	b, err := io.ReadAll(object)
	if err == nil && int64(len(b)) != size {
		err = fmt.Errorf("%d bytes instead of %d", len(b), size)
	}
	if err != nil {
		return err
	}
	err = p.runHookAndLock(ctx, "create", name)
	if errors.Is(err, ErrResponseLost) {
		p.mu.Lock()
	} else if err != nil {
		return err
	}
	defer p.mu.Unlock()
	if _, taken := p.objects[name]; taken && !replace {
		return cmp.Or(err, fmt.Errorf("%s: %w", name, store.ErrExists))
	}
	p.objects[name] = b
	return err
}

// Read implements store.Backend.
func (p *Backend) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	if err := p.runHookAndLock(ctx, "read", name); err != nil {
		return nil, err
	}
	defer p.mu.Unlock()
	b, exists := p.objects[name]
	if !exists {
		return nil, fmt.Errorf("%s: %w", name, store.ErrNotFound)
	}
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(b), from, size)), nil
}

// List implements store.Backend.
func (p *Backend) List(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		if err := p.runHookAndLock(ctx, "list", prefix); err != nil {
			yield(store.Entry{}, err)
			return
		}
		var found []store.Entry
		for name, b := range p.objects {
			if strings.HasPrefix(name, prefix) && name > after {
				found = append(found, store.Entry{Name: name, Size: int64(len(b))})
			}
		}
		p.mu.Unlock()
		slices.SortFunc(found, func(a, b store.Entry) int { return strings.Compare(a.Name, b.Name) })
		for _, e := range found {
			if !yield(e, nil) {
				return
			}
		}
	}
}

// Delete implements store.Backend.
func (p *Backend) Delete(ctx context.Context, name string) error {
	if err := p.runHookAndLock(ctx, "delete", name); err != nil {
		return err
	}
	defer p.mu.Unlock()
	delete(p.objects, name)
	return nil
}
