package history

import (
	"iter"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// hasMetadata reports whether any log header read so far refers to a cluster metadata object.
// Headers from older releases never do.
func (c *headerEvidence) hasMetadata() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.metadataFirstSeen) > 0
}

// bucketItems returns the items of a bucket in the blocks [first, end).
//
// A bucket can be dropped and created again under the same name, with the ID b.SuccessorID. If the
// cluster metadata that records this is lost, a restore would read the wrong bucket. Log headers
// normally reveal lost metadata, but headers from older releases do not. bucketItems therefore
// fails if it finds a write to b.SuccessorID at or before b.successorCheckEnd.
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
