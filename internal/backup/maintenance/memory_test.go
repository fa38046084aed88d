package maintenance

import (
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/memarchive"
)

// memory is an in-memory object store with fault injection.
type memory struct {
	*memarchive.Backend
	now     time.Time // the simulated current time
	written time.Time // the modification time reported for every object

	mu sync.Mutex
	// changes counts creates and deletes. If the second field is nonzero, it simulates a crash: the
	// change with that number and all later ones have no effect.
	changes, breaks int
	read            map[string]bool // names of the objects that were read
}

var errBroken = errors.New("the power is gone")

func newMemory() *memory { return wrapped(memarchive.New()) }

func wrapped(p *memarchive.Backend) *memory {
	m := &memory{Backend: p, read: make(map[string]bool)}
	p.Fail(m.note)
	return m
}

func (m *memory) note(operation, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch operation {
	case "read":
		m.read[name] = true
	case "create", "delete":
		if m.changes++; m.breaks > 0 && m.changes >= m.breaks {
			return errBroken
		}
	}
	return nil
}

// clone returns an independent copy of m.
func (m *memory) clone() *memory {
	c := wrapped(m.Clone())
	c.now = m.now
	return c
}

// store returns a Store whose listings include modification times.
func (m *memory) store() *store.Store {
	var s memarchive.Overrides
	s.List = func(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
		return func(yield func(store.Entry, error) bool) {
			for e, err := range m.List(ctx, prefix, after) {
				if e.ModTime = m.written; !yield(e, err) {
					return
				}
			}
		}
	}
	return s.Apply(m.Store())
}

// put creates or overwrites an object.
func (m *memory) put(name string, object []byte) {
	m.Change(name, func([]byte) []byte { return object })
}

func (m *memory) remove(name string) { m.put(name, nil) }

// all returns the contents of all objects by name.
func (m *memory) all() map[string]string {
	out := make(map[string]string)
	for _, name := range m.Names() {
		m.Change(name, func(b []byte) []byte {
			out[name] = string(b)
			return b
		})
	}
	return out
}
