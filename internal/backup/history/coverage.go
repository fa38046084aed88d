package history

import (
	"context"
	"errors"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// An archive that has been pruned, or that is the destination of a copy in progress, lacks parts of
// the log. A restore could mistake the remaining objects for the complete log. Prune and copy
// therefore first write a coverage note, which lists the time ranges whose log is complete.

// maxCoverageAttempts bounds the attempts of ReadCoverage, which starts over if a coverage note is
// replaced between listing and reading it.
const maxCoverageAttempts = 10

// ReadCoverage returns the time ranges for which the archive has a cluster's complete log, which is
// the intersection of the ranges in all coverage notes (see archive.CoveragePrefix).
func ReadCoverage(ctx context.Context, s *store.Store, k archive.Key) (spans archive.Spans, err error) {
	for range maxCoverageAttempts {
		var listed bool
		if spans, listed, err = readCoverageOnce(ctx, s, k); !listed || !errors.Is(err, store.ErrNotFound) {
			break
		}
	}
	return spans, err
}

// readCoverageOnce makes one attempt to read the coverage notes (see archive.CoveragePrefix).
// listed is false if the listing failed.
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
