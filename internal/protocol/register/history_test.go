package register

import (
	"flag"
	"slices"
	"testing"
)

// requestIDLifetime is how long a request ID can take effect after it was generated.
const requestIDLifetime = 40

// itemVersion is one version of the item, with a pointer to the version that it replaced.
// Evaluators follow the chain only back to the last write to an empty register, because a purge
// discards earlier request IDs. The history checker follows the whole chain.
type itemVersion struct {
	depth             int // number of preceding versions
	parent            *itemVersion
	fromEmptyRegister bool
	writeID           int // ID of the write that produced the content
	createdAt         int
	requestID         int
	isRefusal         bool // the version only records that its request was refused
	present           bool // false: a tombstone
}

func (l *itemVersion) exists() bool { return l != nil && l.present }

// findByRequest returns the version in l's chain that the given request created, or nil.
func (l *itemVersion) findByRequest(request int) *itemVersion {
	for ; l != nil; l = l.parent {
		if l.requestID == request {
			return l
		}
		if l.fromEmptyRegister {
			break
		}
	}
	return nil
}

type condition int

const (
	unconditional condition = iota
	ifAbsent
	ifPresent // deletes the item if it is present
	ifWriteID
	readOnly
)

// clientCall is a client operation. After a timeout, the client may retry it with the same request
// ID.
type clientCall struct {
	id, startedAt   int
	cond            condition
	expectedWriteID int // the write ID that ifWriteID expects
	minDepth        int // position of the latest link observed before the call began
	currentAttempt  *attempt
	numAttempts     int
	done            bool
}

// history checks client observations against one linear order: every observed value is in the
// order, none precedes a value observed before its call began, and no request appears twice or
// after it was refused.
type history struct {
	calls            []*clientCall
	lastObserved     *itemVersion // the latest version that a client has observed
	lastPurged       *itemVersion // latest purged version; the parent of writes to an empty register
	appliedRequests  map[int]bool
	rejectedRequests map[int]bool
	numResponses     int
	violation        string
}

// evaluatorFor returns the Evaluator that a coordinator uses for c.
func (w *simulation) evaluatorFor(c *clientCall) Evaluator[*itemVersion] {
	return func(base *itemVersion, isEmpty, isRetry bool) (Decision, *itemVersion) {
		parent := base
		if isEmpty {
			base, parent = nil, w.lastPurged
		}
		next := itemVersion{
			depth: parent.depth + 1, parent: parent, fromEmptyRegister: isEmpty,
			createdAt: w.time, requestID: c.id, present: c.cond != ifPresent,
		}
		holds := c.cond == unconditional || c.cond == ifAbsent && !base.exists() ||
			c.cond == ifPresent && base.exists() ||
			c.cond == ifWriteID && base.exists() && base.writeID == c.expectedWriteID
		switch known := base.findByRequest(c.id); {
		case known != nil && known.isRefusal:
			return AlreadyRefused, nil
		case known != nil:
			return AlreadyApplied, nil
		case holds:
			next.writeID = w.nextID()
			return Apply, &next
		case isRetry && w.bug != refusalsNotRecorded:
			if next.isRefusal, next.present = true, base.exists(); base != nil {
				next.writeID = base.writeID
			}
			return RecordRefusal, &next
		}
		return Refuse, nil
	}
}

// startCall starts c on a coordinator. It does nothing unless that node is a voting owner and, if c
// is a write, has no other write to the item in flight.
func (w *simulation) startCall(c *clientCall, at int) {
	o := w.owners[at]
	if o.rebuilding || !slices.Contains(w.members(o.mem.epoch), at) || c.cond != readOnly && o.activeWrite != nil {
		return
	}
	a := &attempt{call: c, coordinator: at}
	if c.cond == readOnly {
		a.read = new(Read[*itemVersion])
	} else {
		a.change = NewProposer(w.evaluatorFor(c), c.numAttempts > 0)
		o.activeWrite = a
	}
	c.currentAttempt = a
	c.numAttempts++
	w.startAttempt(a)
}

