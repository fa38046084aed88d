package register

import (
	"math/rand/v2"
	"slices"
)

// This file simulates one linearizable item: its owners, which crash, lose data, are repaired and
// are replaced, the messages between them, and the glue around Register, Proposer and Read.
// history_test.go has the clients and the checker.

// plantedBug names a deliberate protocol bug that the history checker must detect.
type plantedBug string

const (
	noBug                     plantedBug = ""
	answersBeforeSync         plantedBug = "an owner replies before fsync"
	acceptPromisesNothing     plantedBug = "accept does not promise the next ballot"
	repairCountsAsVote        plantedBug = "a repaired value counts as a vote"
	rebalanceIgnoresOldOwners plantedBug = "rebalance quorums ignore the old owners"
	refusalsNotRecorded       plantedBug = "the refusal of a retry is not recorded"
)

// replicaState is an owner's state for the item.
type replicaState struct {
	Register[*itemVersion]
	closedTimestamp uint64
	epoch           int
}

type owner struct {
	mem, disk       replicaState
	queue           []request // admitted but not yet executed
	unsyncedReplies []reply   // executed but not yet synced
	actor           uint64
	clock           uint64 // highest ballot number generated or observed
	rebuilding      bool   // lost its disk, and is excluded from quorums
	preparedBallot  *PreparedBallot[*itemVersion]
	activeWrite     *attempt // the in-flight write that it coordinates

	lowWatermark, gcThreshold int
	streamedFrom              map[int]bool
	streamDoneByOrigin        map[int]bool
}

type request struct {
	Message[*itemVersion]
	to, epoch, round int
	from             *attempt
}

type reply struct {
	Reply[*itemVersion]
	closedTimestamp          uint64
	ownerIndex, epoch, round int
	to                       *attempt
	stale                    bool
}

// attempt is a coordinator's state for one call.
type attempt struct {
	call         *clientCall
	coordinator  int
	change       *Proposer[*itemVersion] // exactly one of change and read is set
	read         *Read[*itemVersion]
	epoch, round int
	numStarts    int
	ended        bool
}

type simulation struct {
	*rand.Rand
	bug         plantedBug
	numReplicas int
	layouts     [][]int
	epochs      []epoch
	owners      []*owner
	requests    []request
	replies     []reply
	time        int
	lastID      int // last ID assigned to a request, round, actor or write
	history
}

func newSimulation(seed uint64, bug plantedBug) *simulation {
	w := &simulation{Rand: rand.New(rand.NewPCG(seed, 1)), bug: bug, epochs: []epoch{{0, -1, 0, -1}}}
	w.numReplicas = []int{3, 3, 2, 5}[w.IntN(4)]
	initial := &itemVersion{}
	w.history = history{
		lastObserved: initial, lastPurged: initial, appliedRequests: map[int]bool{}, rejectedRequests: map[int]bool{},
	}
	nodes := w.numReplicas + w.IntN(3)
	for range 4 {
		w.layouts = append(w.layouts, w.Perm(nodes)[:w.numReplicas])
	}
	for range nodes {
		w.owners = append(w.owners, &owner{
			actor: uint64(w.nextID()), streamedFrom: map[int]bool{}, streamDoneByOrigin: map[int]bool{0: true},
		})
	}
	return w
}

func (w *simulation) nextID() int { w.lastID++; return w.lastID }

// startAttempt starts or restarts the protocol for an attempt.
func (w *simulation) startAttempt(a *attempt) {
	o := w.owners[a.coordinator]
	a.epoch, a.round = o.mem.epoch, w.nextID()
	if a.numStarts++; a.numStarts > 8 || a.change != nil && w.time > a.call.startedAt+requestIDLifetime {
		w.abandonAttempt(a)
		return
	}
	quorum := w.quorum(a.epoch)
	if a.read != nil {
		w.executeStep(a, a.read.Begin(quorum))
		return
	}
	prepared := o.preparedBallot
	o.preparedBallot = nil
	w.executeStep(a, a.change.Begin(uint64(a.epoch), quorum, prepared, func() Ballot {
		o.clock = max(o.clock+1, uint64(w.time+8*a.coordinator)) // simulated clock skew
		return Ballot{Number: o.clock, Actor: o.actor}
	}))
}

