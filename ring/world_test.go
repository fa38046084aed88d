package ring

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
)

const (
	worldNodes     = 6
	worldRegisters = 4 // one token each; also the maximum number of partitions
	worldEpochs    = 48
)

// disabledRules selects the protocol rules that a simulation disables.
type disabledRules struct {
	fence, changed, streamFence       bool // skip or weaken the replicas' epoch check
	readOld, readNew                  bool // in a joint epoch only one layout's quorum is read
	oneSource, retainedOwnersSkip     bool
	writeQuorumSources                bool // use only enough sources to intersect every write quorum
	commitUnfenced, commitIncomplete  bool
	dropEarly, keepSources, reuseName bool
	globalMajority                    bool // use global majorities in place of per-datacenter quorums
	staleGroup, staleStreams, oldSize bool // these apply when a bucket's N changes
}

// world simulates a small cluster that rebalances while clients read and write a few keys
// (registers). A register's value is the set of all writes that it has received, so later writes
// cannot hide a lost one: a write counts as lost as soon as some quorum misses it.
type world struct {
	r                *rand.Rand
	q                Quorums
	disabled         disabledRules
	log              history
	sets             [][worldRegisters][2]uint // by epoch: the owners in both layouts
	nodes            []worldNode
	ops              []operation
	written          [worldRegisters]int
	acked            [2][worldRegisters]uint64           // acknowledged writes, by coordinator datacenter (0 if only one)
	ackedAt          [worldRegisters][worldEpochs]uint64 // acknowledged writes, by the epoch they were planned at
	observed         [2][worldRegisters]uint64           // like acked, for writes returned by reads, acknowledged or not
	pool             [][worldRegisters][]uint16          // owner lists for new layouts; few, so that layouts recur
	ownerSetsByID    []uint                              // owner sets by ID; replaces origins under reuseName
	version          uint64
	sizes            []int     // candidate values of N; nil disables resizing
	dcReplicaChoices []Centers // candidate per-datacenter replica counts
	partitionedNode  int       // the partitioned node; none if >= worldNodes
	commits          int
	reads            int
	violation        string // the first invariant violation
	checkDrops       bool   // also fail if a drop leaves an owner without a write that it should have
}

type worldNode struct {
	epoch        int
	data         [worldRegisters]uint64
	complete     [worldRegisters]uint64 // bitmask of fully streamed origins
	streamedFrom [worldRegisters]uint   // bitmask of sources streamed so far
	streamEpoch  [worldRegisters]int    // epoch of the last stream
	streamOrigin [worldRegisters]uint64 // origin of the last stream
}

// operation is an in-flight put or get. Its messages may be delayed arbitrarily.
type operation struct {
	read             bool
	coordinatorIndex int
	epoch            int
	register         int
	write            uint64
	answered         uint   // bitmask of nodes that responded
	seen             uint64 // union of the read responses
	seenByAll        uint64 // intersection of the read responses
	repairing        bool   // the quorum's responses differed, and read repair is in progress
	repairAcks       uint   // bitmask of nodes that acknowledged the read repair
	want             uint64 // writes that were acknowledged or read before this read began
}

func newWorld(seed uint64, q Quorums, off disabledRules, sizes ...int) *world {
	r := rand.New(rand.NewPCG(seed, 81))
	w := &world{r: r, q: q, disabled: off, sizes: sizes, nodes: make([]worldNode, worldNodes), partitionedNode: r.IntN(2 * worldNodes)}
	var members []Member
	for i := range worldNodes {
		members = append(members, Member{ID: worldID(i), Weight: 1, Zone: w.zone(i)})
	}
	for range 3 {
		var rows [worldRegisters][]uint16
		for k := range rows {
			if rows[k] = w.randomOwnerList(); k > 0 && len(w.pool) > 0 && r.IntN(3) > 0 {
				rows[k] = w.pool[0][k] // most rebalances affect one register
			}
		}
		w.pool = append(w.pool, rows)
	}
	partitions := 1 << r.IntN(3)
	w.log = history{Genesis(newLayout(0, members, partitions, w.ownerListLen(), w.rows(w.pool[0], partitions, w.ownerListLen())))}
	w.recordOwnerSets()
	return w
}

func worldID(i int) NodeID { return NodeID{byte(i + 1)} }

func worldIndex(id NodeID) int { return int(id[0]) - 1 }

func setOf(ids []NodeID) (set uint) {
	for _, id := range ids {
		set |= 1 << worldIndex(id)
	}
	return set
}

// recordOwnerSets records the owner sets of the latest epoch.
func (w *world) recordOwnerSets() {
	e := w.log.last()
	var sets [worldRegisters][2]uint
	for k := range sets {
		p := e.PartitionOf(registerToken(k))
		sets[k] = [2]uint{setOf(e.Owners(p, w.bucketGroup(e))), setOf(e.NextOwners(p, w.bucketGroup(e)))}
	}
	w.sets = append(w.sets, sets)
}

