package sim

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

const (
	retryChecker = "retries"

	firstAttempt = pb.Attempt_ATTEMPT_FIRST
	retryAttempt = pb.Attempt_ATTEMPT_RETRY

	siblingsPolicy = pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS
	mergePolicy    = pb.ConflictPolicy_CONFLICT_POLICY_MERGE
	lwwPolicy      = pb.ConflictPolicy_CONFLICT_POLICY_LWW
)

// retryScenarios holds one scenario for each of CI's seeds. Each later round of seeds takes the next policy.
// Package planted relies on the order.
var retryScenarios = [numSampleSeeds]struct {
	run      func(*retryRun)
	policies []pb.ConflictPolicy
}{
	{(*retryRun).strandedFirstAttempt, []pb.ConflictPolicy{mergePolicy, siblingsPolicy, lwwPolicy}},
	{(*retryRun).longOutage, []pb.ConflictPolicy{siblingsPolicy, mergePolicy}},
	{(*retryRun).ringChange, []pb.ConflictPolicy{siblingsPolicy, mergePolicy, lwwPolicy}},
	{(*retryRun).strandedForward, []pb.ConflictPolicy{siblingsPolicy, mergePolicy, lwwPolicy}},
	{(*retryRun).strandedRetry, []pb.ConflictPolicy{mergePolicy, siblingsPolicy, lwwPolicy}},
	{(*retryRun).oldSibling, []pb.ConflictPolicy{siblingsPolicy, mergePolicy}},
	{(*retryRun).lostReportOfMarks, []pb.ConflictPolicy{siblingsPolicy, mergePolicy}},
	{(*retryRun).forgottenWrite, []pb.ConflictPolicy{siblingsPolicy, lwwPolicy, mergePolicy}},
	{(*retryRun).tooManyMarks, []pb.ConflictPolicy{siblingsPolicy, mergePolicy}},
	{(*retryRun).delayedFirstAttempt, []pb.ConflictPolicy{lwwPolicy, siblingsPolicy, mergePolicy}},
	{(*retryRun).delayedLookup, []pb.ConflictPolicy{lwwPolicy, siblingsPolicy, mergePolicy}},
	{(*retryRun).failedLookup, []pb.ConflictPolicy{lwwPolicy, siblingsPolicy, mergePolicy}},
}

// TestRetrySeeds checks that no attempt of a replaced write returns at strict majorities.
func TestRetrySeeds(t *testing.T) {
	long.Test(t)
	runScriptedSeeds(t, *numSeedsFlag, retryChecker, 4, func(t *testing.T, seed uint64, tally history.Tally) {
		round, scenario := (seed-1)/numSampleSeeds, retryScenarios[(seed-1)%numSampleSeeds]
		scenario.run(newRetryRun(t, seed, scenario.policies[round%uint64(len(scenario.policies))], tally))
	})
}

// retryAfterStranding leaves a first attempt on the left, and has the other owners acknowledge its retry.
func (r *retryRun) retryAfterStranding() {
	r.exclude(r.left)
	put := r.newPut()
	r.strand(r.left[0], put, firstAttempt)
	r.must(r.apply(r.middle[0], put, retryAttempt))
}

// beginOutage partitions, pauses or crashes the first node on the left.
func (r *retryRun) beginOutage() (end func()) {
	heal := r.in.startFault(r.Context(), Fault{Kind: pick(r.rng, Isolate, Pause, Crash), Nodes: r.left[:1]})
	heal = sync.OnceFunc(heal)
	r.Cleanup(heal) // a paused node cannot stop
	return func() {
		heal()
		r.must(r.c.awaitReady(healTimeout, nodesExcept(r.plan.Nodes, r.middle))) // that node may be leaving the ring
		time.Sleep(5 * time.Second)                                              // lets the peers reconnect
	}
}

func (r *retryRun) strandedFirstAttempt() {
	r.retryAfterStranding()
	end := r.beginOutage()
	r.overwrite(slices.Concat(r.middle, r.right)...)
	r.replaceLatest(r.right[0])
	end()
	r.checkEachMajority()
}

