package ring

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
)

const (
	numSimNodes     = 6
	numSimRegisters = 4 // one token each; also the maximum number of partitions
	maxSimEpochs    = 48
)

// disabledRules selects the protocol rules that a simulation disables.
type disabledRules struct {
	skipEpochCheck, compareOwnerSets, skipStreamEpochCheck bool // skip or weaken the replicas' epoch check
	readOnlyOldLayout, readOnlyNewLayout                   bool // in a joint epoch only one layout's quorum is read
	streamFromOneSource, retainedOwnersSkipStream          bool
	// Use only enough sources to intersect every write quorum.
	writeQuorumSources                             bool
	commitWithoutOldOwners, commitBeforeStreamed   bool
	dropEarly, keepStaleSources, reuseCompletionID bool
	// Use global majorities in place of per-datacenter quorums.
	globalMajority                              bool
	serveStaleGroup, serveStaleStreams, useOldN bool // these apply when a bucket's N changes
}

// simulation simulates a small cluster that rebalances while clients read and write a few keys
// (registers). A register's value is the set of all writes that it has received, so later writes
// cannot hide a lost one: a write counts as lost as soon as some quorum misses it.
type simulation struct {
	r           *rand.Rand
	quorums     Quorums
	disabled    disabledRules
	epochs      epochHistory
	ownerSets   [][numSimRegisters][2]uint // by epoch: the owners in both layouts
	nodes       []simNode
	ops         []operation
	writeCounts [numSimRegisters]int
	// Acknowledged writes, by coordinator datacenter (0 if only one).
	ackedWrites        [2][numSimRegisters]uint64
	ackedWritesByEpoch [numSimRegisters][maxSimEpochs]uint64 // acknowledged writes, by the epoch they were planned at
	// Like ackedWrites, for writes returned by reads, acknowledged or not.
	observedWrites [2][numSimRegisters]uint64
	ownerListPool  [][numSimRegisters][]uint16 // owner lists for new layouts; few, so that layouts recur
	// Owner sets by ID; replaces origins under reuseCompletionID.
	ownerSetsByID    []uint
	layoutVersion    uint64
	replicaChoices   []int     // candidate values of N; nil disables resizing
	dcReplicaChoices []Centers // candidate per-datacenter replica counts
	partitionedNode  int       // the partitioned node; none if >= numSimNodes
	commits          int
	reads            int
	violation        string // the first invariant violation
	checkDrops       bool   // also fail if a drop leaves an owner without a write that it should have
}

type simNode struct {
	epoch           int
	data            [numSimRegisters]uint64
	streamedOrigins [numSimRegisters]uint64 // bitmask of fully streamed origins
	streamedFrom    [numSimRegisters]uint   // bitmask of sources streamed so far
	streamEpoch     [numSimRegisters]int    // epoch of the last stream
	streamOrigin    [numSimRegisters]uint64 // origin of the last stream
}

// operation is an in-flight put or get. Its messages may be delayed arbitrarily.
type operation struct {
	isRead           bool
	coordinatorIndex int
	epoch            int
	register         int
	writeBit         uint64
	responders       uint   // bitmask of nodes that responded
	seenByAny        uint64 // union of the read responses
	seenByAll        uint64 // intersection of the read responses
	repairing        bool   // the quorum's responses differed, and read repair is in progress
	repairAcks       uint   // bitmask of nodes that acknowledged the read repair
	requiredWrites   uint64 // writes that were acknowledged or read before this read began
}

