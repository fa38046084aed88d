package history

import (
	"context"
	"fmt"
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

func TestReadCacheIsBounded(t *testing.T) {
	c := newReadCache()
	put := func(name string, size int) { c.put(byteRange{name, 0, int64(size)}, make([]byte, size)) }
	has := func(name string, size int) bool {
		_, ok := c.get(byteRange{name, 0, int64(size)})
		return ok
	}
	put("header", 512)
	for i := range 2 * largeReadCacheBytes >> 20 {
		put(fmt.Sprint(i), 1<<20)
		if !has("0", 1<<20) {
			t.Fatalf("read %d evicted the most recently used entry", i)
		}
	}
	if has("1", 1<<20) || len(c.entries) > 1+largeReadCacheBytes>>20 {
		t.Errorf("the cache has %d entries, which exceeds its bound", len(c.entries))
	}
	if !has("header", 512) {
		t.Error("large reads evicted a small one")
	}
	for name := range c.entries {
		c.forget(name)
	}
	if c.small.freeBytes != smallReadCacheBytes || c.large.freeBytes != largeReadCacheBytes {
		t.Errorf("an empty cache has %d and %d free bytes", c.small.freeBytes, c.large.freeBytes)
	}
}
