package history

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"

	"github.com/starling-db/starling/internal/backup/store"
)

// maxHeaderCacheBytes bounds the bytes in a headerCache. Headers that do not fit are read again.
const maxHeaderCacheBytes = 8 << 20

// headerCache holds the raw bytes of the log headers that History.sampleHeaders has read, so that
// reading a cut does not download them again. Each entry is served once, so a retry reads from the
// store. Open authenticates cached bytes like any others.
type headerCache struct {
	mu         sync.Mutex
	entries    map[byteRange][]byte
	totalBytes int
}

// byteRange identifies a read request.
type byteRange struct {
	name       string // object name
	from, size int64  // offset and length in bytes
}

// recordingView returns a view of s that adds the result of each successful read to the cache.
func (c *headerCache) recordingView(s *store.Store) *store.Store {
	return s.WithBackend(headerRecorder{s.Backend, c})
}

// headerRecorder is a store.Backend that copies the bytes of each read into the cache.
type headerRecorder struct {
	store.Backend
	cache *headerCache
}

func (h headerRecorder) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	r, err := h.Backend.Read(ctx, name, from, size)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(r, size))
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, err
	}
	h.cache.put(byteRange{name, from, size}, b)
	return io.NopCloser(bytes.NewReader(b)), nil
}

// replayingView returns a view of s that serves reads from the cache where possible.
func (c *headerCache) replayingView(s *store.Store) *store.Store {
	return s.WithBackend(headerReplayer{s.Backend, c})
}

// headerReplayer is a store.Backend that serves a read from the cache if the bytes are there.
type headerReplayer struct {
	store.Backend
	cache *headerCache
}

func (h headerReplayer) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	if b, ok := h.cache.take(byteRange{name, from, size}); ok {
		return io.NopCloser(bytes.NewReader(b)), nil
	}
	return h.Backend.Read(ctx, name, from, size)
}

// put caches b, unless the cache would then exceed maxHeaderCacheBytes.
func (c *headerCache) put(r byteRange, b []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if size := c.totalBytes - len(c.entries[r]) + len(b); size <= maxHeaderCacheBytes {
		c.entries[r], c.totalBytes = b, size
	}
}

// take removes an entry from the cache and returns its bytes.
func (c *headerCache) take(r byteRange) ([]byte, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b, ok := c.entries[r]
	delete(c.entries, r)
	c.totalBytes -= len(b)
	return b, ok
}
