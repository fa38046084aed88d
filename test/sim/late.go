package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/history"
)

// LateAttempts describes the workload of late attempts. Each of its trials makes a call on a new item, delays one
// request of that call, and writes the item again as soon as the call has returned. That write must survive.
type LateAttempts struct {
	// Overtime is how long after the end of the workload a request may still be delivered.
	Overtime time.Duration
	// MaxClientLead is how far a caller's clock may be ahead. It may be seconds behind in any plan.
	MaxClientLead time.Duration
}

// addLateAttempts adds the workload of late attempts, unless it would sync a plan's memory bucket or fill its disks.
func (p *Plan) addLateAttempts(rng *rand.Rand) {
	if !p.hasSyncedBucket() || p.Scarcity != nil {
		return
	}
	// A run idles for quiescePeriod anyway. A longer wait costs CPU time, so few plans have it.
	p.LateAttempts = &LateAttempts{Overtime: quiescePeriod, MaxClientLead: pick(rng, 0, 0, 0, maxClockOffset)}
	if oneIn(rng, 8) {
		p.LateAttempts.Overtime = causal.RetryWindow
	}
}

// lateKind is a kind of write that needs a proof.
type lateKind string

const (
	lateSet          lateKind = "set"
	lateDelete       lateKind = "delete"
	lateLWWPut       lateKind = "lww put"
	lateLWWDelete    lateKind = "lww delete"
	lateField        lateKind = "map field"
	lateFieldRemoval lateKind = "removal of a map field"
	lateTouch        lateKind = "touch"
	lateReset        lateKind = "counter reset"
)

var lateKinds = []lateKind{
	lateSet, lateDelete, lateLWWPut, lateLWWDelete, lateField, lateFieldRemoval, lateTouch, lateReset,
}

func (k lateKind) policy(rng *rand.Rand) pb.ConflictPolicy {
	switch k {
	case lateSet, lateDelete:
		return pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS
	case lateLWWPut, lateLWWDelete:
		return pb.ConflictPolicy_CONFLICT_POLICY_LWW
	case lateField, lateFieldRemoval:
		return pb.ConflictPolicy_CONFLICT_POLICY_MERGE
	case lateReset:
		return pb.ConflictPolicy_CONFLICT_POLICY_COUNTER
	}
	return pick(rng, pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS, pb.ConflictPolicy_CONFLICT_POLICY_LWW)
}

var lateBuckets = map[pb.ConflictPolicy]string{
	pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS: "late-siblings", pb.ConflictPolicy_CONFLICT_POLICY_LWW: "late-lww",
	pb.ConflictPolicy_CONFLICT_POLICY_MERGE: "late-merge", pb.ConflictPolicy_CONFLICT_POLICY_COUNTER: "late-counter",
}

// lateCaller is what a caller says about its attempts.
type lateCaller string

const (
	promisingCaller  lateCaller = "promising caller"  // the Go client
	declaringCaller  lateCaller = "declaring caller"  // says "first" or "retry" and never waits, like release 0.8
	undeclaredCaller lateCaller = "undeclared caller" // sends only a request ID
)

var lateCallers = []lateCaller{promisingCaller, declaringCaller, undeclaredCaller}

// lateRequest is the request of a call that is delayed.
type lateRequest string

const (
	delayedFirst   lateRequest = "first attempt"
	delayedRetry   lateRequest = "retry"
	delayedForward lateRequest = "forward"
	delayedCopy    lateRequest = "proxy's copy" // of an undeclared request; its caller knows nothing of it
)

var lateRequests = []lateRequest{delayedFirst, delayedRetry, delayedForward, delayedCopy}

const (
	// numLateTrials is the number of trials in a run without partitions. During one, they are more frequent by
	// partitionBoost.
	numLateTrials, partitionBoost = 24, 8
	// lateCallTimeout leaves a call the time to outwait its attempts.
	lateCallTimeout = 5 * time.Second
	// The values and increments before the call, in it and after it.
	firstValue, callValue, laterValue = "first", "call", "later"
	firstIncrement, laterIncrement    = 1, 10
	// untilLaterWrite is a delay that ends when the later write has returned.
	untilLaterWrite time.Duration = -1
)

