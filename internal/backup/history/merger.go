package history

import (
	"bytes"
	"slices"

	"github.com/starling-db/starling/causal"
)

// Merger combines the partial states of one item that ConsistentCut.ForEachItem yields. The zero
// value is ready to use.
//
// If the bucket uses version vectors, the versions must be added oldest first (see SortVersions).
// Suppose that B replaces A, B's causal history is purged, and C replaces B. Only B's log entry then
// shows that A was replaced, so A would survive if it were added after C had displaced B.
//
// A touch changes a version's TTL without creating a new version (see causal.Version.Touched). The
// log can hold a touch of a version that is older than the full backup. If the backup lacks that
// version, a later write superseded it. That write may have been a delete whose tombstone is
// already purged, so merging the touch as a version could resurrect the item. The Merger therefore
// applies touches only to versions that exist in the merged state.
type Merger struct {
	state      causal.State     // merge of the states added so far, except TTL updates
	ttlUpdates []causal.Version // TTL updates, which Take applies to state
	lastAdded  []byte           // the latest argument of AddEncoded
}

// Sorter groups values by key, and orders each group by rank.
type Sorter interface {
	AddRanked(key []byte, rank uint64, value []byte) error
}

// SortVersions adds a partial state to a sorter, which then yields the item's versions in the order
// that a Merger needs. Each value consists of header and an argument for AddEncoded.
func SortVersions(sorter Sorter, key, header []byte, s causal.State) error {
	for i := range s.Versions {
		part := causal.State{Versions: s.Versions[i : i+1]}.WithWatermarksFrom(s)
		if err := sorter.AddRanked(key, uint64(s.Versions[i].Dot.HLC), causal.AppendState(header, part)); err != nil {
			return err
		}
	}
	return nil
}

// Add merges a partial state. The Merger retains references to its values.
func (j *Merger) Add(p causal.Policy, part causal.State) {
	// ConsistentCut.ForEachItem sets Floor only on states that are TTL updates.
	if part.Floor != 0 {
		j.addTTLUpdates(part.Versions)
		return
	}
	j.state = causal.MergeKeepingTouches(p, j.state, part)
}

// addTTLUpdates keeps one copy of each touched version, because every copy carries the value.
func (j *Merger) addTTLUpdates(copies []causal.Version) {
	for i, v := range copies {
		at := slices.IndexFunc(j.ttlUpdates, func(kept causal.Version) bool { return kept.Dot == v.Dot })
		if at < 0 {
			j.ttlUpdates = append(j.ttlUpdates, v)
			continue
		}
		kept := causal.State{Versions: j.ttlUpdates[at : at+1]}
		j.ttlUpdates[at] = kept.WithTouches(copies[i : i+1]).Versions[0]
	}
}

// AddEncoded is like Add for an encoded state, which it does not retain.
func (j *Merger) AddEncoded(p causal.Policy, encoded []byte) error {
	if j.lastAdded != nil && bytes.Equal(encoded, j.lastAdded) {
		return nil // the log repeats a version whenever one of its siblings changes
	}
	j.lastAdded = bytes.Clone(encoded)
	part, err := causal.DecodeState(j.lastAdded)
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
