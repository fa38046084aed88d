package maintenance

import (
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// faultyStore is an in-memory object store with fault injection.
type faultyStore struct {
	*memarchive.Backend
	now     time.Time // the simulated current time
	modTime time.Time // the modification time reported for every object

	mu sync.Mutex
	// numChanges counts creates and deletes. A nonzero crashAtChange simulates a crash: the change
	// with that number and all later ones fail.
	numChanges, crashAtChange int
	wasRead                   map[string]bool // names of the objects that were read
}

var errCrashed = errors.New("the power is gone")

func newFaultyStore() *faultyStore { return wrapBackend(memarchive.New()) }

func wrapBackend(p *memarchive.Backend) *faultyStore {
	m := &faultyStore{Backend: p, wasRead: make(map[string]bool)}
	p.SetFailureHook(m.intercept)
	return m
}

func (m *faultyStore) intercept(operation, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch operation {
	case "read":
		m.wasRead[name] = true
	case "create", "delete":
		if m.numChanges++; m.crashAtChange > 0 && m.numChanges >= m.crashAtChange {
			return errCrashed
		}
	}
	return nil
}

// clone returns an independent copy of m.
func (m *faultyStore) clone() *faultyStore {
	c := wrapBackend(m.Clone())
	c.now = m.now
	return c
}

// store returns a Store whose listings include modification times.
func (m *faultyStore) store() *store.Store {
	var s memarchive.Overrides
	s.List = func(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
		return func(yield func(store.Entry, error) bool) {
			for e, err := range m.List(ctx, prefix, after) {
				if e.ModTime = m.modTime; !yield(e, err) {
					return
				}
			}
		}
	}
	return s.Apply(m.Store())
}

// put creates or overwrites an object.
func (m *faultyStore) put(name string, object []byte) {
	m.MutateObject(name, func([]byte) []byte { return object })
}

func (m *faultyStore) remove(name string) { m.put(name, nil) }

// contentsByName returns the contents of all objects by name.
func (m *faultyStore) contentsByName() map[string]string {
	out := make(map[string]string)
	for _, name := range m.Names() {
		m.MutateObject(name, func(b []byte) []byte {
			out[name] = string(b)
			return b
		})
	}
	return out
}
