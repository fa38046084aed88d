package history

import (
	"bytes"

	"github.com/starling-db/starling/causal"
)

// Merger combines the partial states of one item that ConsistentCut.ForEachItem yields, in any order. The
// zero value is ready to use.
//
// A touch changes a version's TTL without creating a new version (see causal.Version.Touched). The
// log can hold a touch of a version that is older than the full backup. If the backup lacks that
// version, a later write superseded it. That write may have been a delete whose tombstone is
// already purged, so merging the touch as a version could resurrect the item. The Merger therefore
// applies touches only to versions that exist in the merged state.
type Merger struct {
	state      causal.State     // merge of the states added so far, except TTL updates
	ttlUpdates []causal.Version // TTL updates, which Take applies to state
}

// Add merges a partial state. The Merger retains references to its values.
func (j *Merger) Add(p causal.Policy, part causal.State) {
	// ConsistentCut.ForEachItem sets Floor only on states that are TTL updates.
	if part.Floor != 0 {
		j.ttlUpdates = append(j.ttlUpdates, part.Versions...)
		return
	}
	j.state = causal.Merge(p, j.state, part)
}

// AddEncoded is like Add for an encoded state, which it does not retain.
func (j *Merger) AddEncoded(p causal.Policy, encoded []byte) error {
	part, err := causal.DecodeState(bytes.Clone(encoded))
	if err == nil {
		j.Add(p, part)
	}
	return err
}

// Take returns the merged state and resets the Merger.
func (j *Merger) Take() causal.State {
	s := j.state.WithTouches(j.ttlUpdates)
	*j = Merger{}
	return s
}
