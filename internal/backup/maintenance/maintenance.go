// Package maintenance verifies, prunes and copies backup archives, and manages their retention
// rules. It needs only the archive and its key, not a running cluster.
//
// Open returns an Archive, whose methods each operate on one cluster's folder. Pruning and copying
// first write a coverage note, an object that lists the time ranges with a complete log. If they
// are interrupted, the note keeps a restore from using an incomplete log.
package maintenance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
)

// maxConcurrentRequests is the number of parallel requests to the store. It is high because latency
// may be high and most objects are small.
const maxConcurrentRequests = 32

// batchSize is the number of objects that are deleted or copied in one batch. After each batch, the
// archive's list of time ranges with a complete log is updated.
const batchSize = 1000

// Options configures an Archive.
type Options struct {
	Store *store.Store
	Key   archive.Key
	Now   func() time.Time
	Rand  io.Reader // source of encryption salts, random object names and samples
	// ParseMetadata decodes the payload of a cluster metadata object.
	ParseMetadata func(data []byte) (Metadata, error)
	// Progress, if not nil, is called after each object is processed. Calls are serialized.
	Progress func(phase string, done, total int)
}

// Metadata is the part of the cluster metadata that maintenance needs.
type Metadata struct {
	// Cluster is the cluster's name.
	Cluster string
	// ArchivingEnabled is set if backups are enabled, and ArchivingChangedAt is when that setting last
	// changed. LogStart is the time after which the log has every write.
	ArchivingEnabled             bool
	ArchivingChangedAt, LogStart causal.HLC
	Buckets                      []Bucket
	// AccessCopy is the object name of the newest archived snapshot of the users and permissions,
	// or empty if there was none.
	AccessCopy string
}

// Bucket is a bucket's entry in the cluster metadata.
type Bucket struct {
	ID   uint64
	Name string
	// CreatedAt and DroppedAt are the times at which the bucket was created and dropped. DroppedAt is
	// causal.MaxHLC if the bucket still exists.
	CreatedAt, DroppedAt causal.HLC
	// RestoreStartedAt is when the last restore into the bucket started, or 0. Restoring is set
	// until that restore ends.
	RestoreStartedAt causal.HLC
	Restoring        bool
	// Internal is set for the bucket of transaction records and for stream logs.
	Internal bool
}

// Archive is a backup archive that is open for maintenance.
type Archive struct {
	opts      Options
	batchSize int // objects deleted or copied per batch; a field so that tests can change it
}

// Open opens the archive in o.Store. It fails if the archive does not exist or if o.Key is not the
// archive's encryption key.
func Open(ctx context.Context, o Options) (*Archive, error) {
	if o.Progress == nil {
		o.Progress = func(string, int, int) {}
	}
	err := history.CheckKey(ctx, o.Store, o.Key)
	if errors.Is(err, store.ErrNotFound) {
		err = fmt.Errorf(
			"archive %s %w; check the location, or create an archive there (starling backup init)",
			o.Store.Location, store.ErrNotFound)
	}
	if err != nil {
		return nil, err
	}
	return &Archive{o, batchSize}, nil
}

// Location returns the archive's address, for use in messages.
func (a *Archive) Location() string { return a.opts.Store.Location }

// Clusters returns the ids, in hex, of the clusters that have written to the archive. It ignores
// other folders.
func (a *Archive) Clusters(ctx context.Context) ([]string, error) {
	return history.ListClusterFolders(ctx, a.opts.Store)
}

// forEachParallel calls fn for each item with bounded concurrency, and reports progress. It stops
// at the first error.
func forEachParallel[T any](
	ctx context.Context, a *Archive, phase string, items []T, fn func(context.Context, T) error,
) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentRequests)
	var progressMu sync.Mutex
	done := 0
	for _, t := range items {
		if groupCtx.Err() != nil {
			break
		}
		group.Go(func() error {
			if err := fn(groupCtx, t); err != nil {
				return err
			}
			progressMu.Lock()
			defer progressMu.Unlock()
			done++
			a.opts.Progress(phase, done, len(items))
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

// TimeRange returns the first and last restore time in a span, as wall-clock times. Restore times
// are whole seconds, and a span excludes its start: (12:00:00, 12:00:05] yields 12:00:01 and
// 12:00:05.
func TimeRange(boundaries archive.Span) (first, last time.Time) {
	return boundaries.From.Next().Time().Truncate(time.Second).Add(time.Second), boundaries.End.Next().Time()
}
