package paxos

import (
	"slices"

	"github.com/starling-db/starling/ring"
)

// Instance identifies one run of Paxos and its acceptors. It is immutable.
type Instance struct {
	number    uint64
	acceptors []ring.NodeID // sorted by node ID
}

// NewInstance returns an instance with the given number, which starts at 1, and acceptors, which
// may be in any order.
func NewInstance(number uint64, acceptors []ring.NodeID) (Instance, error) {
	in := Instance{number: number, acceptors: slices.SortedFunc(slices.Values(acceptors), ring.NodeID.Compare)}
	switch {
	case number == 0:
		return Instance{}, invalidConfigError(0, "instance numbers start at 1")
	case len(acceptors) == 0:
		return Instance{}, invalidConfigError(number, "at least one acceptor is required")
	case in.acceptors[0].IsZero():
		return Instance{}, invalidConfigError(number, "an acceptor has no id")
	}
	for i, id := range in.acceptors[1:] {
		if id == in.acceptors[i] {
			return Instance{}, invalidConfigError(number, "acceptor %v is listed twice", id)
		}
	}
	return in, nil
}

// Number returns the instance number.
func (in Instance) Number() uint64 { return in.number }

// Acceptors returns the acceptors, sorted by ID. The caller must not modify the slice.
func (in Instance) Acceptors() []ring.NodeID { return in.acceptors }

// Majority returns the number of acceptors that form a quorum.
func (in Instance) Majority() int { return len(in.acceptors)/2 + 1 }

// HasAcceptor reports whether the node is an acceptor.
func (in Instance) HasAcceptor(id ring.NodeID) bool { return in.index(id) >= 0 }

// index returns the position of id among the acceptors, or -1 if it is not an acceptor.
func (in Instance) index(id ring.NodeID) int {
	if i, ok := slices.BinarySearchFunc(in.acceptors, id, ring.NodeID.Compare); ok {
		return i
	}
	return -1
}

// voteCounter counts votes by acceptor index, ignoring duplicates.
type voteCounter struct {
	voted []bool
	count int
}

func newVoteCounter(in Instance) voteCounter {
	return voteCounter{voted: make([]bool, len(in.acceptors))}
}

func (t *voteCounter) add(index int) {
	if !t.voted[index] {
		t.voted[index] = true
		t.count++
	}
}