func (w *simulation) respond(a *attempt, s Step[*itemVersion]) {
	c := a.call
	if c.done || a != c.currentAttempt {
		return // the client no longer waits for this attempt
	}
	c.done = true
	w.numResponses++
	at := s.Value
	if at == nil {
		at = w.lastPurged
	}
	if found := at.findByRequest(c.id); found != nil && found.depth <= c.minDepth ||
		found == nil && at.depth < c.minDepth {
		w.violation = "a response is older than a value observed before its call began"
		return
	}
	w.recordObserved(at)
	refused := s.Decision == Refuse || s.Decision == RecordRefusal || s.Decision == AlreadyRefused
	switch {
	case c.cond == readOnly:
	case refused && w.appliedRequests[c.id]:
		w.violation = "a request was refused and took effect"
	case refused:
		w.rejectedRequests[c.id] = true
	case !w.appliedRequests[c.id]:
		w.violation = "a request was acknowledged without effect"
	}
}

// recordObserved records that a client observed l, and checks that l is consistent with the linear order.
func (w *simulation) recordObserved(l *itemVersion) {
	if l.depth <= w.lastObserved.depth {
		at := w.lastObserved
		for at.depth > l.depth {
			at = at.parent
		}
		if at != l {
			w.violation = "two answers are of different histories: a write is lost"
		}
		return
	}
	at := l
	for ; at.depth > w.lastObserved.depth; at = at.parent {
		switch {
		case at.isRefusal:
		case w.appliedRequests[at.requestID]:
			w.violation = "a request took effect twice"
		case w.rejectedRequests[at.requestID]:
			w.violation = "a request was refused and took effect"
		default:
			w.appliedRequests[at.requestID] = true
		}
	}
	if at != w.lastObserved {
		w.violation = "two answers are of different histories: a write is lost"
	}
	w.lastObserved = l
}

// faultKind is a category of fault or background activity.
type faultKind int

const (
	messageFaults faultKind = iota // message loss, coordinator timeouts and repair
	crashes                        // process restarts
	rebalances
	maintenance // watermark rounds, purges and disk loss
)

func (w *simulation) step(dominantFault faultKind) {
	i := w.IntN(len(w.owners))
	if w.IntN(5) == 0 {
		w.time++
	}
	switch p := w.IntN(100); {
	case p < 42 && len(w.requests) > 0:
		r := takeRandom(w, &w.requests)
		if w.IntN(20) == 0 { // duplicate the request
			w.requests = append(w.requests, r)
		}
		w.admit(r)
		if w.IntN(3) > 0 {
			w.executeQueued(r.to)
		}
		if w.IntN(2) > 0 {
			w.sync(r.to)
		}
	case p < 52:
		w.executeQueued(i)
		if w.IntN(2) > 0 {
			w.sync(i)
		}
	case p < 82 && len(w.replies) > 0:
		w.receive(takeRandom(w, &w.replies))
	case p < 88:
		w.stepClient(i)
	default:
		if w.IntN(2) == 0 {
			dominantFault = faultKind(w.IntN(4))
		}
		w.injectFault(dominantFault, i)
	}
}

// takeRandom removes and returns a random element.
func takeRandom[T any](w *simulation, from *[]T) T {
	i, last := w.IntN(len(*from)), len(*from)-1
	t := (*from)[i]
	(*from)[i] = (*from)[last]
	*from = (*from)[:last]
	return t
}

func (w *simulation) injectFault(what faultKind, i int) {
	switch what {
	case messageFaults:
		if len(w.requests) > 0 {
			takeRandom(w, &w.requests)
		}
		if len(w.calls) > 0 {
			if a := w.calls[w.IntN(len(w.calls))].currentAttempt; a != nil {
				w.onTimeout(a)
			}
		}
		w.repair(i, w.IntN(len(w.owners)))
	case crashes:
		if w.IntN(3) == 0 {
			w.crash(i)
		}
	case rebalances:
		for range 6 {
			w.streamFrom(w.IntN(len(w.owners)), w.IntN(len(w.owners)))
		}
		w.advanceRebalance()
		if w.IntN(6) == 0 {
			w.advanceToEpoch(i, w.IntN(len(w.epochs)))
		}
	case maintenance:
		w.runMaintenance(i)
	}
}

