package register

import (
	"flag"
	"slices"
	"testing"
)

// requestIDLifetime is how long a request ID can take effect after it was generated.
const requestIDLifetime = 40

// link is one version of the item, with a pointer to the version that it replaced. Evaluators
// follow the chain only back to the last write to an empty register, because a purge discards
// earlier request IDs. The history checker follows the whole chain.
type link struct {
	n       int // number of preceding links
	parent  *link
	first   bool
	write   int // ID of the write that produced the content
	at      int
	request int
	refused bool // the link only records that its request was refused
	present bool // false: a tombstone
}

func (l *link) exists() bool { return l != nil && l.present }

// find returns the version in l's chain that the given request created, or nil.
func (l *link) find(request int) *link {
	for ; l != nil; l = l.parent {
		if l.request == request {
			return l
		}
		if l.first {
			break
		}
	}
	return nil
}

type condition int

const (
	always condition = iota
	ifAbsent
	ifPresent // deletes the item if it is present
	ifWrite
	reads
)

// call is a client operation. After a timeout, the client may retry it with the same request ID.
type call struct {
	id, startedAt  int
	cond           condition
	expected       int // the write ID that ifWrite expects
	since          int // position of the latest link observed before the call began
	currentAttempt *attempt
	tries          int
	done           bool
}

// history checks client observations against one linear order: every observed value is in the
// order, none precedes a value observed before its call began, and no request appears twice or
// after it was refused.
type history struct {
	calls           []*call
	lastObserved    *link // the latest link that a client has observed
	lastPurged      *link // the latest purged link; the parent of writes to an empty register
	appliedRequests map[int]bool
	rejected        map[int]bool
	answers         int
	violation       string
}

// evaluatorFor returns the Evaluator that a coordinator uses for c.
func (w *world) evaluatorFor(c *call) Evaluator[*link] {
	return func(base *link, nothing, again bool) (Decision, *link) {
		parent := base
		if nothing {
			base, parent = nil, w.lastPurged
		}
		next := link{n: parent.n + 1, parent: parent, first: nothing, at: w.time, request: c.id, present: c.cond != ifPresent}
		holds := c.cond == always || c.cond == ifAbsent && !base.exists() || c.cond == ifPresent && base.exists() ||
			c.cond == ifWrite && base.exists() && base.write == c.expected
		switch known := base.find(c.id); {
		case known != nil && known.refused:
			return AlreadyRefused, nil
		case known != nil:
			return AlreadyApplied, nil
		case holds:
			next.write = w.nextID()
			return Apply, &next
		case again && w.bug != refusalsNotRecorded:
			if next.refused, next.present = true, base.exists(); base != nil {
				next.write = base.write
			}
			return RecordRefusal, &next
		}
		return Refuse, nil
	}
}

// send starts c on a coordinator. It does nothing unless that node is a voting owner and, if c is a
// write, has no other write to the item in flight.
func (w *world) send(c *call, at int) {
	o := w.owners[at]
	if o.rebuilding || !slices.Contains(w.members(o.mem.epoch), at) || c.cond != reads && o.activeWrite != nil {
		return
	}
	a := &attempt{call: c, at: at}
	if c.cond == reads {
		a.read = new(Read[*link])
	} else {
		a.change = NewChange(w.evaluatorFor(c), c.tries > 0)
		o.activeWrite = a
	}
	c.currentAttempt = a
	c.tries++
	w.start(a)
}

func (w *world) respond(a *attempt, s Step[*link]) {
	c := a.call
	if c.done || a != c.currentAttempt {
		return // the client no longer waits for this attempt
	}
	c.done = true
	w.answers++
	at := s.Value
	if at == nil {
		at = w.lastPurged
	}
	if found := at.find(c.id); found != nil && found.n <= c.since || found == nil && at.n < c.since {
		w.violation = "a response is older than a value observed before its call began"
		return
	}
	w.recordObserved(at)
	refused := s.Decision == Refuse || s.Decision == RecordRefusal || s.Decision == AlreadyRefused
	switch {
	case c.cond == reads:
	case refused && w.appliedRequests[c.id]:
		w.violation = "a request was refused and took effect"
	case refused:
		w.rejected[c.id] = true
	case !w.appliedRequests[c.id]:
		w.violation = "a request was acknowledged without effect"
	}
}

