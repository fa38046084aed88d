package history

import (
	"context"
	"math"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// WithLifetime returns a context for the upload of an object to the cluster folder s. It lets the store choose a
// storage class by how long prune will keep the object.
func WithLifetime(ctx context.Context, s *store.Store, k archive.Key, name string) context.Context {
	n, ok := archive.ParseName(name)
	// Notes and metadata are read often. Prune deletes a log object one day after it was packed.
	if !ok || n.Kind == archive.KindLog && n.NumEarlierMerged == 0 {
		return ctx
	}
	return store.WithLifetime(ctx, func() time.Duration {
		coverage, err := ReadCoverage(ctx, s, k)
		if err != nil {
			return 0 // the default class is never a loss
		}
		return expectedLifetime(n, coverage)
	})
}

// expectedLifetime infers the retention period, which only prune's command line states, from the start of the log
// that prune has left. The result is too short while the archive is younger than that period.
func expectedLifetime(n archive.Name, coverage archive.Spans) time.Duration {
	if len(coverage) == 0 || coverage[len(coverage)-1].From == 0 {
		return math.MaxInt64 // nothing has been pruned
	}
	return n.End.Time().Sub(coverage[len(coverage)-1].From.Time())
}
