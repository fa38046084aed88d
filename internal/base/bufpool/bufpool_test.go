package bufpool

import (
	"bytes"
	"slices"
	"testing"

	"github.com/starling-db/starling/internal/base/invariants"
)

func TestBuffersHaveTheirSize(t *testing.T) {
	for range 3 {
		for _, size := range []int{0, 1, 1 << minClass, 1<<minClass + 1, 1 << maxClass, 1<<maxClass + 1, 7} {
			b := Get(size)
			if got := b.Bytes(); len(got) != size || cap(got) > max(2*size, 1<<minClass) {
				t.Errorf("Get(%d) has length %d and capacity %d", size, len(got), cap(got))
			}
			b.Release()
		}
	}
}

func TestMisuseIsVisible(t *testing.T) {
	if !invariants.Enabled {
		t.Skip("needs the build tag starling_invariants")
	}
	b := Get(3)
	retained := b.Bytes()
	copy(retained, "abc")
	b.Release()
	if !bytes.Equal(retained, []byte{poison, poison, poison}) {
		t.Errorf("a released buffer holds %q", retained)
	}
	defer func() {
		if recover() == nil {
			t.Error("a second Release did not panic")
		}
	}()
	b.Release()
}

func TestListsAreZeroed(t *testing.T) {
	var pool Lists[*int]
	for _, n := range []int{3, 1, 3, 8, 0, 5} {
		l := pool.Get(n)
		if len(l.Items) != n || slices.ContainsFunc(l.Items, func(p *int) bool { return p != nil }) {
			t.Errorf("Get(%d) returned %v", n, l.Items)
		}
		for i := range l.Items {
			l.Items[i] = &n
		}
		l.Release()
	}
}
