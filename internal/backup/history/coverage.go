package history

import (
	"context"
	"errors"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// An archive that has been pruned, or that is the destination of a copy in progress, lacks parts of
// the log. A restore could mistake the remaining objects for the complete log. Both operations
// therefore first write a coverage note, which lists the time ranges whose log is complete.

// maxCoverageAttempts limits how often ReadCoverage tries to read the coverage notes. It must start
// over whenever a note that it has listed is replaced before it can be read.
const maxCoverageAttempts = 10

// ReadCoverage returns the time ranges for which the archive has a cluster's complete log. The
// ranges are stored in small objects called coverage notes (see archive.CoveragePrefix). If there
// are several notes, the result is their intersection.
func ReadCoverage(ctx context.Context, s *store.Store, k archive.Key) (spans archive.Spans, err error) {
	for range maxCoverageAttempts {
		var listed bool
		if spans, listed, err = readCoverageOnce(ctx, s, k); !listed || !errors.Is(err, store.ErrNotFound) {
			break
		}
	}
	return spans, err
}

// readCoverageOnce makes one attempt to read the time ranges whose log is complete. The result
// named listed is false if the error came from listing the store, and not from reading an object.
func readCoverageOnce(
	ctx context.Context, s *store.Store, k archive.Key,
) (spans archive.Spans, listed bool, err error) {
	spans = archive.AllTime
	for entry, err := range s.List(ctx, archive.CoveragePrefix, "") {
		if err != nil {
			return nil, false, err
		}
		if !archive.IsCoverageName(entry.Name) {
			continue // such as an editor's backup file
		}
		o, err := Open(ctx, s, k, entry.Name)
		if err != nil {
			return nil, true, err
		}
		coverage, err := o.Coverage()
		if err != nil {
			return nil, true, err
		}
		spans = spans.Intersect(coverage)
	}
	return spans, true, nil
}
