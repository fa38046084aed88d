package render

import (
	"time"

	"github.com/starling-db/starling/client"
)

// ConflictReport is the JSON output of starling debug conflicts.
type ConflictReport struct {
	Buckets []client.BucketConflicts
	Samples []ConflictSample
	// Missing names the nodes that returned no data.
	Missing []string
	// Siblings is nil if the responding node does not count the reads that return siblings.
	Siblings *SiblingReport
}

// SiblingReport is the JSON form of the reads that returned siblings.
type SiblingReport struct {
	Buckets []client.BucketSiblings
	Samples []SiblingSample
	// Missing names the nodes that returned no data.
	Missing []string
}

// SiblingSample is the JSON form of one read. Its keys are like those of a [ConflictSample].
type SiblingSample struct {
	PartitionKey, PartitionKeyBase64, SortKey, SortKeyBase64 *string

	Truncated bool
	Read      time.Time
	Values    int
}

// ConflictSample is the JSON form of one conflict. Keys that are not valid UTF-8 are in base64.
type ConflictSample struct {
	PartitionKey, PartitionKeyBase64, SortKey, SortKeyBase64 *string

	// Truncated is set if a key was too long and has been shortened.
	Truncated bool
	// Detected is when the conflict was found. Discarded and Winner are the times of the losing and
	// the winning write.
	Detected, Discarded, Winner time.Time
}

// NewConflictReport returns the JSON form of r.
func NewConflictReport(r *client.ConflictReport) ConflictReport {
	out := ConflictReport{Buckets: r.Buckets, Missing: r.Missing}
	for _, c := range r.Samples {
		s := ConflictSample{Truncated: c.Truncated, Detected: c.Detected, Discarded: c.Discarded, Winner: c.Winner}
		s.PartitionKey, s.PartitionKeyBase64 = TextOrBase64(c.Key.Partition)
		s.SortKey, s.SortKeyBase64 = TextOrBase64(c.Key.Sort)
		out.Samples = append(out.Samples, s)
	}
	if r.Siblings == nil {
		return out
	}
	out.Siblings = &SiblingReport{Buckets: r.Siblings.Buckets, Missing: r.Siblings.Missing}
	for _, c := range r.Siblings.Samples {
		s := SiblingSample{Truncated: c.Truncated, Read: c.Read, Values: c.Values}
		s.PartitionKey, s.PartitionKeyBase64 = TextOrBase64(c.Key.Partition)
		s.SortKey, s.SortKeyBase64 = TextOrBase64(c.Key.Sort)
		out.Siblings.Samples = append(out.Siblings.Samples, s)
	}
	return out
}