// executeStep executes a step returned by a Proposer or a Read.
func (w *simulation) executeStep(a *attempt, s Step[*itemVersion]) {
	o := w.owners[a.coordinator]
	switch {
	case s.Done:
		if o.activeWrite == a {
			o.activeWrite = nil
		}
		if s.Prepared != nil {
			o.preparedBallot, o.clock = s.Prepared, max(o.clock, s.Prepared.Ballot.Number)
		}
		a.ended = true
		w.respond(a, s)
	case s.Retry:
		w.startAttempt(a)
	case s.Send.Kind != NoMessage:
		if a.change != nil {
			a.round = w.nextID()
		}
		for _, i := range w.members(a.epoch) {
			w.requests = append(w.requests, request{s.Send, i, a.epoch, a.round, a})
		}
	}
}

func (w *simulation) abandonAttempt(a *attempt) {
	a.ended = true
	if o := w.owners[a.coordinator]; o.activeWrite == a {
		o.activeWrite = nil
	}
}

// admit queues a request on its owner, or replies that the request's epoch is stale. The request
// runs later, as if it had waited for a latch.
func (w *simulation) admit(r request) {
	o := w.owners[r.to]
	if o.rebuilding {
		return
	}
	w.advanceToEpoch(r.to, r.epoch)
	if r.epoch < o.mem.epoch {
		w.replies = append(w.replies, reply{ownerIndex: r.to, epoch: o.mem.epoch, round: r.round, to: r.from, stale: true})
		return
	}
	o.queue = append(o.queue, r)
}

// executeQueued executes the admitted requests of owner i. Their replies are held until the next sync.
func (w *simulation) executeQueued(i int) {
	o := w.owners[i]
	for _, r := range o.queue {
		done := true
		switch r.Kind {
		case Prepare:
			done = o.mem.Prepare(r.Ballot, o.mem.closedTimestamp)
		case Accept:
			if done = o.mem.Accept(r.Ballot, r.Value, o.mem.closedTimestamp); done && w.bug == acceptPromisesNothing {
				o.mem.Promised = r.Ballot
			}
		}
		o.unsyncedReplies = append(o.unsyncedReplies, reply{
			Reply: Reply[*itemVersion]{Granted: done, Register: o.mem.Register}, closedTimestamp: o.mem.closedTimestamp,
			ownerIndex: i, epoch: r.epoch, round: r.round, to: r.from,
		})
	}
	o.queue = nil
	if w.bug == answersBeforeSync {
		w.sendHeldReplies(o)
	}
}

// sync completes an fsync and releases the held replies. Replies from a superseded epoch are marked
// stale, and do not count.
func (w *simulation) sync(i int) {
	w.owners[i].disk = w.owners[i].mem
	w.sendHeldReplies(w.owners[i])
}

func (w *simulation) sendHeldReplies(o *owner) {
	for _, r := range o.unsyncedReplies {
		r.stale = r.epoch < o.mem.epoch
		r.epoch = o.mem.epoch
		w.replies = append(w.replies, r)
	}
	o.unsyncedReplies = nil
}

// receive delivers a reply to its coordinator.
func (w *simulation) receive(r reply) {
	a := r.to
	if a.ended || r.round != a.round {
		return
	}
	o := w.owners[a.coordinator]
	o.clock = max(o.clock, r.Promised.Number, r.closedTimestamp)
	switch {
	case r.stale:
		w.advanceToEpoch(a.coordinator, r.epoch)
		w.startAttempt(a)
	case a.change != nil:
		w.executeStep(a, a.change.OnReply(r.ownerIndex, r.Reply))
	default:
		w.executeStep(a, a.read.OnReply(r.ownerIndex, r.Reply))
	}
}

