package paxos

import (
	"cmp"
	"fmt"

	"github.com/starling-db/starling/ring"
)

// maxBallotCounter is the highest valid ballot counter. It is low enough that incrementing a received
// counter cannot overflow.
const maxBallotCounter = 1 << 62

// Ballot identifies one attempt to get a value chosen. It includes the proposer's node ID, so two
// proposers never share a ballot. The zero value means no ballot and sorts below all others.
type Ballot struct {
	// Counter increases with each attempt.
	Counter uint64
	// Node is the proposer's node ID.
	Node ring.NodeID
}

// Compare orders ballots by counter and then by node, returning -1, 0 or +1.
func (b Ballot) Compare(o Ballot) int {
	return cmp.Or(cmp.Compare(b.Counter, o.Counter), b.Node.Compare(o.Node))
}

// IsZero reports whether b is the zero value, meaning no ballot.
func (b Ballot) IsZero() bool { return b == Ballot{} }

// String formats the ballot as "counter by node".
func (b Ballot) String() string { return fmt.Sprintf("%d by %v", b.Counter, b.Node) }
