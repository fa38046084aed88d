package history

import (
	"iter"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// hasMetadata reports whether any header has named cluster metadata.
func (c *headerEvidence) hasMetadata() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.metadataFirstSeen) > 0
}

// bucketItems returns the items of a bucket in the blocks [first, end).
//
// The log headers of older releases do not name the cluster metadata. If the metadata that records
// a bucket's replacement is missing, the only evidence is a write to the new bucket with the same
// name, b.SuccessorID. bucketItems fails if it finds such a write up to b.successorCheckEnd.
func bucketItems(o *archive.Object, first, end int, b Bucket) iter.Seq2[archive.Item, error] {
	if b.SuccessorID == 0 || b.successorCheckEnd == 0 {
		return o.BucketItems(b.ID, first, end)
	}
	return func(yield func(archive.Item, error) bool) {
		for item, err := range o.Items(first, end) {
			if err == nil && item.Bucket == b.SuccessorID {
				if s, decodeErr := causal.DecodeState(item.State); decodeErr == nil &&
					s.MaxHLC() <= b.successorCheckEnd {
					description := archive.MetadataPrefix +
						": the cluster metadata that records a new bucket with this name is missing"
					err = &IncompleteError{b.successorCheckEnd,
						[]Gap{{Description: description, Span: archive.AllTime[0], IsMetadata: true}}}
				}
			}
			if (err != nil || item.Bucket == b.ID) && !yield(item, err) || err != nil {
				return
			}
		}
	}
}
