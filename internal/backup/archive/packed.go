package archive

import (
	"cmp"
	"slices"
	"sort"
)

// ContainedInPacks finds redundant log objects. Element i of the result is true if names also
// includes a larger pack (a merge of consecutive log objects) that contains names[i]. It takes O(n
// log n) time.
func ContainedInPacks(names []Name) []bool {
	packs := make(map[uint64]packIndex) // keyed by Name.ProcessID, the node run that wrote the packs
	for _, n := range names {
		if n.NumEarlierMerged > 0 {
			packs[n.ProcessID] = append(packs[n.ProcessID], packEntry{n.FirstSeqNum(), n.SeqNum})
		}
	}
	for _, index := range packs {
		slices.SortFunc(index, func(a, b packEntry) int { return cmp.Compare(a.firstSeqNum, b.firstSeqNum) })
		for i := 1; i < len(index); i++ {
			index[i].maxLastSeqNum = max(index[i].maxLastSeqNum, index[i-1].maxLastSeqNum)
		}
	}
	out := make([]bool, len(names))
	for i, n := range names {
		// Look for a pack that covers all of n's object numbers and also starts earlier or ends
		// later than n.
		index, first := packs[n.ProcessID], n.FirstSeqNum()
		out[i] = n.Kind == KindLog && first > 0 &&
			(index.maxSeqNumInPacksStartingBy(first-1) >= n.SeqNum ||
				index.maxSeqNumInPacksStartingBy(first) > n.SeqNum)
	}
	return out
}

// packIndex holds the packs (merged log objects) of one server process, sorted by the number of
// their first object.
type packIndex []packEntry

// packEntry describes one pack (merged log object) by the sequence numbers of the objects in it.
type packEntry struct {
	firstSeqNum   uint64 // sequence number of the first log object in this pack
	maxLastSeqNum uint64 // the highest object number in this pack or in any earlier entry
}

// maxSeqNumInPacksStartingBy considers the packs with firstSeqNum <= first, and returns the highest
// log object number that any of them contains. It returns 0 if there is no such pack.
func (x packIndex) maxSeqNumInPacksStartingBy(first uint64) uint64 {
	i := sort.Search(len(x), func(i int) bool { return x[i].firstSeqNum > first })
	if i == 0 {
		return 0
	}
	return x[i-1].maxLastSeqNum
}