// longOutage keeps a stranded attempt away for longer than the retry window. The mark must last until the purge,
// and no longer.
func (r *retryRun) longOutage() {
	r.retryAfterStranding()
	end := r.beginOutage()
	r.peerTap.set(nil)
	time.Sleep(causal.RetryWindow + between(r.rng, 5*time.Second, 30*time.Second))
	r.overwrite(r.middle[0])
	r.replaceLatest(r.middle[0])
	end()
	r.checkEachMajority()
	r.await("the release of the marks", purgeableAge, func() error {
		for _, node := range r.activeNodes() {
			if marks := r.stored(node).Marks; len(marks) > 0 {
				return fmt.Errorf("%s has %v", nodeName(node), marks)
			}
		}
		return nil
	})
	r.checkEachMajority()
}

// ringChange moves the item away from an owner with the mark, while the stranded attempt is out of reach.
func (r *retryRun) ringChange() {
	r.retryAfterStranding()
	end := r.beginOutage()
	r.peerTap.set(nil)
	time.Sleep(15 * time.Second) // the others detect the outage
	o, leaving := newOperator(r.in), nodeName(r.middle[0])
	r.must(o.stageAndApply(r.Context(), r.right[0], true, &pb.RingChange{Kind: pb.RingChange_KIND_LEAVE, Node: leaving}))
	time.Sleep(between(r.rng, 0, 10*time.Second))
	r.overwrite(r.right[0], r.nonOwner)
	r.replaceLatest(r.nonOwner)
	end()
	members, err := o.stabilize()
	r.must(err)
	for _, node := range slices.Concat(members, members) { // the second reads follow all read repairs
		r.check(node)
	}
}

// strandedForward cuts off the owner to which a first attempt was forwarded. Only the forwarder knows of the retry.
func (r *retryRun) strandedForward() {
	var victim atomic.Pointer[hostID]
	r.peerTap.set(rejecting(func(m message) bool {
		if isPeerWrite(m) && victim.CompareAndSwap(nil, &m.from) {
			r.setPartitioned(m.from, hostID(r.nonOwner), true)
		}
		v := victim.Load()
		return v != nil && (m.from == *v || m.to == *v)
	}))
	r.must(r.apply(r.nonOwner, r.newPut(), firstAttempt))
	stranded := int(*victim.Load())
	others := nodesExcept(r.plan.Nodes, []int{stranded, r.nonOwner})
	r.overwrite(others...)
	r.replaceLatest(others[0])
	r.setPartitioned(hostID(stranded), hostID(r.nonOwner), false)
	r.exclude(nil)
	r.check(stranded)
	r.checkEachMajority()
}

// overtakeAndStrand leaves a retry on the left, after it has marked the middle node. The delayed first attempt
// then succeeds on the right, which has no mark.
func (r *retryRun) overtakeAndStrand(put *pb.BatchPutItem) {
	r.exclude(r.right)
	r.peerTap.set(rejecting(func(m message) bool { return isPeerWrite(m) || crossesBorderOf(r.right)(m) }))
	r.strand(r.left[0], put, retryAttempt)
	r.exclude(r.left)
	r.must(r.apply(r.right[0], put, firstAttempt))
}

func (r *retryRun) strandedRetry() {
	r.overtakeAndStrand(r.newPut())
	r.overwrite(r.right...)
	r.replaceLatest(r.right[0])
	r.checkEachMajority()
}

// oldSibling replaces a retried sibling whose request ID is older than all others in a full history.
func (r *retryRun) oldSibling() {
	r.promises = true // the request ID is too old to imply a promise
	put := r.newPut()
	r.overwrite(r.middle[0])
	r.exclude(r.left)
	r.strand(r.left[0], put, firstAttempt)
	r.must(r.apply(r.middle[0], put, retryAttempt))
	r.read(r.right[0])
	r.replaceLatest(r.right[0])
	r.checkEachMajority()
}

// lostReportOfMarks loses the reply in which the middle node reports its mark. A read must then spread the mark,
// because the request ID is so old that the read's context evicts it.
func (r *retryRun) lostReportOfMarks() {
	r.promises = true // the request ID is too old to imply a promise
	put := r.newPut() // as if its client had a slow clock
	r.overwrite(r.right[0])
	put.Context = r.seen
	r.overtakeAndStrand(put)
	r.peerTap.set(func(m message) tapAction {
		if m.isReply && m.hasKind("Write") && m.from == hostID(r.middle[0]) {
			return resetConn
		}
		return rejecting(crossesBorderOf(r.left))(m)
	})
	r.strand(r.right[0], r.newPut(), firstAttempt)
	r.exclude(r.left)
	time.Sleep(5 * time.Second) // lets the peers reconnect
	r.read(r.right[0])
	r.exclude(r.middle)
	r.replaceLatest(r.right[0])
	r.checkEachMajority()
}

