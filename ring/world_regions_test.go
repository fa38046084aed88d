package ring

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

const numRegions, nodesPerRegion = 3, 4

func regionMask(region int) uint { return (1<<nodesPerRegion - 1) << (region * nodesPerRegion) }

// regionalLevel is a consistency level and, for LocalQuorum, the coordinator's region.
type regionalLevel struct{ level, region int }

var regionalLevels = []regionalLevel{{LocalQuorum, 0}, {LocalQuorum, 1}, {LocalQuorum, 2}, {level: EachQuorum}, {level: Majority}}

// isMetBy reports whether the nodes include a quorum of the owners.
func (l regionalLevel) isMetBy(nodes, owners uint) bool {
	hasMajority := func(of uint) bool { return 2*popCount(nodes&of) > popCount(of) }
	switch l.level {
	case Majority:
		return hasMajority(owners)
	case LocalQuorum:
		return hasMajority(owners & regionMask(l.region))
	}
	for region := range numRegions {
		if local := owners & regionMask(region); local != 0 && !hasMajority(local) {
			return false
		}
	}
	return true
}

// regionModel rebalances one partition of a LocalQuorum bucket over three regions, while arbitrary nodes are taken
// for dead. Those nodes keep serving at old epochs. Requests use every level that promises an overlap.
type regionModel struct {
	r      *rand.Rand
	epochs epochHistory
	owners [][2]uint // by epoch: the owners in both layouts
	nodes  [numRegions * nodesPerRegion]struct{ epoch, streamed uint64 }
	writes []regionalWrite
	silent uint

	// Each of these disables a rule.
	omitAnySources, omitMajorityOfSources, commitWithoutRegion, commitWithoutMajority bool

	commitsWithoutRegion int
}

type regionalWrite struct {
	epoch        uint64
	acks, copies uint
}

func newRegionModel(seed uint64) *regionModel {
	m := &regionModel{r: rand.New(rand.NewPCG(seed, 3))}
	var members []Member
	var list []uint16
	for i := range m.nodes {
		members = append(members, Member{ID: simNodeID(i), Weight: 1, Zone: fmt.Sprintf("%c/", 'a'+i/nodesPerRegion)})
	}
	for region, n := range [][]int{{3, 3, 1}, {3, 2, 2}, {2, 2, 2}, {3, 1, 1}}[seed%4] {
		for i := range n {
			list = append(list, uint16(region*nodesPerRegion+i))
		}
	}
	m.epochs = epochHistory{Genesis(newLayout(0, members, 1, len(list), list))}
	m.recordOwners()
	return m
}

func (m *regionModel) quorums() Quorums {
	return Quorums{m.epochs[0].Base.Replicas(), LocalQuorum, LocalQuorum}
}

func (m *regionModel) recordOwners() {
	e, group := m.epochs.last(), m.quorums().N
	m.owners = append(m.owners, [2]uint{nodeMask(e.Owners(0, group)), nodeMask(e.NextOwners(0, group))})
}

// contact sends a request at an epoch to the nodes, and returns those that serve it. Every epoch changes the owners.
func (m *regionModel) contact(nodes uint, epoch uint64) (served uint) {
	for i := range m.nodes {
		if n := &m.nodes[i]; nodes>>i&1 == 1 && n.epoch <= epoch {
			n.epoch, served = epoch, served|1<<i
		}
	}
	return served
}

func (m *regionModel) write() {
	i := m.r.IntN(len(m.nodes))
	if len(m.writes) == 0 || m.r.IntN(2) == 0 {
		m.writes = append(m.writes, regionalWrite{epoch: m.nodes[i].epoch})
	}
	w := &m.writes[len(m.writes)-1-m.r.IntN(min(len(m.writes), 3))]
	targets := (m.owners[w.epoch][0] | m.owners[w.epoch][1]) & m.r.Uint()
	if w.epoch == m.epochs.last().Number && m.r.IntN(4) > 0 {
		targets &^= m.silent // so that they stay at an old epoch
	}
	served := m.contact(targets, w.epoch)
	w.acks, w.copies = w.acks|served, w.copies|served
}

func (m *regionModel) stream() {
	i, e, q := m.r.IntN(len(m.nodes)), m.epochs.last(), m.quorums()
	pull, ok := e.Pull(simNodeID(i), 0, q)
	if !ok || m.silent>>i&1 == 1 || m.nodes[i].streamed == pull.Origin {
		return
	}
	read := nodeMask(pull.Sources) &^ m.silent &^ (m.r.Uint() & m.r.Uint() & m.r.Uint())
	unread := slices.DeleteFunc(slices.Clone(pull.Sources), func(id NodeID) bool { return read>>simNodeIndex(id)&1 == 1 })
	covers := m.omitAnySources || e.CoversDatacenters(simNodeID(i), 0, q.N, unread, func(NodeID) bool { return false })
	enough := m.omitMajorityOfSources || popCount(read) >= e.CoveringSourcesNeeded(0, q)
	if popCount(read) < pull.Need && !(covers && enough) {
		return
	}
	m.contact(read|1<<i, e.Number)
	for k := range m.writes {
		if m.writes[k].copies&read != 0 {
			m.writes[k].copies |= 1 << i
		}
	}
	m.nodes[i].streamed = pull.Origin
}

