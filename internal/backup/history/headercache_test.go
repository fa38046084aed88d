package history

import (
	"context"
	"io"
	"sync"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/fake/memarchive"
)

func TestSampledHeadersAreReadOnce(t *testing.T) {
	w := newWorkload(t, uniformPicker(3))
	w.writeLog(22, 200, 20, false)
	s := w.backend.Store()
	var counted memarchive.Overrides
	var seen sync.Map
	counted.Read = func(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
		if _, again := seen.LoadOrStore(byteRange{name, from, size}, true); again {
			t.Errorf("%s: %d bytes at offset %d were read twice", name, size, from)
		}
		return s.Read(ctx, name, from, size)
	}
	h, err := Read(t.Context(), counted.Apply(s), testKey)
	must(t, err)
	cut, err := h.PlanCut(t.Context(), Bucket{ID: 1, Created: boundaryAt(0) + 1}, h.Frontier, boundaryAt(0))
	must(t, err)
	must(t, cut.ForEachItem(t.Context(), func([]byte, causal.State) error { return nil }))
}

func TestHeaderCacheIsBounded(t *testing.T) {
	c := headerCache{entries: make(map[byteRange][]byte)}
	large, small := byteRange{name: "large"}, byteRange{name: "small"}
	c.put(large, make([]byte, maxHeaderCacheBytes))
	c.put(small, []byte{1})
	if _, ok := c.take(small); ok {
		t.Error("the cache exceeded its bound")
	}
	c.take(large)
	c.put(small, []byte{1})
	if _, ok := c.take(small); !ok {
		t.Error("taking an entry did not free its space")
	}
}