// onTimeout simulates a coordinator that times out waiting for replies.
func (w *simulation) onTimeout(a *attempt) {
	switch {
	case a.ended:
	case a.read != nil && w.IntN(2) > 0:
		w.executeStep(a, a.read.WriteBack())
	case w.IntN(4) > 0:
		w.startAttempt(a)
	default:
		w.abandonAttempt(a)
	}
}

// repairReplica repairs one replica from another.
func (w *simulation) repairReplica(to *replicaState, from replicaState) {
	if to.Accepted.IsZero() && from.Accepted.IsZero() {
		return
	}
	if to.Learn(from.Register, to.closedTimestamp) && w.bug == repairCountsAsVote {
		to.StoredWithoutVote = false
	}
}

// crash restarts an owner from its durable state.
func (w *simulation) crash(i int) {
	o := w.owners[i]
	o.disk.epoch = o.mem.epoch // epochs are always durable
	o.mem, o.queue, o.unsyncedReplies, o.preparedBallot, o.activeWrite = o.disk, nil, nil, nil, nil
	o.actor = uint64(w.nextID())
	for _, c := range w.calls {
		if c.currentAttempt != nil && c.currentAttempt.coordinator == i {
			c.currentAttempt.ended = true
		}
	}
}

// loseDisk wipes a node's disk. The node is excluded from quorums until it is rebuilt.
func (w *simulation) loseDisk(i int) {
	w.crash(i)
	o := w.owners[i]
	o.mem = replicaState{epoch: o.mem.epoch}
	o.disk, o.rebuilding, o.lowWatermark, o.gcThreshold = o.mem, true, 0, 0
}

// rebuild repairs a node from all other owners. The node has lost its promises, so it uses the
// clocks of all owners to reject every ballot that may have been generated earlier.
func (w *simulation) rebuild(i int) {
	o := w.owners[i]
	members := w.members(o.mem.epoch)
	for _, j := range members {
		o.clock = max(o.clock, w.owners[j].clock, uint64(w.time))
	}
	o.mem.closedTimestamp = o.clock
	for _, j := range members {
		w.repairReplica(&o.mem, w.owners[j].mem)
	}
	o.rebuilding = false
	w.sync(i)
}

// watermarkRound runs a watermark round while no rebalance is in progress: all owners close a timestamp,
// repair each other, and advance their low watermarks.
func (w *simulation) watermarkRound(members []int) {
	through, lowest := w.time-4, w.time
	for _, i := range members {
		o := w.owners[i]
		o.mem.closedTimestamp = max(o.mem.closedTimestamp, uint64(max(through, 0)))
		lowest = min(lowest, o.lowWatermark)
	}
	for _, i := range members {
		for _, j := range members {
			w.repairReplica(&w.owners[i].mem, w.owners[j].mem)
		}
	}
	for _, i := range members {
		w.sync(i)
		w.owners[i].lowWatermark, w.owners[i].gcThreshold = through, max(w.owners[i].gcThreshold, lowest)
	}
}

// maybePurge purges a tombstone, or a promise without a value, once it is old enough.
func (w *simulation) maybePurge(i int) {
	o := w.owners[i]
	r := &o.mem.Register
	at := int(r.Promised.Number)
	if r.Value != nil {
		at = max(at, r.Value.createdAt)
	}
	if r.Value.exists() || at+requestIDLifetime > o.gcThreshold {
		return
	}
	if r.Value != nil && r.Value.depth > w.lastPurged.depth {
		w.lastPurged = r.Value
	}
	*r = Register[*itemVersion]{}
}

// epoch is a state of the ring. base is the index of the current layout, and next is that of the
// rebalance target, or -1. origin and nextOrigin are the epochs that introduced those layouts.
type epoch struct{ base, next, origin, nextOrigin int }

