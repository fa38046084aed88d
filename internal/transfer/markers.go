package transfer

import (
	"cmp"
	"slices"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// SourceNeed is the number of owners from which a range must be streamed. A completion marker records what was
// read, so a later change of a bucket's R or W invalidates the markers that no longer suffice.
type SourceNeed struct {
	// Any sources of this number suffice.
	Any int
	// Covering sources of this number suffice if it is not 0; see ring.Epoch.CoversDatacenters.
	Covering int
}

// RequiredSources returns how many owners of partition p a node must read to have every
// acknowledged write of every bucket in the group.
func RequiredSources(e *ring.Epoch, p, group int, quorums []ring.Quorums) SourceNeed {
	need := SourceNeed{1, 1}
	for _, q := range quorums {
		if q.N == group {
			need = SourceNeed{max(need.Any, e.SourcesNeeded(p, q)), max(need.Covering, e.CoveringSourcesNeeded(p, q))}
		}
	}
	return need
}

func (n SourceNeed) isMetBy(c storage.CompletedTransfer) bool {
	return c.NumSources >= n.Any || c.CoversDatacenters && n.Covering > 0 && c.NumSources >= n.Covering
}

// RangeQuery asks whether a node has streamed a range from enough sources.
type RangeQuery struct {
	storage.Transfer
	Need SourceNeed
}

// CompletedRangeIndexes returns the indexes of the queries that the completion markers satisfy.
func CompletedRangeIndexes(markers []storage.CompletedTransfer, queried []RangeQuery) []uint32 {
	index := indexCompletedRanges(markers)
	var out []uint32
	for i, q := range queried {
		if index.covers(q.Transfer, q.Need) {
			out = append(out, uint32(i))
		}
	}
	return slices.Clip(out)
}

// completedRangeIndex holds the records of fully streamed ranges (completion markers), sorted by token.
// They are keyed by replication group and by the epoch that introduced the range's owner set (see
// ring.Epoch.Origin).
type completedRangeIndex map[completedRangeKey][]storage.CompletedTransfer

// completedRangeKey selects the records of fully streamed ranges that belong to one ownership change.
type completedRangeKey struct {
	group       int    // replication group
	originEpoch uint64 // epoch that introduced the range's owner set
}

// indexCompletedRanges indexes the records of fully streamed ranges for completedRangeIndex.covers.
func indexCompletedRanges(complete []storage.CompletedTransfer) completedRangeIndex {
	out := make(completedRangeIndex)
	for _, c := range complete {
		k := completedRangeKey{c.Group, c.OriginEpoch}
		out[k] = append(out[k], c)
	}
	for _, list := range out {
		slices.SortFunc(list, func(a, b storage.CompletedTransfer) int {
			return cmp.Compare(a.FirstToken, b.FirstToken)
		})
	}
	return out
}

// covers reports whether all of rng has been streamed from enough source nodes.
// Each record in m describes one partition as it was when it was
// streamed. Partitions may since have been split or merged, so rng can be part of one record or
// span several.
func (m completedRangeIndex) covers(rng storage.Transfer, need SourceNeed) bool {
	next := rng.FirstToken
	for _, c := range m[completedRangeKey{rng.Group, rng.OriginEpoch}] {
		if !need.isMetBy(c) || c.LastToken < next {
			continue
		}
		if c.FirstToken > next {
			return false
		}
		if c.LastToken >= rng.LastToken {
			return true
		}
		next = c.LastToken + 1
	}
	return false
}
