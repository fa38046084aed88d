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
	packs := make(map[uint64]packIndex) // keyed by Name.Process, the node run that wrote the packs
	for _, n := range names {
		if n.NumEarlierMerged > 0 {
			packs[n.Process] = append(packs[n.Process], packEntry{n.FirstNumber(), n.Number})
		}
	}
	for _, index := range packs {
		slices.SortFunc(index, func(a, b packEntry) int { return cmp.Compare(a.firstNumber, b.firstNumber) })
		for i := 1; i < len(index); i++ {
			index[i].maxLastNumber = max(index[i].maxLastNumber, index[i-1].maxLastNumber)
		}
	}
	out := make([]bool, len(names))
	for i, n := range names {
		// Look for a pack that covers all of n's object numbers and also starts earlier or ends
		// later than n.
		index, first := packs[n.Process], n.FirstNumber()
		out[i] = n.Kind == KindLog && first > 0 &&
			(index.maxNumberInPacksStartingBy(first-1) >= n.Number || index.maxNumberInPacksStartingBy(first) > n.Number)
	}
	return out
}

// packIndex holds the packs (merged log objects) of one server process, sorted by the number of
// their first object.
type packIndex []packEntry

// packEntry describes one pack (merged log object) by the sequence numbers of the objects in it.
type packEntry struct {
	firstNumber   uint64 // sequence number of the first log object in this pack
	maxLastNumber uint64 // the highest object number in this pack or in any earlier entry
}

// maxNumberInPacksStartingBy considers the packs with firstNumber <= first, and returns the highest
// log object number that any of them contains. It returns 0 if there is no such pack.
func (x packIndex) maxNumberInPacksStartingBy(first uint64) uint64 {
	i := sort.Search(len(x), func(i int) bool { return x[i].firstNumber > first })
	if i == 0 {
		return 0
	}
	return x[i-1].maxLastNumber
}
