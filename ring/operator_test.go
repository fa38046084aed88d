package ring

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
)

// changeGenerator generates realistic topology changes, one at a time. It sometimes aborts a rebalance and
// then retries it.
type changeGenerator struct {
	r              *rand.Rand
	members        []Member
	version        uint64
	abortedLayout  *Layout // target of the last rebalance, if it was aborted
	spareMembers   []Member
	buckets        []Resize // buckets to resize, with their original N
	useDatacenters bool     // use datacenters and per-datacenter replica counts
}

func newChangeGenerator(r *rand.Rand) *changeGenerator {
	all := testMembers(r, 14, 1+r.IntN(4))
	n := 1 + r.IntN(6)
	return &changeGenerator{r: r, members: slices.Clone(all[:n]), spareMembers: all[n:]}
}

// nextLayout returns a random target layout. It adds, removes or replaces a node, changes a weight, a
// zone or the length of the owner lists, splits partitions, or retries the last aborted layout.
func (o *changeGenerator) nextLayout(e *Epoch) *Layout {
	prev := e.Base
	o.version++
	if again := o.abortedLayout; again != nil && again.Partitions() >= prev.Partitions() && again.Version() > prev.Version() && o.r.IntN(2) == 0 {
		return again
	}
	members := slices.Clone(prev.Members())
	i := o.r.IntN(len(members))
	switch kind := o.r.IntN(7); {
	case kind == 0 && len(o.spareMembers) > 0:
		members = append(members, o.takeSpare())
	case kind == 1 && len(members) > 1:
		members = slices.Delete(members, i, i+1)
	case kind == 2 && len(o.spareMembers) > 0:
		members[i] = o.takeSpare()
	case kind == 3:
		members[i].Weight = 1 + o.r.Uint32N(5)
	case kind == 4:
		members[i].Zone = fmt.Sprintf("z%d", o.r.IntN(5))
		if o.useDatacenters {
			members[i].Zone = fmt.Sprintf("d%d/", o.r.IntN(4))
			if from := Datacenter(prev.Members()[i].Zone); prev.NodesIn(from) == 1 && prev.NodesIn(Datacenter(members[i].Zone)) == 0 {
				members[i].Zone = prev.Members()[i].Zone // the oracles would mistake a datacenter rename for a move
			}
		}
	case kind == 5 && prev.Partitions() < 16:
		l, err := Split(prev, prev.Partitions()<<(1+o.r.IntN(2)), o.version)
		if err != nil {
			panic(err) // the test generates only valid input
		}
		return l
	}
	l, err := Plan(PlanInput{Members: members, Partitions: prev.Partitions(), Replicas: 1 + o.r.IntN(min(MaxReplicas, len(members))),
		Previous: prev, Version: o.version})
	if err != nil {
		panic(err) // the test generates only valid input
	}
	if o.r.IntN(4) == 0 && l.Partitions() < 16 { // split and move at once: valid, though the planner never does it
		l, err = Split(l, 2*l.Partitions(), o.version)
		if err != nil {
			panic(err) // the test generates only valid input
		}
	}
	return l
}

// randomResizes returns replication changes for a random subset of the buckets.
func (o *changeGenerator) randomResizes(e *Epoch) (out []Resize) {
	for _, b := range o.buckets {
		if b.To = 1 + o.r.IntN(MaxReplicas); o.useDatacenters && o.r.IntN(3) > 0 {
			b.Centers = randomDCReplicas(o.r)
			b.To = b.Centers.Replicas()
		}
		own, _ := e.Resized(e.Column(b.Bucket, b.Made))
		if o.r.IntN(3) == 0 && (b.To != e.Replicas(e.Column(b.Bucket, b.Made)) || !maps.Equal(b.Centers, own.Centers)) {
			out = append(out, b)
		}
	}
	return out
}

func (o *changeGenerator) takeSpare() Member {
	m := o.spareMembers[0]
	o.spareMembers = o.spareMembers[1:]
	return m
}

