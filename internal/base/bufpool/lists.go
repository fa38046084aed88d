package bufpool

import (
	"sync"

	"github.com/starling-db/starling/internal/base/invariants"
)

// Lists recycles slices of T. The zero value is ready for use.
type Lists[T any] struct{ pool sync.Pool }

// List is a slice on loan from a Lists. One that is never released is garbage collected.
type List[T any] struct {
	Items []T
	owner *Lists[T] // nil while the list is in the pool
}

// Get returns a list of n zero values.
func (p *Lists[T]) Get(n int) *List[T] {
	l, ok := p.pool.Get().(*List[T])
	if !ok || cap(l.Items) < n {
		l = &List[T]{Items: make([]T, n)}
	}
	l.Items, l.owner = l.Items[:n], p
	return l
}

// Release zeroes the items and recycles the list. Nothing may refer to the items any longer. l may be nil.
func (l *List[T]) Release() {
	if l == nil {
		return
	}
	owner := l.owner
	if invariants.Enabled && owner == nil {
		invariants.Failf("a list is released twice")
	}
	clear(l.Items)
	l.owner = nil
	owner.pool.Put(l)
}