func newSimulation(seed uint64, q Quorums, off disabledRules, sizes ...int) *simulation {
	r := rand.New(rand.NewPCG(seed, 81))
	w := &simulation{
		r: r, quorums: q, disabled: off, replicaChoices: sizes,
		nodes: make([]simNode, numSimNodes), partitionedNode: r.IntN(2 * numSimNodes),
	}
	var members []Member
	for i := range numSimNodes {
		members = append(members, Member{ID: simNodeID(i), Weight: 1, Zone: w.zone(i)})
	}
	for range 3 {
		var rows [numSimRegisters][]uint16
		for k := range rows {
			if rows[k] = w.randomOwnerList(); k > 0 && len(w.ownerListPool) > 0 && r.IntN(3) > 0 {
				rows[k] = w.ownerListPool[0][k] // most rebalances affect one register
			}
		}
		w.ownerListPool = append(w.ownerListPool, rows)
	}
	partitions := 1 << r.IntN(3)
	w.epochs = epochHistory{Genesis(newLayout(0, members, partitions, w.ownerListLen(),
		w.flattenOwnerLists(w.ownerListPool[0], partitions, w.ownerListLen())))}
	w.recordOwnerSets()
	return w
}

func simNodeID(i int) NodeID { return NodeID{byte(i + 1)} }

func simNodeIndex(id NodeID) int { return int(id[0]) - 1 }

func nodeMask(ids []NodeID) (set uint) {
	for _, id := range ids {
		set |= 1 << simNodeIndex(id)
	}
	return set
}

// recordOwnerSets records the owner sets of the latest epoch.
func (w *simulation) recordOwnerSets() {
	e := w.epochs.last()
	var sets [numSimRegisters][2]uint
	for k := range sets {
		p := e.PartitionOf(registerToken(k))
		sets[k] = [2]uint{nodeMask(e.Owners(p, w.bucketGroup(e))), nodeMask(e.NextOwners(p, w.bucketGroup(e)))}
	}
	w.ownerSets = append(w.ownerSets, sets)
}

// randomOwnerList returns a random owner list, or one from the previous layout with one owner replaced.
func (w *simulation) randomOwnerList() []uint16 {
	row := make([]uint16, 0, numSimNodes)
	for _, i := range w.r.Perm(numSimNodes) {
		row = append(row, uint16(i))
	}
	if len(w.ownerListPool) > 0 && w.r.IntN(2) == 0 {
		row = slices.Clone(w.ownerListPool[len(w.ownerListPool)-1][w.r.IntN(numSimRegisters)])
		i, j := w.r.IntN(w.quorums.N), w.quorums.N+w.r.IntN(numSimNodes-w.quorums.N)
		row[i], row[j] = row[j], row[i]
	}
	return row
}

// flattenOwnerLists returns the flattened owner lists for the given number of partitions.
func (w *simulation) flattenOwnerLists(from [numSimRegisters][]uint16, partitions, replicas int) (owners []uint16) {
	for p := range partitions {
		owners = append(owners, from[p*numSimRegisters/partitions][:replicas]...)
	}
	return owners
}

// randomRegister returns a random register index, biased toward 0.
func (w *simulation) randomRegister() int {
	return max(0, w.r.IntN(3*numSimRegisters)-2*numSimRegisters)
}

func registerToken(k int) Token { return Token(k) << 62 }

func (w *simulation) canReach(i, j int) bool {
	return i == j || i != w.partitionedNode && j != w.partitionedNode
}

// acceptRequest runs node i's epoch check and reports whether the node serves the request.
func (w *simulation) acceptRequest(i, epoch, k int, stream bool) bool {
	n := &w.nodes[i]
	if epoch > n.epoch && !(stream && w.disabled.skipStreamEpochCheck) {
		n.epoch = epoch
	}
	e := w.epochs[n.epoch]
	switch {
	case w.disabled.skipEpochCheck || stream && w.disabled.skipStreamEpochCheck:
		return true
	case w.disabled.compareOwnerSets:
		return w.ownerSets[epoch][k] == w.ownerSets[n.epoch][k]
	}
	return w.passesEpochCheck(e, epoch, e.PartitionOf(registerToken(k)), stream)
}