// members returns the owners in epoch e, from both layouts during a rebalance.
func (w *simulation) members(e int) []int {
	at := w.epochs[e]
	all := slices.Clone(w.layouts[at.base])
	if at.next >= 0 {
		for _, i := range w.layouts[at.next] {
			if !slices.Contains(all, i) {
				all = append(all, i)
			}
		}
	}
	return all
}

// advanceToEpoch durably advances node i to epoch e. The node drops its data if it is not an owner
// in one of the epochs on the way.
func (w *simulation) advanceToEpoch(i, e int) {
	o := w.owners[i]
	for o.mem.epoch < e {
		o.mem.epoch++
		if !slices.Contains(w.members(o.mem.epoch), i) {
			o.mem = replicaState{closedTimestamp: o.mem.closedTimestamp, epoch: o.mem.epoch}
			o.disk, o.lowWatermark, o.gcThreshold = o.mem, 0, 0
		}
		o.streamedFrom = map[int]bool{}
	}
	o.disk.epoch = o.mem.epoch
}

// quorum returns a QuorumFunc that requires a majority in each layout of epoch e.
func (w *simulation) quorum(e int) QuorumFunc {
	at := w.epochs[e]
	sides := []int{at.base}
	if at.next >= 0 {
		sides = append(sides, at.next)
		if w.bug == rebalanceIgnoresOldOwners {
			sides = sides[1:]
		}
	}
	return func(counted func(int) bool) bool {
		return !slices.ContainsFunc(sides, func(side int) bool {
			got := 0
			for _, i := range w.layouts[side] {
				if counted(i) {
					got++
				}
			}
			return got < w.majority()
		})
	}
}

func (w *simulation) majority() int { return w.numReplicas/2 + 1 }

// streamFrom streams the item to owner i from one more source.
func (w *simulation) streamFrom(i, from int) {
	o, s := w.owners[i], w.owners[from]
	at := w.epochs[o.mem.epoch]
	origin, into := at.origin, at.base
	if at.next >= 0 {
		origin, into = at.nextOrigin, at.next
	}
	if !slices.Contains(w.layouts[into], i) || o.streamDoneByOrigin[origin] ||
		!slices.Contains(w.layouts[at.base], from) || s.mem.epoch > o.mem.epoch || o.rebuilding || s.rebuilding {
		return
	}
	w.advanceToEpoch(from, o.mem.epoch)
	w.repairReplica(&o.mem, s.mem)
	w.sync(i)
	if o.streamedFrom[from] = true; len(o.streamedFrom) >= w.majority() {
		o.streamDoneByOrigin[origin] = true
	}
}

// advanceRebalance begins, commits or aborts a rebalance, if the preconditions hold.
func (w *simulation) advanceRebalance() {
	e := len(w.epochs) - 1
	at := w.epochs[e]
	if at.next < 0 {
		if l := w.IntN(len(w.layouts)); l != at.base && !w.anyRebuilding() {
			w.epochs = append(w.epochs, epoch{at.base, l, at.origin, e + 1})
		}
		return
	}
	fenced, complete := 0, 0
	for _, i := range w.layouts[at.base] {
		if w.owners[i].mem.epoch >= e {
			fenced++
		}
	}
	for _, i := range w.layouts[at.next] {
		if w.owners[i].streamDoneByOrigin[at.nextOrigin] {
			complete++
		}
	}
	switch {
	case fenced >= w.numReplicas-w.majority()+1 && complete >= w.majority():
		w.epochs = append(w.epochs, epoch{at.next, -1, at.nextOrigin, -1})
	case w.IntN(40) == 0: // abort the rebalance
		w.epochs = append(w.epochs, epoch{at.base, -1, at.origin, -1})
	}
}

func (w *simulation) anyRebuilding() bool {
	return slices.ContainsFunc(w.owners, func(o *owner) bool { return o.rebuilding })
}
