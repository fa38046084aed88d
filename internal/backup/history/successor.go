package history

import (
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

// checksSuccessor reports whether a read of the bucket must pass the items of all buckets to checkSuccessor.
func (b Bucket) checksSuccessor() bool { return b.SuccessorID != 0 && b.successorCheckEnd != 0 }

// checkSuccessor returns an error if item is a write to b.SuccessorID at or before b.successorCheckEnd.
//
// A bucket can be dropped and created again under the same name, with the ID b.SuccessorID. If the
// cluster metadata that records this is lost, a restore would read the wrong bucket. Log headers
// normally reveal lost metadata, but headers from older releases do not.
func (b Bucket) checkSuccessor(item archive.Item) error {
	if item.Bucket != b.SuccessorID || !b.checksSuccessor() {
		return nil
	}
	if s, err := causal.DecodeState(item.State); err == nil && s.MaxHLC() <= b.successorCheckEnd {
		description := archive.MetadataPrefix + ": the cluster metadata that records a new bucket with this name is missing"
		return &IncompleteError{At: b.successorCheckEnd, Gaps: []Gap{{Description: description, Span: archive.AllTime[0], IsMetadata: true}}}
	}
	return nil
}