func (w *simulation) startOperation(read bool) {
	if len(w.ops) == 8 {
		at := w.r.IntN(len(w.ops))
		w.ops = slices.Delete(w.ops, at, at+1)
	}
	k := w.randomRegister()
	by := w.r.IntN(numSimNodes)
	op := operation{
		isRead: read, register: k, coordinatorIndex: by, epoch: w.nodes[by].epoch,
		seenByAll: math.MaxUint64, requiredWrites: w.requiredWrites(by, k),
	}
	if !read {
		if w.writeCounts[k] == 64 {
			return
		}
		op.writeBit = 1 << w.writeCounts[k]
		w.writeCounts[k]++
	}
	w.ops = append(w.ops, op)
}

// deliver delivers w.ops[at] to node i, and completes the operation if it has reached its quorums.
func (w *simulation) deliver(at, i int) {
	op := &w.ops[at]
	old, next := w.ownerSets[op.epoch][op.register][0], w.ownerSets[op.epoch][op.register][1]
	n := w.replicationFactors(w.epochs[op.epoch])
	switch {
	case op.isRead && w.disabled.readOnlyOldLayout:
		next, n[1] = old, n[0]
	case op.isRead && w.disabled.readOnlyNewLayout:
		old, n[0] = next, n[1]
	}
	answered := &op.responders
	if op.repairing {
		answered = &op.repairAcks
	}
	if (old|next)&^*answered&(1<<i) == 0 || !w.canReach(op.coordinatorIndex, i) ||
		!w.acceptRequest(i, op.epoch, op.register, false) {
		return
	}
	*answered |= 1 << i
	data := &w.nodes[i].data[op.register]
	need := func(n int) int { return resolveLevel(w.quorums.W, n) }
	switch {
	case !op.isRead:
		*data |= op.writeBit
	case op.repairing:
		*data |= op.seenByAny
		need = w.readRepairQuorum
	default:
		op.seenByAny |= *data
		op.seenByAll &= *data
		need = func(n int) int { return resolveLevel(w.quorums.R, n) }
	}
	if !containsQuorum(*answered, old, need(n[0]), op.coordinatorIndex) || !containsQuorum(*answered, next, need(n[1]), op.coordinatorIndex) {
		return
	}
	switch {
	case !op.isRead:
		w.ackedWrites[w.datacenterIndex(op.coordinatorIndex)][op.register] |= op.writeBit
		w.ackedWritesByEpoch[op.register][op.epoch] |= op.writeBit
	case !op.repairing && op.seenByAll != op.seenByAny:
		op.repairing = true
		return
	default:
		w.reads++
		if op.requiredWrites&^op.seenByAny != 0 {
			w.violation = fmt.Sprintf("a read of register %d at epoch %d misses an acknowledged or previously read write", op.register, op.epoch)
		}
		// Without this condition, reads are not monotonic even when there is no rebalance.
		if 2*resolveLevel(w.quorums.R, n[0]) > n[0] && 2*resolveLevel(w.quorums.R, n[1]) > n[1] ||
			IsPerDatacenter(w.quorums.R) && w.quorums.R != LocalOne {
			w.observedWrites[w.datacenterIndex(op.coordinatorIndex)][op.register] |= op.seenByAny
		}
	}
	w.ops = slices.Delete(w.ops, at, at+1)
}