// beginRebalance replaces an owner, usually within its region.
func (m *regionModel) beginRebalance() {
	e := m.epochs.last()
	var list []uint16
	for _, id := range e.Owners(0, m.quorums().N) {
		list = append(list, uint16(simNodeIndex(id)))
	}
	for {
		at, with := m.r.IntN(len(list)), uint16(m.r.IntN(len(m.nodes)))
		if !slices.Contains(list, with) && (with/nodesPerRegion == list[at]/nodesPerRegion || m.r.IntN(12) == 0) {
			list[at] = with
			break
		}
	}
	m.epochs.beginRebalance(newLayout(e.Number+1, e.Base.members, 1, len(list), list))
}

func (m *regionModel) mayCommit() bool {
	e := m.epochs.last()
	facts := Facts{
		Epoch:    func(id NodeID) uint64 { return m.nodes[simNodeIndex(id)].epoch },
		Complete: func(id NodeID, _, _ int, origin uint64) bool { return m.nodes[simNodeIndex(id)].streamed == origin },
	}
	needsAllRegions := len(e.MayCommit(m.quorums(), facts)) > 0
	facts.Down = func(id NodeID) bool { return m.silent>>simNodeIndex(id)&1 == 1 }
	for _, b := range e.MayCommit(m.quorums(), facts) {
		isOverall := b.Have+len(b.Missing) == m.quorums().N
		if !(isOverall && m.commitWithoutMajority) && !(!isOverall && m.commitWithoutRegion) {
			return false
		}
	}
	if needsAllRegions {
		m.commitsWithoutRegion++
	}
	return true
}

// advance begins, aborts or commits a rebalance, and reports whether it did.
func (m *regionModel) advance() bool {
	switch {
	case !m.epochs.last().Joint():
		m.beginRebalance()
	case m.r.IntN(40) == 0:
		m.epochs.endRebalance(false)
	case m.mayCommit():
		m.epochs.endRebalance(true)
	default:
		return false
	}
	m.recordOwners()
	return true
}

// staleRead describes a read that could now miss an acknowledged write, or returns "".
func (m *regionModel) staleRead() string {
	isQuorum := func(l regionalLevel, nodes uint, epoch uint64) bool {
		return l.isMetBy(nodes, m.owners[epoch][0]) && l.isMetBy(nodes, m.owners[epoch][1])
	}
	for epoch := range uint64(len(m.epochs)) {
		var serving uint
		for i, n := range m.nodes {
			if n.epoch <= epoch {
				serving |= 1 << i
			}
		}
		for _, read := range regionalLevels {
			if !isQuorum(read, serving, epoch) {
				continue
			}
			for _, w := range m.writes {
				if !isQuorum(read, serving&^w.copies, epoch) {
					continue
				}
				for _, written := range regionalLevels {
					overlaps := read == written || read.level == EachQuorum || written.level == EachQuorum
					if overlaps && isQuorum(written, w.acks, w.epoch) {
						return fmt.Sprintf("a read at %v in epoch %d misses a write at %v in epoch %d", read, epoch, written, w.epoch)
					}
				}
			}
		}
	}
	return ""
}

func (m *regionModel) run() (violation string) {
	for step := 0; step < 600 && violation == ""; step++ {
		switch x := m.r.IntN(60); {
		case x == 0:
			m.silent = regionMask(m.r.IntN(numRegions+1)) | m.r.Uint()&m.r.Uint()&m.r.Uint()
		case x < 12:
			m.write()
		case x < 52:
			m.stream()
		case m.advance():
			violation = m.staleRead()
		}
	}
	return violation
}

func TestRebalancesWithoutARegionLoseNoWrites(t *testing.T) {
	commits := 0
	for seed := range uint64(300) {
		m := newRegionModel(seed)
		if violation := m.run(); violation != "" {
			t.Fatalf("seed %d: %s", seed, violation)
		}
		commits += m.commitsWithoutRegion
	}
	if t.Logf("%d commits without a region", commits); commits < 200 {
		t.Error("too few commits for adequate coverage")
	}
}

func TestEveryRuleForSilentRegionsIsNeeded(t *testing.T) {
	for name, disable := range map[string]func(*regionModel){
		"a changed region is no source":       func(m *regionModel) { m.omitAnySources = true },
		"the sources are no majority":         func(m *regionModel) { m.omitMajorityOfSources = true },
		"a changed region does not confirm":   func(m *regionModel) { m.commitWithoutRegion = true },
		"the complete owners are no majority": func(m *regionModel) { m.commitWithoutMajority = true },
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(3000) {
				m := newRegionModel(seed)
				disable(m)
				if violation := m.run(); violation != "" {
					t.Logf("seed %d: %s", seed, violation)
					return
				}
			}
			t.Error("disabling the rule violated no invariant")
		})
	}
}
