package restore

import (
	"context"
	"io"
	"iter"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// ItemReadDir is the directory, within the data directory, for the temporary files of an ItemReader.
	ItemReadDir = "history"
	// maxItemReads limits the queries that run on a node. One user gets at most half of them, because a rate
	// quota or a slow client can make a query last long.
	maxItemReads = 4
	// maxItemReadsOfUser limits a user's running and waiting queries.
	maxItemReadsOfUser = 32
	// itemUploadTimeout is how long a query waits for its last second to be archived.
	itemUploadTimeout = 8 * time.Second
)

// ItemReader runs a node's queries for the past of an item. It is safe for concurrent use.
type ItemReader struct {
	planner *Planner
	slots   chan int // the free slots; each has a directory, which its next query clears

	mu    sync.Mutex
	users map[string]*userItemReads
}

type userItemReads struct {
	running chan struct{} // a semaphore
	count   int           // running and waiting queries
}

// NewItemReader returns an ItemReader for the planner's archive.
func NewItemReader(pl *Planner) *ItemReader {
	r := &ItemReader{planner: pl, slots: make(chan int, maxItemReads), users: make(map[string]*userItemReads)}
	for slot := range maxItemReads {
		r.slots <- slot
	}
	return r
}

// Read waits for a free slot, and then calls Reader.ReadItem. It sets q.FS and q.Dir.
func (r *ItemReader) Read(ctx context.Context, user string, q ItemQuery) error {
	opts := r.planner.opts
	reader, err := r.planner.Reader(ctx)
	if err != nil {
		return err
	}
	if reader.local.Archiving.Enabled {
		if err := r.planner.waitForUpload(ctx, q.Last, itemUploadTimeout); err != nil {
			return err
		}
	}
	return r.inSlot(ctx, user, func(slot int) error {
		q.FS, q.Dir = opts.Store.Disk().ScratchFS(), opts.FS.PathJoin(opts.DataDir, ItemReadDir, strconv.Itoa(slot))
		return reader.ReadItem(ctx, q)
	})
}

// inSlot calls run once the limits on concurrency allow it.
func (r *ItemReader) inSlot(ctx context.Context, user string, run func(slot int) error) error {
	running, count := r.addQueries(user, 1)
	defer r.addQueries(user, -1)
	if count > maxItemReadsOfUser {
		return &rpcerr.Fault{Code: codes.ResourceExhausted, Reason: pb.Reason_REASON_OVERLOADED,
			Message: "too many reads of the archive are waiting on this node; to read many items, use export --at"}
	}
	release, err := workers.Acquire(ctx, running)
	if err != nil {
		return err
	}
	defer release()
	select {
	case slot := <-r.slots:
		defer func() { r.slots <- slot }()
		return run(slot)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (r *ItemReader) addQueries(user string, delta int) (running chan struct{}, count int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := r.users[user]
	if u == nil {
		u = &userItemReads{running: make(chan struct{}, maxItemReads/2)}
		r.users[user] = u
	}
	if u.count += delta; u.count == 0 {
		delete(r.users, user)
	}
	return u.running, u.count
}

// chargedBackend reports the bytes of all reads and listings.
type chargedBackend struct {
	store.Backend
	charge func(bytes int) error
}

func (b chargedBackend) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	r, err := b.Backend.Read(ctx, name, from, size)
	if err != nil {
		return nil, err
	}
	return chargedReader{r, b.charge}, nil
}

func (b chargedBackend) List(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for entry, err := range b.Backend.List(ctx, prefix, after) {
			if err == nil {
				err = b.charge(len(entry.Name))
			}
			if !yield(entry, err) || err != nil {
				return
			}
		}
	}
}

type chargedReader struct {
	io.ReadCloser
	charge func(bytes int) error
}

func (r chargedReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if err := r.charge(n); err != nil {
		return 0, err
	}
	return n, err
}
