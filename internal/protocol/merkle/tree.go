package merkle

import "fmt"

// MaxHeight is the maximum height of a tree, which allows about a million leaves.
const MaxHeight = 20

// Tree is a Merkle tree over a range of items. It stores only the leaf hashes, and computes inner
// nodes on demand. It is not safe for concurrent use.
type Tree struct {
	height int
	leaves []Hash
}

// New returns an empty tree with 2^bits leaves. It panics unless bits is in [0, MaxHeight].
func New(bits int) *Tree {
	if bits < 0 || bits > MaxHeight {
		panic(fmt.Sprintf("merkle: invalid tree height %d", bits))
	}
	return &Tree{height: bits, leaves: make([]Hash, 1<<bits)}
}

// SetLeaf sets the hash of leaf i.
func (t *Tree) SetLeaf(i int, s Hash) { t.leaves[i] = s }

// NodeHash returns the hash of the i-th tree node at the given depth, where 0 <= i < 2^depth. The
// root is at depth 0, and the leaves are at depth t.height.
func (t *Tree) NodeHash(depth, i int) Hash {
	width := 1 << (t.height - depth)
	var s Hash
	for _, leaf := range t.leaves[i*width : (i+1)*width] {
		s = s.Add(leaf)
	}
	return s
}

// Descendants takes the i-th tree node at the given depth, and returns the hashes of its 2^levels
// descendants at depth+levels.
func (t *Tree) Descendants(depth, i, levels int) []Hash {
	hashes := make([]Hash, 1<<levels)
	for c := range hashes {
		hashes[c] = t.NodeHash(depth+levels, i<<levels+c)
	}
	return hashes
}