func (o *changeGenerator) generateHistory(epochs int) epochHistory {
	first, err := Plan(PlanInput{Members: o.members, Partitions: 1 << o.r.IntN(3), Replicas: 1 + o.r.IntN(len(o.members))})
	if err != nil {
		panic(err) // the test generates only valid input
	}
	h := epochHistory{Genesis(first)}
	for len(h) < epochs {
		if e := h.last(); !e.Joint() {
			h.beginRebalance(o.nextLayout(e), o.randomResizes(e)...)
			continue
		}
		o.abortedLayout = nil
		commit := o.r.IntN(5) < 3
		if !commit {
			o.abortedLayout = h.last().Next
		}
		h.endRebalance(commit)
	}
	return h
}

// numOracleCells is the number of equal token ranges (cells) that the oracle tracks. It is at least
// the partition count of every generated layout, so a cell never spans two partitions.
const numOracleCells = 32

func cellToken(c int) Token { return Token(c) << (64 - 5) }

// ownerOracle stores the owner sets of every epoch as bitmasks.
type ownerOracle struct {
	epochs      epochHistory
	ownerSets   [][numOracleCells][MaxReplicas][2]uint32 // by epoch
	lastChanged [][numOracleCells][MaxReplicas]uint64    // by epoch: when the sets of a cell last changed
}

func newOwnerOracle(h epochHistory) *ownerOracle {
	o := &ownerOracle{
		epochs:      h,
		ownerSets:   make([][numOracleCells][MaxReplicas][2]uint32, len(h)),
		lastChanged: make([][numOracleCells][MaxReplicas]uint64, len(h)),
	}
	set := newOwnerMaskFunc()
	for i, e := range h {
		for c := range numOracleCells {
			for n := range MaxReplicas {
				sets := &o.ownerSets[i][c][n]
				sets[0] = set(e.Base, c, n+1)
				if sets[1] = sets[0]; e.Joint() {
					sets[1] = set(e.Next, c, n+1)
				}
				for k := 1; k <= i; k++ {
					if o.ownerSets[k][c][n] != o.ownerSets[k-1][c][n] {
						o.lastChanged[i][c][n] = uint64(k)
					}
				}
			}
		}
	}
	return o
}

// newOwnerMaskFunc returns a function that computes the bitmask of a cell's owners.
func newOwnerMaskFunc() func(l *Layout, c, n int) uint32 {
	bits := newNodeMaskFunc()
	return func(l *Layout, c, n int) uint32 { return bits(l, l.Owners(l.PartitionOf(cellToken(c)), n)) }
}

// newNodeMaskFunc returns a function that converts nodes to a bitmask. A node gets a different bit when it
// changes datacenter.
func newNodeMaskFunc() func(*Layout, []NodeID) uint32 {
	type placed struct {
		id         NodeID
		datacenter string
	}
	bit := make(map[placed]uint32)
	return func(l *Layout, nodes []NodeID) (bits uint32) {
		for _, id := range nodes {
			at := placed{id: id}
			at.datacenter, _ = l.DatacenterOf(id)
			if _, known := bit[at]; !known {
				if bit[at] = 1 << len(bit); bit[at] == 0 {
					panic("more nodes than bits")
				}
			}
			bits |= bit[at]
		}
		return bits
	}
}

// lastChangeEpoch returns the last epoch up to i in which the owner sets of cell c changed.
func (o *ownerOracle) lastChangeEpoch(i, c, n int) uint64 { return o.lastChanged[i][c][n-1] }

// originEpoch returns the epoch since which an owner set of epoch i has been continuously active. side
// is 0 for the base layout and 1 for the next.
func (o *ownerOracle) originEpoch(i, c, n, side int) uint64 {
	set := o.ownerSets[i][c][n-1][side]
	for i > 0 && slices.Contains(o.ownerSets[i-1][c][n-1][:], set) {
		i--
	}
	return uint64(i)
}
