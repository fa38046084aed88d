package agedarchive

import (
	"context"
	"io"
	"iter"
	"path"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// Latency is the time that the Store takes for each request.
const Latency = 30 * time.Millisecond

// Requests counts the requests that read from a Store.
type Requests struct {
	Lists int   // pages of listings
	Gets  int   // reads of an object or of one range
	Bytes int64 // bytes of objects that were read
}

// Total returns the number of requests.
func (r Requests) Total() int { return r.Lists + r.Gets }

// Store is an in-memory object store that delays and counts requests as the S3 backend would send them: one
// for each page of a listing, and one for each range. That backend needs real sockets, which stop fake time.
// A Store is safe for concurrent use.
type Store struct {
	*memarchive.Backend
	pageSize int

	mu sync.Mutex
	// sorted and unsorted together list all objects. A listing merges them, so that neither an upload nor a
	// page takes time in proportion to the archive.
	sorted, unsorted []store.Entry
	requests         Requests
}

// Open returns the store in the form that the product uses.
func (s *Store) Open() *store.Store { return &store.Store{Backend: s, Location: "memory"} }

// TakeRequests returns the requests since the previous call. They exclude uploads, and the reads of the
// archive's marker, of which one precedes each upload.
func (s *Store) TakeRequests() Requests {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken := s.requests
	s.requests = Requests{}
	return taken
}

func (s *Store) count(r Requests) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests = Requests{s.requests.Lists + r.Lists, s.requests.Gets + r.Gets, s.requests.Bytes + r.Bytes}
}

// Create implements store.Backend.
func (s *Store) Create(ctx context.Context, name string, object io.Reader, size int64) error {
	if !workers.Sleep(ctx, Latency) {
		return ctx.Err()
	}
	return s.add(ctx, store.Entry{Name: name, Size: size, ModTime: time.Now()}, object)
}

// add stores an object without a delay.
func (s *Store) add(ctx context.Context, e store.Entry, object io.Reader) error {
	if err := s.Backend.Create(ctx, e.Name, object, e.Size); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unsorted = append(s.unsorted, e)
	return nil
}

// Read implements store.Backend.
func (s *Store) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	if !workers.Sleep(ctx, Latency) {
		return nil, ctx.Err()
	}
	r, err := s.Backend.Read(ctx, name, from, size)
	if isMarker := path.Dir(name) == "."; isMarker {
		return r, err
	}
	if s.count(Requests{Gets: 1}); err != nil {
		return nil, err
	}
	return countingReader{r, s}, nil
}

type countingReader struct {
	io.ReadCloser
	store *Store
}

func (r countingReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.store.count(Requests{Bytes: int64(n)})
	return n, err
}

// List implements store.Backend. It requests a page only when the caller has consumed the previous one.
func (s *Store) List(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for after, more := after, true; more; {
			if !workers.Sleep(ctx, Latency) {
				yield(store.Entry{}, ctx.Err())
				return
			}
			s.count(Requests{Lists: 1})
			var page []store.Entry
			page, more = s.page(prefix, after, s.pageSize)
			for _, e := range page {
				if after = e.Name; !yield(e, nil) {
					return
				}
			}
		}
	}
}

// page returns up to limit entries of a listing, and whether more follow.
func (s *Store) page(prefix, after string, limit int) (page []store.Entry, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mergeUnsorted()
	rest := s.sorted[sort.Search(len(s.sorted), func(i int) bool {
		return s.sorted[i].Name > after && s.sorted[i].Name >= prefix
	}):]
	n := sort.Search(len(rest), func(i int) bool { return !strings.HasPrefix(rest[i].Name, prefix) })
	return slices.Clone(rest[:min(n, limit)]), n > limit
}

// mergeUnsorted moves the new entries into s.sorted, last first. The caller holds s.mu.
func (s *Store) mergeUnsorted() {
	byName := func(a, b store.Entry) int { return strings.Compare(a.Name, b.Name) }
	slices.SortFunc(s.unsorted, byName)
	end := len(s.sorted)
	s.sorted = append(s.sorted, s.unsorted...)
	for i, e := range slices.Backward(s.unsorted) {
		at, _ := slices.BinarySearchFunc(s.sorted[:end], e, byName)
		copy(s.sorted[at+i+1:], s.sorted[at:end])
		s.sorted[at+i], end = e, at
	}
	s.unsorted = nil
}

// deleteNewerThan deletes the objects that were stored after t.
func (s *Store) deleteNewerThan(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mergeUnsorted()
	s.sorted = slices.DeleteFunc(s.sorted, func(e store.Entry) bool {
		if e.ModTime.After(t) {
			s.MutateObject(e.Name, func([]byte) []byte { return nil })
		}
		return e.ModTime.After(t)
	})
}