// lateTrial is one call with a delayed request, and the write that follows it.
type lateTrial struct {
	kind    lateKind
	caller  lateCaller
	request lateRequest
	key     history.Key
	options *pb.WriteOptions // of the call
	delay   time.Duration
	// patience is how long after a delayed attempt was sent its caller sees the connection fail.
	patience    time.Duration
	clockOffset time.Duration // of a caller that is not the Go client
	// laterTouch makes the later write a touch instead of a put.
	laterTouch bool
	// over is closed when the later write has returned, or will not be made.
	over chan struct{}

	mu  sync.Mutex
	rng *rand.Rand
	// lateNode receives the delayed request.
	lateNode    int
	numAttempts int
	isDelayed   bool      // a request has been held back
	returned    time.Time // when the call returned success, or zero
	// retried is closed when the second attempt is sent.
	retried chan struct{}

	// The following fields belong to the trial's goroutine until over is closed.
	began, laterEnded time.Time
	later             *pb.PutResponse // nil unless the later write has succeeded
}

func (t *lateTrial) String() string {
	return fmt.Sprintf("%s of %v by a %s, with a late %s", t.kind, t.key, t.caller, t.request)
}

// choose returns one of the given values. It is safe for concurrent use.
func choose[T any](t *lateTrial, from ...T) T {
	t.mu.Lock()
	defer t.mu.Unlock()
	return pick(t.rng, from...)
}

// lateWorkload runs the trials of Plan.LateAttempts.
type lateWorkload struct {
	*run
	db      *client.Client // reaches the nodes through proxies
	proxies []*grpc.Server
	// deliveries ends with close, and inFlight tracks the requests that are delayed.
	deliveries     context.Context
	stopDeliveries context.CancelFunc
	inFlight       sync.WaitGroup
	trials         []*lateTrial
	openCalls      sync.Map // from the partition key to the *lateTrial
}

// openLateAttempts creates the buckets and the client of the workload.
func (r *run) openLateAttempts() (err error) {
	w := &lateWorkload{run: r}
	w.deliveries, w.stopDeliveries = context.WithCancel(context.Background())
	r.late = w
	r.c.late.Store(w)
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	for policy := range pb.ConflictPolicy(len(pb.ConflictPolicy_name)) {
		if name := lateBuckets[policy]; name != "" {
			bucket := &pb.Bucket{Name: name, Conflict: policy}
			if _, err := r.c.admin(0).CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: bucket}); err != nil {
				return err
			}
		}
	}
	w.db, err = w.openClient(ctx)
	return err
}

// close drops the requests that are still delayed. It may be called again.
func (w *lateWorkload) close() {
	w.stopDeliveries()
	if w.db != nil {
		_ = w.db.Close() // never fails
	}
	for _, proxy := range w.proxies {
		proxy.Stop()
	}
	w.inFlight.Wait()
}

// runTrials starts trials until ctx ends, and waits for their calls. It pauses with the other clients.
func (w *lateWorkload) runTrials(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	rng, interval := w.plan.rng("late trials"), (w.plan.Duration-w.plan.ClientPause)/numLateTrials
	for sleep(ctx, time.Duration(rng.ExpFloat64()*float64(interval/partitionBoost))) == nil {
		elapsed, cutOff := time.Since(w.log.start), w.in.cutOffNodes()
		if elapsed > clientPauseStart && elapsed < clientPauseStart+w.plan.ClientPause || cutOff == nil && !oneIn(rng, partitionBoost) {
			continue
		}
		t := w.newTrial(w.plan.rng("late trial", len(w.trials)), pick(rng, lateKinds...), cutOff)
		w.trials = append(w.trials, t)
		running.Go(func() { w.runTrial(t) })
	}
}

// cutOffNodes returns the nodes of the partitions that are active.
func (in *injector) cutOffNodes() (nodes []int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, s := range in.faultSpans {
		if isPartition(s.kind) && s.until.IsZero() {
			nodes = append(nodes, s.nodes...)
		}
	}
	return nodes
}

