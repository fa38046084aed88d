package history

import (
	"bytes"
	"container/list"
	"context"
	"errors"
	"io"
	"sync"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

const (
	// Each entry saves one request, whatever its size. Small reads, such as headers, therefore have
	// their own part of the cache, from which the bulk of a bucket cannot evict them.
	maxSmallReadBytes   = 128 << 10
	smallReadCacheBytes = 24 << 20
	largeReadCacheBytes = 8 << 20
	// cacheEntryOverhead approximates the memory that an entry needs beside its bytes.
	cacheEntryOverhead = 256
)

// readCache holds the results of a History's latest reads, because one command plans and reads several
// cuts that overlap. It does not hold errors or listings. Cached bytes are authenticated like any others,
// and a reader that finds them damaged must call forget, so that a retry reads from the store.
type readCache struct {
	mu           sync.Mutex
	small, large lruList
	// entries holds the elements of both lists by object name and range.
	entries map[string]map[byteRange]*list.Element
}

// lruList holds values of type *cachedRead, most recently used first.
type lruList struct {
	list.List
	freeBytes int
}

type cachedRead struct {
	byteRange
	data []byte
}

// byteRange identifies a read request.
type byteRange struct {
	name       string // object name
	from, size int64  // offset and length in bytes
}

func newReadCache() *readCache {
	c := &readCache{entries: make(map[string]map[byteRange]*list.Element)}
	c.small.freeBytes, c.large.freeBytes = smallReadCacheBytes, largeReadCacheBytes
	return c
}

// view returns a view of s whose reads use the cache.
func (c *readCache) view(s *store.Store) *store.Store {
	return s.WithBackend(cachingBackend{s.Backend, c})
}

type cachingBackend struct {
	store.Backend
	cache *readCache
}

func (b cachingBackend) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if data, ok := b.cache.get(byteRange{name, from, size}); ok {
		return io.NopCloser(bytes.NewReader(data)), nil
	}
	r, err := b.Backend.Read(ctx, name, from, size)
	if err != nil || size > archive.MaxExtentBytes {
		return r, err
	}
	// With MinRead spare bytes, ReadFrom does not grow the buffer.
	buffer := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	_, err = buffer.ReadFrom(io.LimitReader(r, size))
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, err
	}
	data := buffer.Bytes()
	if int64(len(data)) < size {
		data = bytes.Clone(data) // releases the unused capacity
	}
	b.cache.put(byteRange{name, from, size}, data)
	return io.NopCloser(bytes.NewReader(data)), nil
}

func (c *readCache) listFor(r byteRange) *lruList {
	if r.size <= maxSmallReadBytes {
		return &c.small
	}
	return &c.large
}

// get returns the bytes of an earlier read, which the caller must not modify.
func (c *readCache) get(r byteRange) ([]byte, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[r.name][r]
	if e == nil {
		return nil, false
	}
	c.listFor(r).MoveToFront(e)
	return e.Value.(*cachedRead).data, true
}

// put takes ownership of data, and evicts the least recently used entries to make room for it.
func (c *readCache) put(r byteRange, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries[r.name][r] != nil {
		return
	}
	if c.entries[r.name] == nil {
		c.entries[r.name] = make(map[byteRange]*list.Element)
	}
	l := c.listFor(r)
	c.entries[r.name][r] = l.PushFront(&cachedRead{r, data})
	for l.freeBytes -= cap(data) + cacheEntryOverhead; l.freeBytes < 0; {
		c.removeLocked(l.Back())
	}
}

// forget drops all bytes of an object.
func (c *readCache) forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.entries[name] {
		c.removeLocked(e)
	}
}

// forgetIfDamaged calls forget if err is an *archive.DamagedError.
func (c *readCache) forgetIfDamaged(err error) {
	if damaged, ok := errors.AsType[*archive.DamagedError](err); ok {
		c.forget(damaged.Name)
	}
}

func (c *readCache) removeLocked(e *list.Element) {
	read := e.Value.(*cachedRead)
	l := c.listFor(read.byteRange)
	l.Remove(e)
	l.freeBytes += cap(read.data) + cacheEntryOverhead
	if delete(c.entries[read.name], read.byteRange); len(c.entries[read.name]) == 0 {
		delete(c.entries, read.name)
	}
}
