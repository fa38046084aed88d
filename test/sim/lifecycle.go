package sim

import (
	"bytes"
	"slices"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// activate starts an idle node on its current disk.
func (in *injector) activate(i int) {
	m := in.c.members[i]
	m.mu.Lock()
	m.inactive = false
	m.mu.Unlock()
	in.mu.Lock()
	held := in.heldDown[i]
	in.mu.Unlock()
	if !held { // otherwise it starts when the fault heals
		in.tryStart(i)
	}
}

// deactivate crashes a node and keeps it down.
func (in *injector) deactivate(i int) {
	m := in.c.members[i]
	for down := false; !down; {
		m.mu.Lock()
		m.inactive = true
		down = m.node == nil && !m.starting
		m.mu.Unlock()
		if !down {
			in.crash(i, 0)
			time.Sleep(10 * time.Millisecond) // it may be about to start
		}
	}
}

// destroy crashes a node, keeps it down and wipes its disk.
func (in *injector) destroy(i int) {
	in.deactivate(i)
	in.trace.add(hostID(i), "is lost, with its disk")
	in.recordDiskLoss(i, false)
	in.wipeDisk(i)
}

// wipeDisk gives a stopped node an empty disk.
func (in *injector) wipeDisk(i int) {
	m := in.c.members[i]
	m.disk.replace(nil)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.id = ring.NodeID{}
}

// pickSpareNode returns a node that can join, or -1 if there is none. It wipes the disk of a former member.
func (in *injector) pickSpareNode(members []int) int {
	for i, m := range in.c.members {
		if slices.Contains(members, i) {
			continue
		}
		m.mu.Lock()
		idle, runs, left := m.inactive, m.node != nil, m.hasLeft
		m.mu.Unlock()
		if idle && left {
			in.wipeDisk(i)
			m.mu.Lock()
			m.hasLeft = false
			m.mu.Unlock()
		}
		if idle || runs {
			return i
		}
	}
	return -1
}

// lostMembers returns the members whose disks are permanently lost, including departing members
// that had not finished their handoff.
func (in *injector) lostMembers(view *pb.DescribeRingResponse) (out []*pb.RingMember) {
	for _, m := range view.GetMembers() {
		if !slices.ContainsFunc(in.c.members, func(at *member) bool {
			at.mu.Lock()
			defer at.mu.Unlock()
			return bytes.Equal(at.id[:], m.GetId())
		}) {
			out = append(out, m)
		}
	}
	return out
}

// markDeparted marks a node that left the cluster as idle. Its disk is kept for the final checks.
func (in *injector) markDeparted(i int) {
	m := in.c.members[i]
	m.mu.Lock()
	m.inactive, m.hasLeft = true, true
	m.mu.Unlock()
	in.mu.Lock()
	defer in.mu.Unlock()
	in.numDeparted++
	in.trace.add(hostID(i), "has left the cluster")
}