// newTrial chooses a trial. A late request is dangerous on a node that has missed the others, so it prefers cutOff.
func (w *lateWorkload) newTrial(rng *rand.Rand, kind lateKind, cutOff []int) *lateTrial {
	t := &lateTrial{
		kind: kind, caller: pick(rng, lateCallers...), request: pick(rng, lateRequests[:3]...),
		rng: rng, lateNode: pick(rng, w.c.activeNodes()...), delay: lateDelay(rng),
		patience: pick(rng, 0, 0, 100*time.Millisecond, lateCallTimeout),
		options:  &pb.WriteOptions{W: pick(rng, quorum(), quorum(), quorum(), replicaCountLevel(1)), Mode: quorumMode(oneIn(rng, 4))},
		over:     make(chan struct{}), retried: make(chan struct{}),
	}
	t.key = history.Key{Bucket: lateBuckets[t.kind.policy(rng)], Partition: fmt.Sprint("trial", len(w.trials))}
	if t.caller == undeclaredCaller && oneIn(rng, 2) {
		t.request = delayedCopy
	}
	if cutOff != nil && !oneIn(rng, 4) {
		t.lateNode = pick(rng, cutOff...)
		if oneIn(rng, 3) {
			t.options.W = replicaCountLevel(1) // a node that knows that it is alone rejects any other level at once
		}
	}
	if oneIn(rng, 2) {
		t.options.R = replicaCountLevel(1) // lets a side with one owner read before it writes
	}
	_, ahead := w.plan.clockErrors()
	t.clockOffset = pick(rng, 0, ahead, between(rng, -maxClockOffset, ahead), between(rng, -3*time.Second, ahead))
	t.laterTouch = t.kind == lateTouch && !oneIn(rng, 3)
	return t
}

// lateDelay returns a delay within the retry window. It prefers the times at which a promise expires on the nearest
// and the farthest clock, and those of a promise whose lifetime was doubled.
func lateDelay(rng *rand.Rand) time.Duration {
	switch rng.IntN(8) {
	case 0, 1:
		return untilLaterWrite
	case 2:
		return between(rng, 0, 2*time.Second)
	case 3:
		return between(rng, 0, causal.RetryWindow)
	}
	const life = causal.PromiseLifetime
	boundary := pick(rng, life, life+maxClockOffset, 2*life, 2*life+maxClockOffset)
	spread := pick(rng, 5*time.Millisecond, 50*time.Millisecond, maxInitialClockOffset)
	return boundary + between(rng, -spread, spread)
}

func (w *lateWorkload) runTrial(t *lateTrial) {
	defer close(t.over)
	t.began = time.Now()
	// An item needs a value to be touched. Any other write must also leave its request ID in an item that has none.
	if t.kind == lateTouch || choose(t, true, true, false) {
		if _, err := w.write(t, w.otherNode(t), firstValue); err != nil {
			return
		}
	}
	callStart := time.Now()
	w.openCalls.Store(t.key.Partition, t)
	err := w.call(t)
	w.openCalls.Delete(t.key.Partition)
	w.trace.add(clientHost, "%v, options %v, clock %v, from %.6f: %v", t, t.options, t.clockOffset,
		callStart.Sub(w.log.start).Seconds(), err)
	if err != nil {
		return // outside the promise
	}
	if t.options.GetW().GetReplicas() == 1 && (t.caller == undeclaredCaller || t.caller == declaringCaller && t.kind == lateTouch) {
		// At W = 1, an undeclared repeat is outside the promise until the expiry in its request ID.
		skew := w.clocks().ClockSkewDuring(callStart.Sub(w.log.start), time.Since(w.log.start))
		time.Sleep(time.Until(callStart.Add(causal.PromiseLifetime + min(skew, 2*maxClockOffset) + time.Millisecond)))
	}
	t.mu.Lock()
	t.returned = time.Now()
	lateNode := t.lateNode
	t.mu.Unlock()
	node := choose(t, lateNode, w.otherNode(t))
	later, err := w.write(t, node, laterValue)
	w.trace.add(hostID(node), "the later write of %v has dot %v, expiry %d: %v", t.key, dotOf(later.GetDot()), later.GetExpiresAtMs(), err)
	if t.laterEnded = time.Now(); err == nil {
		t.later = later
	}
}

// otherNode returns a node that is not cut off, if it finds one at once.
func (w *lateWorkload) otherNode(t *lateTrial) int {
	nodes := w.c.activeNodes()
	if node := choose(t, nodes...); !slices.Contains(w.in.cutOffNodes(), node) {
		return node
	}
	return choose(t, nodes...)
}

// nonOwner returns a node that did not own the trial's item when the run began, and so usually forwards its writes.
func (w *lateWorkload) nonOwner(t *lateTrial) int {
	at := w.in.placement
	var owners []int
	for _, id := range at.layout.Owners(at.layout.PartitionOf(ring.Token(w.storageKey(t.key).Token)), 3) {
		owners = append(owners, at.nodeIndexByID[id])
	}
	return choose(t, nodesExcept(w.plan.Nodes, owners)...)
}