// recordObserved records that a client observed l, and checks that l is consistent with the linear order.
func (w *world) recordObserved(l *link) {
	if l.n <= w.lastObserved.n {
		at := w.lastObserved
		for at.n > l.n {
			at = at.parent
		}
		if at != l {
			w.violation = "two answers are of different histories: a write is lost"
		}
		return
	}
	at := l
	for ; at.n > w.lastObserved.n; at = at.parent {
		switch {
		case at.refused:
		case w.appliedRequests[at.request]:
			w.violation = "a request took effect twice"
		case w.rejected[at.request]:
			w.violation = "a request was refused and took effect"
		default:
			w.appliedRequests[at.request] = true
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

func (w *world) step(mood faultKind) {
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
		w.client(i)
	default:
		if w.IntN(2) == 0 {
			mood = faultKind(w.IntN(4))
		}
		w.injectFault(mood, i)
	}
}

// takeRandom removes and returns a random element.
func takeRandom[T any](w *world, from *[]T) T {
	i, last := w.IntN(len(*from)), len(*from)-1
	t := (*from)[i]
	(*from)[i] = (*from)[last]
	*from = (*from)[:last]
	return t
}

func (w *world) injectFault(what faultKind, i int) {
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
			w.learn(i, w.IntN(len(w.epochs)))
		}
	case maintenance:
		w.runMaintenance(i)
	}
}

// repair sends one owner's state to another owner.
func (w *world) repair(from, to int) {
	s, o := w.owners[from], w.owners[to]
	if s.rebuilding || o.rebuilding || !slices.Contains(w.members(s.mem.epoch), from) {
		return
	}
	w.learn(to, s.mem.epoch)
	if o.mem.epoch == s.mem.epoch && slices.Contains(w.members(s.mem.epoch), to) {
		w.repairReplica(&o.mem, s.mem)
	}
}

// client starts a new call or retries a pending one.
func (w *world) client(i int) {
	w.calls = slices.DeleteFunc(w.calls, func(c *call) bool { return c.done || w.time > c.startedAt+2*requestIDLifetime })
	if len(w.calls) > 0 && w.IntN(2) == 0 {
		if c := w.calls[w.IntN(len(w.calls))]; c.tries < 4 {
			w.send(c, i)
		}
		return
	}
	if len(w.calls) < 6 {
		c := &call{id: w.nextID(), startedAt: w.time, cond: condition(w.IntN(5)), expected: w.lastObserved.write, since: w.lastObserved.n}
		w.calls = append(w.calls, c)
		w.send(c, i)
	}
}

// runMaintenance runs a watermark round, purges, loses a disk or rebuilds one. It does nothing during a
// rebalance.
func (w *world) runMaintenance(i int) {
	e := len(w.epochs) - 1
	members := w.members(e)
	if w.epochs[e].next >= 0 {
		return
	}
	for _, j := range members {
		w.learn(j, e)
	}
	switch {
	case w.anyRebuilding():
		if w.owners[i].rebuilding && w.IntN(3) == 0 {
			w.rebuild(i)
		}
	case w.IntN(4) == 0:
		w.watermarkRound(members)
	case w.IntN(10) == 0 && w.replicas > 2 && slices.Contains(members, i):
		w.loseDisk(i)
	case slices.Contains(members, i):
		w.maybePurge(i)
	}
}

var (
	seeds = flag.Uint64("seeds", 1500, "number of simulations to run")
	first = flag.Uint64("first", 0, "seed of the first simulation")
)

// simulate runs one simulation. It returns the violation, if any, and the number of client responses.
func simulate(seed uint64, broken plantedBug) (wrong string, answers int) {
	w := newWorld(seed, broken)
	mood := faultKind(w.IntN(4)) // at least half of a run's faults are of this kind
	for range 2500 {
		if w.step(mood); w.violation != "" {
			break
		}
	}
	return w.violation, w.answers
}

// TestLinearizableHistory simulates random clusters in which owners crash, lose their disks and are replaced.
// All client responses must agree on one order of changes.
func TestLinearizableHistory(t *testing.T) {
	answers := 0
	for seed := *first; seed < *first+*seeds; seed++ {
		wrong, n := simulate(seed, none)
		if answers += n; wrong != "" {
			t.Fatalf("seed %d: %s", seed, wrong)
		}
	}
	if answers < int(*seeds)*10 {
		t.Errorf("%d simulations produced only %d responses", *seeds, answers)
	}
}

// TestPlantedBugsAreDetected plants one bug at a time, and checks that the simulation detects it.
func TestPlantedBugsAreDetected(t *testing.T) {
	for _, broken := range []plantedBug{answersBeforeSync, acceptPromisesNothing, repairVotes, rebalanceIgnoresOldOwners, refusalsNotRecorded} {
		t.Run(string(broken), func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(20_000) {
				if wrong, _ := simulate(seed, broken); wrong != "" {
					t.Logf("seed %d: %s", seed, wrong)
					return
				}
			}
			t.Error("the planted bug was not detected")
		})
	}
}