// forgottenWrite retries a write whose request ID has left the item, after restarts have emptied the request logs
// of a majority.
func (r *retryRun) forgottenWrite() {
	put := r.newPut()
	r.must(r.apply(r.right[0], put, firstAttempt))
	r.overwrite(r.right[0], r.nonOwner)
	r.replaceLatest(r.right[0])
	for _, node := range slices.Concat(r.left, r.middle) {
		r.c.crash(node, 0)
		r.must(r.c.start(node))
	}
	r.must(r.c.awaitReady(startTimeout, r.activeNodes()))
	time.Sleep(5 * time.Second) // lets the peers reconnect
	r.exclude(r.right)
	_, _ = r.send(r.left[0], put, retryAttempt) // it may be refused
	r.checkEachMajority()
}

// tooManyMarks strands one attempt before the item reaches its limit of marks, and one afterward.
func (r *retryRun) tooManyMarks() {
	r.promises = true // or else each retry of a map field would be withheld for a second
	r.retryAfterStranding()
	for range causal.MaxMarks - 1 { // the first attempts never arrive
		r.must(r.apply(r.middle[0], r.newPut(), retryAttempt))
	}
	put := r.newPut()
	r.strand(r.left[0], put, firstAttempt)
	if err := r.apply(r.middle[0], put, retryAttempt); reasonOf(err) == "REQUEST_TOO_OLD" {
		r.undecided = string(put.Value)
	} else {
		r.must(err)
	}
	r.overwrite(r.middle[0])
	r.replaceLatest(r.middle[0])
	r.checkEachMajority()
}

// delayedFirstAttempt delivers a first attempt after its timeout, to an owner that has missed the retry.
func (r *retryRun) delayedFirstAttempt() {
	r.exclude(r.left)
	put := r.newPut()
	time.Sleep(retryCallTimeout)
	r.must(r.apply(r.middle[0], put, retryAttempt))
	r.overwrite(r.middle[0])
	r.replaceLatest(r.middle[0])
	r.exclude(pick(r.rng, r.left, r.middle, nil))
	_, _ = r.send(r.left[0], put, firstAttempt) // the client has stopped waiting
	r.checkEachMajority()
}

// delayedLookup holds back the answers to one attempt's lookup while another attempt succeeds and is replaced.
func (r *retryRun) delayedLookup() {
	r.delayLookup(between(r.rng, 10*time.Millisecond, 600*time.Millisecond))
}

func (r *retryRun) delayLookup(untilNextRetry time.Duration) {
	r.peerTap.set(rejecting(func(m message) bool { return slices.Contains(r.left, int(m.to)) }))
	restore := r.in.cutLinks(oneWayLinks(slices.Concat(r.middle, r.right), r.left[:1]))
	put, attempt := r.newPut(), retryAttempt
	if r.policy == lwwPolicy { // the only lookup of an undeclared attempt is the one that proves its timestamp
		attempt = pb.Attempt_ATTEMPT_UNSPECIFIED
	}
	var delayed sync.WaitGroup
	defer delayed.Wait()
	delayed.Go(func() { _, _ = r.send(r.left[0], put, attempt) }) // the client stops waiting
	synctest.Wait()
	r.usesBatches = false // a batch would wait for the cut links
	time.Sleep(untilNextRetry)
	r.must(r.apply(r.middle[0], put, attempt))
	r.overwrite(r.middle[0])
	r.replaceLatest(r.middle[0])
	time.Sleep(5 * time.Millisecond) // a timestamp that is chosen now would win
	restore()
	delayed.Wait()
	r.checkEachMajority()
}

// failedLookup retries a replaced write on an owner that has missed it and cannot reach a majority.
func (r *retryRun) failedLookup() {
	r.exclude(r.left)
	put := r.newPut()
	r.must(r.apply(r.middle[0], put, firstAttempt))
	r.overwrite(r.middle[0])
	r.replaceLatest(r.middle[0])
	if _, err := r.send(r.left[0], put, retryAttempt); err == nil {
		r.Error("a minority acknowledged the retry")
	}
	r.checkEachMajority()
}
