package erase

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/metadata"
)

// PageRequest asks to delete one page of an erasure's live items.
type PageRequest struct {
	Bucket    *metadata.Bucket
	Selection archive.Selection
	Cutoff    causal.HLC
	Apply     bool // false to only count the items
	// IncludesLater also deletes the values from after the cutoff. The bucket must be linearizable.
	IncludesLater bool
	// CanceledBy, if not zero, deletes nothing, and looks on all owners for the counters that still have the totals
	// that were canceled by that time. NumFound then counts the deleted ones, and NumSpared those with a value.
	CanceledBy causal.HLC
	Start      []byte // the previous page's Next, or nil for the first page
	// MaxItems and MaxBytes lower the page's usual limits.
	MaxItems, MaxBytes int
}

// PageResult is the outcome of a PageRequest.
type PageResult struct {
	// NumFound counts the items that had an erased value, NumDeleted those that no longer have it, and NumSpared
	// the items with a later value.
	NumFound, NumDeleted, NumSpared int64
	ReadBytes                       int    // see coordinator.Page
	Next                            []byte // nil after the last page
}
