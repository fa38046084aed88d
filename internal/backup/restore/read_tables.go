package restore

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/tableitem"
)

// WithoutPendingRecords returns the state of an item of b without the unpublished stream records that a
// DynamoDB table stores in its values. A delete marker becomes a tombstone. It does not modify s.
func WithoutPendingRecords(b *metadata.Bucket, s causal.State) causal.State {
	if !b.IsTable {
		return s
	}
	return stripPendingRecords(s)
}

func stripPendingRecords(s causal.State) causal.State {
	for i := range s.Versions {
		pending, item := tableitem.Split(s.Versions[i].Value)
		if pending == nil {
			continue
		}
		s.Versions = slices.Clone(s.Versions)
		s.Versions[i].Value = item
		s.Versions[i].Tombstone = item == nil
	}
	return s
}