// write makes the write before or after the trial's call, in one attempt.
func (w *lateWorkload) write(t *lateTrial, node int, value string) (*pb.PutResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), lateCallTimeout)
	defer cancel()
	numReplicas := choose(t, 1, 2)
	o := &pb.WriteOptions{W: replicaCountLevel(numReplicas)}
	switch {
	case t.kind == lateReset:
		amount := map[string]int64{firstValue: firstIncrement, laterValue: laterIncrement}[value]
		_, err := w.counter(node, t).Add(ctx, amount, client.W(client.Replicas(numReplicas)))
		return new(pb.PutResponse), err
	case t.laterTouch && value == laterValue:
		return w.c.kv(node).Touch(ctx, &pb.TouchRequest{Bucket: t.key.Bucket, Key: keyOf(t.key), Ttl: ttlOf(2 * touchTTL), Options: o})
	}
	return w.c.kv(node).Put(ctx, &pb.PutRequest{Bucket: t.key.Bucket, Key: keyOf(t.key), Value: []byte(value), Options: o})
}

func (w *lateWorkload) counter(node int, t *lateTrial) client.Counter {
	return client.Through(w.c.members[node].conn).Counter(t.key.Bucket, client.NewKey(t.key.Partition, ""))
}

// call makes the trial's call, with its retries.
func (w *lateWorkload) call(t *lateTrial) (err error) {
	if t.caller == promisingCaller {
		return w.callByLibrary(t)
	}
	id, err := causal.NewRequestID(time.Now().Add(t.clockOffset).UnixMilli(), newSeededReader(w.plan.rng(t.key.Partition)))
	if err != nil {
		return err
	}
	attempt := pb.Attempt_ATTEMPT_UNSPECIFIED
	if t.caller == declaringCaller {
		attempt = pb.Attempt_ATTEMPT_FIRST
	}
	for range 4 {
		ctx, cancel := context.WithTimeout(context.Background(), lateCallTimeout)
		_, err = w.relay(ctx, t.key.Partition, w.otherNode(t), w.newAttempt(t, id, attempt))
		if cancel(); err == nil {
			break
		}
		if t.caller == declaringCaller && !isDefiniteFailure(err) {
			attempt = pb.Attempt_ATTEMPT_RETRY
		}
	}
	return err
}

// newAttempt returns the function that sends one attempt without an expiry.
func (w *lateWorkload) newAttempt(t *lateTrial, id causal.RequestID, attempt pb.Attempt) sendFunc {
	bucket, key := t.key.Bucket, keyOf(t.key)
	return func(ctx context.Context, node int) (proto.Message, error) {
		switch kv := w.c.kv(node); t.kind {
		case lateTouch:
			return kv.Touch(ctx, &pb.TouchRequest{Bucket: bucket, Key: key, RequestId: id[:], Options: t.options, Ttl: ttlOf(touchTTL)})
		case lateSet, lateLWWPut, lateField:
			put := &pb.PutRequest{Bucket: bucket, Key: key, RequestId: id[:], Options: t.options, Attempt: attempt, Value: []byte(callValue)}
			if t.kind == lateSet {
				put.Context = wildcardContext.token
			}
			return kv.Put(ctx, put)
		default:
			return kv.Delete(ctx, &pb.DeleteRequest{Bucket: bucket, Key: key, RequestId: id[:], Options: t.options, Attempt: attempt})
		}
	}
}

func (w *lateWorkload) callByLibrary(t *lateTrial) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*lateCallTimeout)
	defer cancel()
	o := []client.CallOption{client.W(client.Replicas(int(cmp.Or(t.options.GetW().GetReplicas(), 2))))}
	if t.options.GetMode() == quorumMode(true) {
		o = append(o, client.Strict())
	}
	switch bucket, key := t.key.Bucket, client.NewKey(t.key.Partition, ""); t.kind {
	case lateTouch:
		_, err = w.db.Touch(ctx, bucket, key, touchTTL, o...)
	case lateSet:
		_, err = w.db.Set(ctx, bucket, key, []byte(callValue), o...)
	case lateLWWPut, lateField:
		_, err = w.db.Put(ctx, bucket, key, []byte(callValue), o...)
	default:
		if t.options.GetR() != nil {
			o = append(o, client.R(client.One))
		}
		_, err = w.db.Delete(ctx, bucket, key, o...)
	}
	return err
}
