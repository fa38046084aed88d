// Package batchkeys finds the entries of a batch that refer to the same item.
package batchkeys

import "hash/maphash"

// KeyFunc returns the key of entry i of a batch. The slices are neither modified nor retained.
type KeyFunc func(i int) (partition, sort []byte)

// Repeated returns one group for each key that occurs more than once among n entries. A group lists
// the indexes of the key's entries in ascending order.
func Repeated(n int, key KeyFunc) (groups [][]int) {
	if !mayRepeat(n, key) {
		return nil
	}
	indexes := make(map[[2]string][]int)
	var repeated [][2]string
	for i := range n {
		partition, sort := key(i)
		k := [2]string{string(partition), string(sort)}
		indexes[k] = append(indexes[k], i)
		if len(indexes[k]) == 2 {
			repeated = append(repeated, k)
		}
	}
	for _, k := range repeated {
		groups = append(groups, indexes[k])
	}
	return groups
}

var (
	partitionSeed = maphash.MakeSeed()
	sortSeed      = maphash.MakeSeed()
)

// mayRepeat compares hashes, so that the usual batch of distinct keys needs no copies of them.
func mayRepeat(n int, key KeyFunc) bool {
	seen := make(map[uint64]struct{}, n)
	for i := range n {
		partition, sort := key(i)
		seen[maphash.Bytes(partitionSeed, partition)^maphash.Bytes(sortSeed, sort)] = struct{}{}
	}
	return len(seen) < n
}
