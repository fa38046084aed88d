package merkle

import (
	"errors"
	"fmt"
)

// maxLevelsPerStep is the number of tree levels that a Walk descends per round trip. The peer thus
// sends 2^4 = 16 hashes for each differing tree node.
const maxLevelsPerStep = 4

// Walk finds the leaves that differ between two trees of equal height by breadth-first descent. The
// initiator sends the nodes returned by PendingNodes to the peer, which replies with
// [DescendantHashes]. The initiator passes the reply to Compare, and repeats until no nodes are
// pending.
//
// Either tree may change during a walk. The walk may then report leaves that no longer differ, or
// miss new differences, which the next walk finds.
type Walk struct {
	height         int
	depth          int   // the depth that the walk has reached; the root is at depth 0
	differingNodes []int // indexes of the tree nodes at the current depth whose hashes differ
	maxNodes       int   // the maximum length of differingNodes
}

// NewWalk starts comparing two trees of the given height whose root hashes differ.
// To limit the size of its messages and its result, the walk follows only the first maxNodes
// differing tree nodes per level. A maxNodes below 1 counts as 1.
func NewWalk(height, maxNodes int) *Walk {
	return &Walk{height: height, differingNodes: []int{0}, maxNodes: max(maxNodes, 1)}
}

// PendingNodes returns the nodes whose descendants must be compared next, and their depth. It
// returns no nodes once the walk is complete.
func (w *Walk) PendingNodes() (depth int, nodes []int) {
	if w.depth == w.height {
		return w.depth, nil
	}
	return w.depth, w.differingNodes
}

// DifferingLeaves returns the differing leaves in ascending order, or nil if the walk is not
// complete.
func (w *Walk) DifferingLeaves() []int {
	if w.depth < w.height {
		return nil
	}
	return w.differingNodes
}

// ErrInvalidWalk indicates an invalid request or reply from the peer in a walk.
var ErrInvalidWalk = errors.New("merkle: invalid tree traversal")

// Compare advances the walk by one step, given the peer's hashes for the descendants of the pending
// nodes. It returns [ErrInvalidWalk] if the number of hashes is wrong.
func (w *Walk) Compare(local *Tree, remote []Hash) error {
	levels := levelsPerStep(w.height, w.depth)
	if w.depth == w.height || len(remote) != len(w.differingNodes)<<levels || local.height != w.height {
		return fmt.Errorf("%w: got %d hashes for %d tree nodes at depth %d (tree height %d)",
			ErrInvalidWalk, len(remote), len(w.differingNodes), w.depth, w.height)
	}
	var next []int
	for n, node := range w.differingNodes {
		for c, hash := range local.Descendants(w.depth, node, levels) {
			if hash != remote[n<<levels+c] && len(next) < w.maxNodes {
				next = append(next, node<<levels+c)
			}
		}
	}
	w.depth += levels
	w.differingNodes = next
	if len(next) == 0 {
		w.depth = w.height // no differences remain
	}
	return nil
}

// DescendantHashes returns the reply to one request of a peer's [Walk]: for each of the given tree
// nodes at depth, the hashes of its descendants up to maxLevelsPerStep levels below. The arguments
// are untrusted, so it returns [ErrInvalidWalk] if the depth or nodes are out of range, or the
// nodes are not in ascending order.
func DescendantHashes(t *Tree, depth int, nodes []int) ([]Hash, error) {
	if depth < 0 || depth >= t.height {
		return nil, fmt.Errorf("%w: depth %d is out of range for a tree of height %d", ErrInvalidWalk, depth, t.height)
	}
	levels := levelsPerStep(t.height, depth)
	hashes := make([]Hash, 0, min(len(nodes), 1<<depth)<<levels)
	for i, node := range nodes {
		if node < 0 || node >= 1<<depth || i > 0 && node <= nodes[i-1] {
			return nil, fmt.Errorf("%w: tree node %d at depth %d is out of range or out of order",
				ErrInvalidWalk, node, depth)
		}
		hashes = append(hashes, t.Descendants(depth, node, levels)...)
	}
	return hashes, nil
}

// levelsPerStep returns the number of tree levels that a [Walk] at the given depth descends in its
// next round trip.
func levelsPerStep(height, depth int) int { return min(maxLevelsPerStep, height-depth) }