// readRepairQuorum returns how many of n owners must store a value before a read returns it.
func (w *simulation) readRepairQuorum(n int) int {
	if r := resolveLevel(w.quorums.R, n); r != 1 && !IsPerDatacenter(r) {
		return n - r + 1
	}
	return resolveLevel(w.quorums.R, n)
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
func (w *simulation) streamRegister(t, s, k int) {
	n := &w.nodes[t]
	e := w.epochs[n.epoch]
	p := e.PartitionOf(registerToken(k))
	stream, ok := e.Pull(simNodeID(t), p, w.rebalanceQuorums(e))
	name := w.completionID(e, p, stream.Origin)
	if !ok || n.streamedOrigins[k]>>name&1 != 0 || nodeMask(stream.Sources)>>s&1 == 0 ||
		!w.canReach(t, s) || !w.acceptRequest(s, n.epoch, k, true) {
		return
	}
	if e.Changed(p, w.bucketGroup(e)) > uint64(n.streamEpoch[k]) &&
		!(w.disabled.keepStaleSources && n.streamOrigin[k] == stream.Origin) {
		n.streamedFrom[k] = 0
	}
	n.streamEpoch[k], n.streamOrigin[k] = n.epoch, stream.Origin
	n.streamedFrom[k] |= 1 << s
	// The source omits the bucket if the bucket has left the group.
	if w.bucketGroup(w.epochs[w.nodes[s].epoch]) == w.bucketGroup(e) {
		n.data[k] |= w.nodes[s].data[k]
	}
	switch {
	case w.disabled.streamFromOneSource:
		stream.Need = 1
	case w.disabled.writeQuorumSources:
		stream.Need = clampQuorum(len(stream.Sources),
			len(stream.Sources)-resolveLevel(w.quorums.W, w.replicationFactors(e)[0])+1)
	}
	if popCount(n.streamedFrom[k]) >= stream.Need {
		n.streamedOrigins[k] |= 1 << name
	}
}

// advanceRebalance begins, commits or aborts a rebalance.
func (w *simulation) advanceRebalance() {
	last := w.epochs.last()
	switch {
	case len(w.epochs) == maxSimEpochs:
	case !last.Joint():
		w.layoutVersion++
		w.epochs.beginRebalance(w.randomNextLayout(last.Base), w.randomResizes(last)...)
	case w.r.IntN(25) == 0:
		w.epochs.endRebalance(false)
	case len(last.MayCommit(w.rebalanceQuorums(last), w.progressFacts(last))) == 0:
		w.epochs.endRebalance(true)
		w.commits++
	}
}

func (w *simulation) randomNextLayout(l *Layout) *Layout {
	partitions := l.Partitions()
	if partitions < numSimRegisters && w.r.IntN(4) == 0 {
		partitions *= 2
		if w.r.IntN(2) == 0 {
			split, err := Split(l, partitions, w.layoutVersion)
			if err != nil {
				panic(err) // the test generates only valid input
			}
			return split
		}
	}
	replicas := w.ownerListLen()
	if w.replicaChoices != nil {
		return newLayout(w.layoutVersion, l.members, partitions, replicas,
			w.flattenOwnerLists(w.ownerListPool[w.r.IntN(len(w.ownerListPool))], partitions, replicas))
	}
	if least := max(1, w.quorums.R, w.quorums.W); w.r.IntN(5) == 0 {
		replicas = least + w.r.IntN(w.quorums.N-least+1) // a cluster that has too few nodes for N
	}
	return newLayout(w.layoutVersion, l.members, partitions, replicas,
		w.flattenOwnerLists(w.ownerListPool[w.r.IntN(len(w.ownerListPool))], partitions, replicas))
}

func popCount(set uint) (n int) {
	for ; set != 0; set &= set - 1 {
		n++
	}
	return n
}

// run executes random steps and stops early on an invariant violation. The seed determines the mix
// of step kinds.
func (w *simulation) run(steps int) {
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

func (w *simulation) step(kind int) {
	i, k := w.r.IntN(numSimNodes), w.randomRegister()
	switch kind {
	case 0, 1:
		w.startOperation(kind == 1)
	case 2:
		if len(w.ops) > 0 {
			w.deliver(w.r.IntN(len(w.ops)), i)
		}
	case 3:
		if i != w.partitionedNode {
			w.nodes[i].epoch += w.r.IntN(len(w.epochs) - w.nodes[i].epoch)
		}
	case 4:
		s := w.r.IntN(numSimNodes)
		for k := range numSimRegisters {
			w.streamRegister(i, s, k)
		}
	case 5:
		if w.advanceRebalance(); len(w.epochs) > len(w.ownerSets) {
			w.recordOwnerSets()
			w.checkDurability()
		}
	case 6:
		w.maybeDropRegister(i, k)
	case 7:
		w.partitionedNode = w.r.IntN(2 * numSimNodes)
	}
}