// randomOwnerList returns a random owner list, or one from the previous layout with one owner replaced.
func (w *world) randomOwnerList() []uint16 {
	row := make([]uint16, 0, worldNodes)
	for _, i := range w.r.Perm(worldNodes) {
		row = append(row, uint16(i))
	}
	if len(w.pool) > 0 && w.r.IntN(2) == 0 {
		row = slices.Clone(w.pool[len(w.pool)-1][w.r.IntN(worldRegisters)])
		i, j := w.r.IntN(w.q.N), w.q.N+w.r.IntN(worldNodes-w.q.N)
		row[i], row[j] = row[j], row[i]
	}
	return row
}

// rows returns the flattened owner lists for the given number of partitions.
func (w *world) rows(from [worldRegisters][]uint16, partitions, replicas int) (owners []uint16) {
	for p := range partitions {
		owners = append(owners, from[p*worldRegisters/partitions][:replicas]...)
	}
	return owners
}

// randomRegister returns a random register index, biased toward 0.
func (w *world) randomRegister() int { return max(0, w.r.IntN(3*worldRegisters)-2*worldRegisters) }

func registerToken(k int) Token { return Token(k) << 62 }

func (w *world) canReach(i, j int) bool {
	return i == j || i != w.partitionedNode && j != w.partitionedNode
}

// accept runs node i's epoch check and reports whether the node serves the request.
func (w *world) accept(i, epoch, k int, pull bool) bool {
	n := &w.nodes[i]
	if epoch > n.epoch && !(pull && w.disabled.streamFence) {
		n.epoch = epoch
	}
	e := w.log[n.epoch]
	switch {
	case w.disabled.fence || pull && w.disabled.streamFence:
		return true
	case w.disabled.changed:
		return w.sets[epoch][k] == w.sets[n.epoch][k]
	}
	return w.passesEpochCheck(e, epoch, e.PartitionOf(registerToken(k)), pull)
}

func (w *world) start(read bool) {
	if len(w.ops) == 8 {
		at := w.r.IntN(len(w.ops))
		w.ops = slices.Delete(w.ops, at, at+1)
	}
	k := w.randomRegister()
	by := w.r.IntN(worldNodes)
	op := operation{read: read, register: k, coordinatorIndex: by, epoch: w.nodes[by].epoch, seenByAll: math.MaxUint64, want: w.requiredWrites(by, k)}
	if !read {
		if w.written[k] == 64 {
			return
		}
		op.write = 1 << w.written[k]
		w.written[k]++
	}
	w.ops = append(w.ops, op)
}

// deliver delivers w.ops[at] to node i, and completes the operation if it has reached its quorums.
func (w *world) deliver(at, i int) {
	op := &w.ops[at]
	old, next := w.sets[op.epoch][op.register][0], w.sets[op.epoch][op.register][1]
	n := w.replicas(w.log[op.epoch])
	switch {
	case op.read && w.disabled.readOld:
		next, n[1] = old, n[0]
	case op.read && w.disabled.readNew:
		old, n[0] = next, n[1]
	}
	answered := &op.answered
	if op.repairing {
		answered = &op.repairAcks
	}
	if (old|next)&^*answered&(1<<i) == 0 || !w.canReach(op.coordinatorIndex, i) || !w.accept(i, op.epoch, op.register, false) {
		return
	}
	*answered |= 1 << i
	data := &w.nodes[i].data[op.register]
	need := func(n int) int { return resolveLevel(w.q.W, n) }
	switch {
	case !op.read:
		*data |= op.write
	case op.repairing:
		*data |= op.seen
		need = w.readRepairQuorum
	default:
		op.seen |= *data
		op.seenByAll &= *data
		need = func(n int) int { return resolveLevel(w.q.R, n) }
	}
	if !containsQuorum(*answered, old, need(n[0]), op.coordinatorIndex) || !containsQuorum(*answered, next, need(n[1]), op.coordinatorIndex) {
		return
	}
	switch {
	case !op.read:
		w.acked[w.datacenterIndex(op.coordinatorIndex)][op.register] |= op.write
		w.ackedAt[op.register][op.epoch] |= op.write
	case !op.repairing && op.seenByAll != op.seen:
		op.repairing = true
		return
	default:
		w.reads++
		if op.want&^op.seen != 0 {
			w.violation = fmt.Sprintf("a read of register %d at epoch %d misses an acknowledged or previously read write", op.register, op.epoch)
		}
		if 2*resolveLevel(w.q.R, n[0]) > n[0] && 2*resolveLevel(w.q.R, n[1]) > n[1] || IsPerDatacenter(w.q.R) && w.q.R != LocalOne { // otherwise reads are not monotonic, even without a rebalance
			w.observed[w.datacenterIndex(op.coordinatorIndex)][op.register] |= op.seen
		}
	}
	w.ops = slices.Delete(w.ops, at, at+1)
}

// readRepairQuorum returns how many of n owners must store a value before a read returns it.
func (w *world) readRepairQuorum(n int) int {
	if r := resolveLevel(w.q.R, n); r != 1 && !IsPerDatacenter(r) {
		return n - r + 1
	}
	return resolveLevel(w.q.R, n)
}

