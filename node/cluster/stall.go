package cluster

import (
	"time"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/ring"
)

// maxDiskStall is how long a disk may stall before its node reports a problem. Peers report their
// own stalls much earlier, so by then the node knows whether the others are affected too.
const maxDiskStall = 10 * time.Second

const diskStalledReason = "the node's disk is stalled: writes are not completing in time"

// DiskProblem returns a reason if the local disk has been stalled for too long, or "".
func (s *ServingStatus) DiskProblem() string {
	if s.store.Stalls().Duration() < maxDiskStall {
		return ""
	}
	return diskStalledReason
}

// WithdrawIfStalled decides whether the node stops serving because of its disk. It does so only
// while a majority of the members can take over. Otherwise, a fault of shared storage would take
// down all nodes, although they can still serve reads.
func (s *ServingStatus) WithdrawIfStalled(v *View) {
	canTakeOver := func(id ring.NodeID) bool {
		return id != v.self && !v.isDiskStalled(id) && v.Health(id) != coordinator.Down
	}
	s.withdrawn.Store(s.DiskProblem() != "" && v.isMajority(canTakeOver))
}
