package item

import (
	"cmp"
	"slices"
	"time"

	"github.com/starling-db/starling/test/history"
)

// ReadGroup is a set of reads of an item that have the same freshness guarantees. A sloppy read that is
// not marked as stale counts as a read of the owners that had to confirm it.
//
// Quorums that overlap guarantee fresh reads, with two exceptions while the item changes owners
// (history.OwnerChange). docs/reference/edge-cases.md lists them under "Topology
// changes":
//
//   - A read below the default R can miss any write between OwnerChange.Start and Streamed. Such a
//     read is in no group.
//   - Any read between OwnerChange.Start and Drained can miss a version that is on fewer owners
//     than the default R and W ensure. This applies only if the operation that wrote or returned
//     the version began before Streamed.
type ReadGroup struct {
	// R is the number of owners that answered each read.
	R int
	// Reads are ordered by their start.
	Reads []*history.Op

	it *Item
	// datacenter is history.Op.Datacenter of the reads.
	datacenter string
	// staleCutoff is the latest start time of an operation whose versions these reads may miss
	// because the item changed owners (the second exception above). It is noCutoff if there is
	// none.
	staleCutoff time.Duration
}

const noCutoff = time.Duration(-1)

// ReadGroups returns the reads that have a freshness guarantee, in groups ordered by R.
func (it *Item) ReadGroups() []*ReadGroup {
	var groups []*ReadGroup
	for _, read := range it.Reads {
		owners := it.ownersAnswering(read)
		if owners == 0 || it.hasNoFreshnessGuarantee(read) {
			continue
		}
		cutoff := it.staleCutoff(read)
		i := slices.IndexFunc(groups, func(g *ReadGroup) bool {
			return g.R == owners && g.datacenter == read.Datacenter && g.staleCutoff == cutoff
		})
		if i < 0 {
			i, groups = len(groups), append(groups, &ReadGroup{R: owners, it: it, datacenter: read.Datacenter, staleCutoff: cutoff})
		}
		groups[i].Reads = append(groups[i].Reads, read)
	}
	slices.SortStableFunc(groups, func(a, b *ReadGroup) int { return cmp.Compare(a.R, b.R) })
	return groups
}

// MustSeeWrite reports whether the group's reads that start after write p has ended must return p
// or a successor.
func (g *ReadGroup) MustSeeWrite(p int) bool {
	return g.it.intersectsReadQuorum(p, g.R) && g.isUnaffectedWrite(g.it.Writes[p].Op) ||
		g.it.intersectsLocalQuorum(p, g.datacenter)
}

// intersectsLocalQuorum reports whether write p had its quorum in the given datacenter, so that every later read at
// local_quorum there must reflect it. The history does not show whether a change of owners affected the datacenter.
func (it *Item) intersectsLocalQuorum(p int, datacenter string) bool {
	op := it.Writes[p].Op
	return datacenter != "" && op.Datacenter == datacenter && op.Outcome == history.Done &&
		len(it.ownerChanges) == 0 && it.Run.DisksLost == 0 && it.MustSurvive(p)
}

// isUnaffectedWrite reports whether no owner change can hide a write from the group's reads.
func (g *ReadGroup) isUnaffectedWrite(op *history.Op) bool {
	return op.Start > g.staleCutoff || !g.it.belowDefaultW(op)
}

// MustSeeResultOf reports whether the group's reads that start after an earlier read has ended must
// return what that read returned, or successors.
func (g *ReadGroup) MustSeeResultOf(earlier *history.Op) bool {
	if !g.it.QuorumsOverlap(earlier, g.R) {
		return false
	}
	r, w := g.it.Bucket.DefaultQuorums()
	survives := earlier.Quorum >= r && g.it.minOwnersAfterRead(earlier.Quorum) >= min(w, g.it.minOwnersAfterRead(r))
	return survives || earlier.Start > g.staleCutoff
}

// intersectsReadQuorum reports whether the write quorum of p intersects every read of
// r owners, provided that the item's owners do not change.
func (it *Item) intersectsReadQuorum(p, r int) bool {
	return it.QuorumsOverlap(it.Writes[p].Op, r) && it.Run.DisksLost == 0 && it.MustSurvive(p)
}

// minOwnersAfterRead returns the minimum number of owners that hold the result of a strict read of
// r replicas: r if their answers agreed, and N-r+1 if the coordinator had to merge them.
func (it *Item) minOwnersAfterRead(r int) int { return min(r, it.Bucket.N-r+1) }

func (it *Item) belowDefaultW(write *history.Op) bool {
	_, w := it.Bucket.DefaultQuorums()
	return write.Quorum < w
}

// belowDefaultR reports whether r is below the bucket's default R, or too small to intersect a
// default write quorum. The second case counts too, because committing a topology change waits only
// for a default write quorum of the new owners.
func (it *Item) belowDefaultR(r int) bool {
	defaultR, defaultW := it.Bucket.DefaultQuorums()
	return r < defaultR || r+defaultW <= it.Bucket.N
}

func (it *Item) hasNoFreshnessGuarantee(read *history.Op) bool {
	return it.belowDefaultR(read.Quorum) && slices.ContainsFunc(it.ownerChanges, func(c history.OwnerChange) bool {
		return read.End >= c.Start && read.Start <= c.Streamed
	})
}

// staleCutoff returns the start time up to which an operation's versions may be missed by read
// because the item changed owners, or noCutoff. See ReadGroup.
func (it *Item) staleCutoff(read *history.Op) time.Duration {
	cutoff := noCutoff
	if _, w := it.Bucket.DefaultQuorums(); it.ownersAnswering(read)+w-1 <= it.Bucket.N {
		// No write below the default W intersects this read anyway, so a cutoff would only split
		// the group needlessly.
		return cutoff
	}
	for _, c := range it.ownerChanges {
		if read.End >= c.Start && read.Start <= c.HintsDrainedAt {
			cutoff = max(cutoff, c.Streamed)
		}
	}
	return cutoff
}

// seenByQuorum reports whether every strict quorum read that starts after write p has ended returns
// p or a successor, at any time of the run.
func (it *Item) seenByQuorum(p int) bool {
	r := it.Bucket.N/2 + 1
	return it.intersectsReadQuorum(p, r) && (len(it.ownerChanges) == 0 || !it.belowDefaultR(r) &&
		!it.belowDefaultW(it.Writes[p].Op))
}

// ownerChanges returns a function that looks up the owner changes of an item.
func ownerChanges(run *history.Run) func(history.Key) []history.OwnerChange {
	changes := map[history.Key][]history.OwnerChange{}
	for _, c := range run.OwnerChanges {
		key := history.Key{Bucket: c.Bucket, Partition: c.Partition}
		changes[key] = append(changes[key], c)
	}
	return func(key history.Key) []history.OwnerChange {
		if run.HasUntimedRebalance {
			return []history.OwnerChange{{Streamed: history.Never, HintsDrainedAt: history.Never}}
		}
		return changes[history.Key{Bucket: key.Bucket, Partition: key.Partition}]
	}
}