// repair sends one owner's state to another owner.
func (w *simulation) repair(from, to int) {
	s, o := w.owners[from], w.owners[to]
	if s.rebuilding || o.rebuilding || !slices.Contains(w.members(s.mem.epoch), from) {
		return
	}
	w.advanceToEpoch(to, s.mem.epoch)
	if o.mem.epoch == s.mem.epoch && slices.Contains(w.members(s.mem.epoch), to) {
		w.repairReplica(&o.mem, s.mem)
	}
}

// stepClient starts a new call or retries a pending one.
func (w *simulation) stepClient(i int) {
	w.calls = slices.DeleteFunc(w.calls, func(c *clientCall) bool {
		return c.done || w.time > c.startedAt+2*requestIDLifetime
	})
	if len(w.calls) > 0 && w.IntN(2) == 0 {
		if c := w.calls[w.IntN(len(w.calls))]; c.numAttempts < 4 {
			w.startCall(c, i)
		}
		return
	}
	if len(w.calls) < 6 {
		c := &clientCall{
			id: w.nextID(), startedAt: w.time, cond: condition(w.IntN(5)),
			expectedWriteID: w.lastObserved.writeID, minDepth: w.lastObserved.depth,
		}
		w.calls = append(w.calls, c)
		w.startCall(c, i)
	}
}

// runMaintenance runs a watermark round, purges, loses a disk or rebuilds one. It does nothing during a
// rebalance.
func (w *simulation) runMaintenance(i int) {
	e := len(w.epochs) - 1
	members := w.members(e)
	if w.epochs[e].next >= 0 {
		return
	}
	for _, j := range members {
		w.advanceToEpoch(j, e)
	}
	switch {
	case w.anyRebuilding():
		if w.owners[i].rebuilding && w.IntN(3) == 0 {
			w.rebuild(i)
		}
	case w.IntN(4) == 0:
		w.watermarkRound(members)
	case w.IntN(10) == 0 && w.numReplicas > 2 && slices.Contains(members, i):
		w.loseDisk(i)
	case slices.Contains(members, i):
		w.maybePurge(i)
	}
}

var (
	seedsFlag     = flag.Uint64("seeds", 1500, "number of simulations to run")
	firstSeedFlag = flag.Uint64("first", 0, "seed of the first simulation")
)

// simulate runs one simulation. It returns the violation, if any, and the number of client responses.
func simulate(seed uint64, bug plantedBug) (violation string, answers int) {
	w := newSimulation(seed, bug)
	dominantFault := faultKind(w.IntN(4)) // at least half of a run's faults are of this kind
	for range 2500 {
		if w.step(dominantFault); w.violation != "" {
			break
		}
	}
	return w.violation, w.numResponses
}

// TestLinearizableHistory simulates random clusters in which owners crash, lose their disks and are replaced.
// All client responses must agree on one order of changes.
func TestLinearizableHistory(t *testing.T) {
	answers := 0
	for seed := *firstSeedFlag; seed < *firstSeedFlag+*seedsFlag; seed++ {
		violation, n := simulate(seed, noBug)
		if answers += n; violation != "" {
			t.Fatalf("seed %d: %s", seed, violation)
		}
	}
	if answers < int(*seedsFlag)*10 {
		t.Errorf("%d simulations produced only %d responses", *seedsFlag, answers)
	}
}

// TestPlantedBugsAreDetected plants one bug at a time, and checks that the simulation detects it.
func TestPlantedBugsAreDetected(t *testing.T) {
	for _, bug := range []plantedBug{
		answersBeforeSync, acceptPromisesNothing, repairCountsAsVote, rebalanceIgnoresOldOwners, refusalsNotRecorded,
	} {
		t.Run(string(bug), func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(20_000) {
				if violation, _ := simulate(seed, bug); violation != "" {
					t.Logf("seed %d: %s", seed, violation)
					return
				}
			}
			t.Error("the planted bug was not detected")
		})
	}
}