// resolveLevel returns the number of responses that level requires from n owners. Datacenter-aware levels
// are returned unchanged.
func resolveLevel(level, n int) int {
	if IsPerDatacenter(level) {
		return level
	}
	return RequiredResponses(level, n)
}

// streamRegister streams register k from source node s to node t.
func (w *world) streamRegister(t, s, k int) {
	n := &w.nodes[t]
	e := w.log[n.epoch]
	p := e.PartitionOf(registerToken(k))
	pull, ok := e.Pull(worldID(t), p, w.rebalanceQuorums(e))
	name := w.completionID(e, p, pull.Origin)
	if !ok || n.complete[k]>>name&1 != 0 || setOf(pull.Sources)>>s&1 == 0 || !w.canReach(t, s) || !w.accept(s, n.epoch, k, true) {
		return
	}
	if e.Changed(p, w.bucketGroup(e)) > uint64(n.streamEpoch[k]) && !(w.disabled.keepSources && n.streamOrigin[k] == pull.Origin) {
		n.streamedFrom[k] = 0
	}
	n.streamEpoch[k], n.streamOrigin[k] = n.epoch, pull.Origin
	n.streamedFrom[k] |= 1 << s
	if w.bucketGroup(w.log[w.nodes[s].epoch]) == w.bucketGroup(e) { // otherwise the source omits the bucket, which has left the group
		n.data[k] |= w.nodes[s].data[k]
	}
	switch {
	case w.disabled.oneSource:
		pull.Need = 1
	case w.disabled.writeQuorumSources:
		pull.Need = clampQuorum(len(pull.Sources), len(pull.Sources)-resolveLevel(w.q.W, w.replicas(e)[0])+1)
	}
	if popCount(n.streamedFrom[k]) >= pull.Need {
		n.complete[k] |= 1 << name
	}
}

// advanceRebalance begins, commits or aborts a rebalance.
func (w *world) advanceRebalance() {
	last := w.log.last()
	switch {
	case len(w.log) == worldEpochs:
	case !last.Joint():
		w.version++
		w.log.begin(w.layout(last.Base), w.resizes(last)...)
	case w.r.IntN(25) == 0:
		w.log.end(false)
	case len(last.MayCommit(w.rebalanceQuorums(last), w.facts(last))) == 0:
		w.log.end(true)
		w.commits++
	}
}

func (w *world) layout(l *Layout) *Layout {
	partitions := l.Partitions()
	if partitions < worldRegisters && w.r.IntN(4) == 0 {
		partitions *= 2
		if w.r.IntN(2) == 0 {
			split, err := Split(l, partitions, w.version)
			if err != nil {
				panic(err) // the test generates only valid input
			}
			return split
		}
	}
	replicas := w.ownerListLen()
	if w.sizes != nil {
		return newLayout(w.version, l.members, partitions, replicas, w.rows(w.pool[w.r.IntN(len(w.pool))], partitions, replicas))
	}
	if least := max(1, w.q.R, w.q.W); w.r.IntN(5) == 0 {
		replicas = least + w.r.IntN(w.q.N-least+1) // a cluster that has too few nodes for N
	}
	return newLayout(w.version, l.members, partitions, replicas, w.rows(w.pool[w.r.IntN(len(w.pool))], partitions, replicas))
}

func popCount(set uint) (n int) {
	for ; set != 0; set &= set - 1 {
		n++
	}
	return n
}

// run executes random steps and stops early on an invariant violation. The seed determines the mix
// of step kinds.
func (w *world) run(steps int) {
	weights := [...]int{1 + w.r.IntN(6), 1 + w.r.IntN(8), 10 + w.r.IntN(30), w.r.IntN(8), 10 + w.r.IntN(60), 3 + w.r.IntN(12), w.r.IntN(10), w.r.IntN(2)}
	if w.r.IntN(3) == 0 {
		weights[3] = 0 // epochs spread only through requests
	}
	sum := 0
	for _, weight := range weights {
		sum += weight
	}
	for ; steps > 0 && w.violation == ""; steps-- {
		x, kind := w.r.IntN(sum), 0
		for x >= weights[kind] {
			x -= weights[kind]
			kind++
		}
		w.step(kind)
	}
}

func (w *world) step(kind int) {
	i, k := w.r.IntN(worldNodes), w.randomRegister()
	switch kind {
	case 0, 1:
		w.start(kind == 1)
	case 2:
		if len(w.ops) > 0 {
			w.deliver(w.r.IntN(len(w.ops)), i)
		}
	case 3:
		if i != w.partitionedNode {
			w.nodes[i].epoch += w.r.IntN(len(w.log) - w.nodes[i].epoch)
		}
	case 4:
		s := w.r.IntN(worldNodes)
		for k := range worldRegisters {
			w.streamRegister(i, s, k)
		}
	case 5:
		if w.advanceRebalance(); len(w.log) > len(w.sets) {
			w.recordOwnerSets()
			w.check()
		}
	case 6:
		w.drop(i, k)
	case 7:
		w.partitionedNode = w.r.IntN(2 * worldNodes)
	}
}
