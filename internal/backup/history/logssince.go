package history

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// maxEndTimeSkew is how far a change feed tolerates that the end times of one server process's log objects are
// out of order. No release writes such objects.
const maxEndTimeSkew = time.Minute

// logsSince lists the log objects of a node whose end time is later than the given time, in name order.
func logsSince(ctx context.Context, s *store.Store, node [16]byte, since causal.HLC) (names []archive.Name, err error) {
	l, err := listLatest(ctx, s, [][16]byte{node}, shifted(since, -maxEndTimeSkew))
	if err != nil {
		return nil, err
	}
	for _, e := range l.entries {
		if e.End > since {
			names = append(names, e.Name)
		}
	}
	slices.SortStableFunc(names, func(a, b archive.Name) int { return cmp.Compare(a.ProcessID, b.ProcessID) })
	return names, nil
}
