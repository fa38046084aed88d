package sim

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

type seedScript = func(t *testing.T, seed uint64, tally history.Tally)

// defaultScenarios holds one scenario for each of CI's seeds. Package planted relies on the order.
var defaultScenarios = [numSampleSeeds]seedScript{
	withSloppyRetries((*retryRun).lateAttemptAfterTouch, siblingsPolicy, mergePolicy, lwwPolicy),
	withSloppyRetries((*retryRun).lateAttemptAfterDiscard, mergePolicy, siblingsPolicy),
	withSloppyRetries((*retryRun).lateAttemptBesideFallback, lwwPolicy),
	withSloppyRetries((*retryRun).lateAttemptForwardedTwice, lwwPolicy),
	withSloppyRetries((*retryRun).slowClock, siblingsPolicy, mergePolicy),
	withSloppyRetries((*retryRun).slowClockBesideDeadNode, mergePolicy, siblingsPolicy),
	withSloppyRetries((*retryRun).slowClockInPartition, siblingsPolicy, mergePolicy),
	withSloppyRetries((*retryRun).deleteOnFallback, siblingsPolicy, mergePolicy),
	reuseInPartition,
	reuseAfterFailedDrop,
	readAfterMissedDrop,
	crashAfterSplitBatch,
}

// TestDefaultSeeds checks requests with the default, sloppy quorums in situations that random faults rarely create.
func TestDefaultSeeds(t *testing.T) {
	long.Test(t)
	runScriptedSeeds(t, *numSeedsFlag, "defaults", 1, func(t *testing.T, seed uint64, tally history.Tally) {
		defaultScenarios[(seed-1)%numSampleSeeds](t, seed, tally)
	})
}

// withSloppyRetries runs a scenario with three owners and a fallback. Each round of seeds takes the next policy.
func withSloppyRetries(run func(*retryRun), policies ...pb.ConflictPolicy) seedScript {
	return func(t *testing.T, seed uint64, tally history.Tally) {
		r := newRetryRunOfSize(t, seed, policies[int(seed-1)/numSampleSeeds%len(policies)], tally, 3)
		r.options = nil
		run(r)
	}
}

// split cuts the links between some nodes and the others, until the caller heals them.
func (r *scriptedCluster) split(side ...int) (heal func()) {
	set := func(cut bool) {
		for _, from := range side {
			for _, to := range nodesExcept(r.plan.Nodes, side) {
				r.setPartitioned(hostID(from), hostID(to), cut)
			}
		}
	}
	set(true)
	return func() {
		set(false)
		r.must(r.c.awaitReady(healTimeout, r.activeNodes()))
		time.Sleep(10 * time.Second) // for hinted handoff
	}
}

// detectionTime lets each side of a partition detect the failure of the other.
const detectionTime = 15 * time.Second

// overtakeAndPersist makes a retried put permanent, and strands its first attempt on the left before the call returns.
func (r *retryRun) overtakeAndPersist(ttl time.Duration) {
	r.exclude(r.left)
	put := r.newPut()
	put.Ttl = ttlOf(ttl)
	r.retryWithPromise(r.middle[0], put)
	_, err := r.c.kv(r.right[0]).Touch(r.Context(), &pb.TouchRequest{
		Bucket: retryBucket, Key: r.item, Ttl: &pb.TimeToLive{Kind: &pb.TimeToLive_None{None: true}},
	})
	r.must(err)
	time.Sleep(between(r.rng, time.Millisecond, 400*time.Millisecond))
	r.strand(r.left[0], put, firstAttempt)
}

func (r *retryRun) lateAttemptAfterTouch() {
	r.overtakeAndPersist(10 * time.Second)
	r.checkEachMajority()
	time.Sleep(11 * time.Second)
	r.checkEachMajority()
}

// lateAttemptAfterDiscard keeps the first attempt away until it has expired, and its node has discarded the value.
func (r *retryRun) lateAttemptAfterDiscard() {
	r.overtakeAndPersist(5 * time.Second)
	r.await("the discarding of the value", 10*time.Minute, func() error {
		if state := r.stored(r.left[0]); !state.HasDiscardedValue() {
			return fmt.Errorf("the node stores %v", state)
		}
		return nil
	})
	r.checkEachMajority()
}

// overtakeAndReplace has a majority acknowledge a retry, and replace it after the call has returned.
func (r *retryRun) overtakeAndReplace() *pb.BatchPutItem {
	put := r.newPut()
	r.retryWithPromise(r.middle[0], put)
	outwait()
	r.replaceLatest(r.right[0])
	time.Sleep(between(r.rng, time.Millisecond, 4*time.Second))
	return put
}

// lateAttemptBesideFallback delivers a first attempt to an owner that reaches only the fallback.
func (r *retryRun) lateAttemptBesideFallback() {
	heal := r.split(r.left[0], r.nonOwner)
	time.Sleep(detectionTime)
	if _, err := r.send(r.left[0], r.overtakeAndReplace(), firstAttempt); !isUnproven(err) {
		r.Errorf("the late attempt returned %v, want it refused as unproven", err)
	}
	heal()
	r.checkEachMajority()

	defer r.split(r.left[0], r.nonOwner)()
	time.Sleep(detectionTime)
	r.must(r.apply(r.left[0], r.newPut(), firstAttempt)) // one that arrives in time needs no majority
}

// lateAttemptForwardedTwice delivers a first attempt to a node that forwards it to the silent majority first, and
// then as a retry to the remaining owner.
func (r *retryRun) lateAttemptForwardedTwice() {
	owners := r.owners(r.key(string(r.item.PartitionKey)))
	r.middle, r.right, r.left, r.usesBatches = owners[:1], owners[1:2], owners[2:], false
	r.exclude([]int{r.left[0], r.nonOwner})
	for _, node := range owners[:2] {
		r.setPartitioned(hostID(node), hostID(r.left[0]), true)
	}
	time.Sleep(detectionTime)
	put := r.overtakeAndReplace()
	heal := r.split(r.left[0], r.nonOwner)
	_, _ = r.send(r.nonOwner, put, firstAttempt) // the client has stopped waiting
	heal()
	r.checkEachMajority()
}

// idBehind returns a request ID from a slow clock.
func (r *retryRun) idBehind(lag time.Duration) []byte {
	id := causal.RequestID(r.newPut().RequestId)
	id = id.WithMillis(id.Millis() - lag.Milliseconds())
	return id[:]
}

// deleteAll makes one attempt of a delete without a context.
func (r *retryRun) deleteAll(node int, id []byte, attempt pb.Attempt) error {
	_, err := r.c.kv(node).Delete(r.Context(), &pb.DeleteRequest{
		Bucket: retryBucket, Key: r.item, RequestId: id, Attempt: attempt, Options: r.options,
	})
	return err
}

// slowClock retries a set and a delete whose first attempts never arrived, and whose request IDs precede the value's.
func (r *retryRun) slowClock() {
	node := pick(r.rng, r.middle[0], r.nonOwner)
	for _, lag := range []time.Duration{between(r.rng, 200*time.Millisecond, 450*time.Millisecond), 3 * time.Second} {
		r.must(r.apply(r.right[0], r.newPut(), firstAttempt))
		set := r.newPut()
		set.Context, set.RequestId = []byte("*"), r.idBehind(lag)
		r.must(r.apply(node, set, retryAttempt))
		r.check(node)

		r.must(r.apply(r.right[0], r.newPut(), firstAttempt))
		r.must(r.deleteAll(node, r.idBehind(lag), retryAttempt))
		r.latest = ""
		r.check(node)
	}
}

func (r *retryRun) slowClockBesideDeadNode() {
	r.c.crash(r.left[0], 0)
	time.Sleep(pick(r.rng, 0, detectionTime))
	r.slowClock()
}

// slowClockInPartition retries a delete while the other side could have acknowledged it. It must not succeed
// without deleting.
func (r *retryRun) slowClockInPartition() {
	heal := r.split(r.left[0], r.nonOwner)
	time.Sleep(detectionTime)
	node := pick(r.rng, r.left[0], r.middle[0])
	r.must(r.apply(node, r.newPut(), firstAttempt))
	if node == r.left[0] {
		r.options = &pb.WriteOptions{R: replicaCountLevel(1)} // this side has only one owner
	}
	id := r.idBehind(300 * time.Millisecond)
	if err := r.deleteAll(node, id, retryAttempt); !isUnproven(err) {
		r.Errorf("the retry returned %v, want it refused as unproven", err)
	}
	r.options = &pb.WriteOptions{R: r.options.GetR(), ExpiresMs: newExpiry()} // the remedy
	r.must(r.deleteAll(node, id, retryAttempt))
	r.latest = ""
	heal()
	r.checkEachMajority()
}

// deleteOnFallback repeats a delete that an owner and the fallback have acknowledged. The other owners reach the
// fallback, but have not received its hint.
func (r *retryRun) deleteOnFallback() {
	r.exclude([]int{r.left[0], r.nonOwner})
	for _, node := range slices.Concat(r.middle, r.right) {
		r.setPartitioned(hostID(node), hostID(r.left[0]), true)
	}
	time.Sleep(detectionTime)
	id := r.idBehind(0)
	_, err := r.c.kv(r.left[0]).Delete(r.Context(), &pb.DeleteRequest{
		Bucket: retryBucket, Key: r.item, RequestId: id, Attempt: firstAttempt, Options: &pb.WriteOptions{R: replicaCountLevel(1)},
	})
	r.must(err)
	time.Sleep(time.Second)
	r.must(r.apply(r.middle[0], r.newPut(), firstAttempt))
	r.peerTap.set(rejecting(func(m message) bool { return int(m.from) == r.nonOwner }))
	r.must(r.deleteAll(r.middle[0], id, retryAttempt))
	r.check(r.middle[0])
}

// newReuseRun starts five nodes with a bucket, and returns them in random order.
func newReuseRun(t *testing.T, seed uint64, onMessage tap) (*scriptedCluster, *reusedBucket, []int) {
	r := newScriptedClusterOfSize(t, 5, 0, onMessage, func(c *cluster) {
		for _, m := range c.members {
			m.cfg.PeerCompression = false // see failRequest
		}
	})
	b, err := newReusedBucket(r.c, (&Plan{Seed: seed}).rng("reuse"))
	r.must(err)
	return r, b, b.rng.Perm(5)
}

// reuseInPartition reuses a name on the larger side. The partition ends after a while, whether that works or not.
func reuseInPartition(t *testing.T, seed uint64, tally history.Tally) {
	r, b, nodes := newReuseRun(t, seed, nil)
	heal := r.split(nodes[:2]...)
	time.Sleep(pick(b.rng, 0, detectionTime))
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		b.reuse(ctx, nodes[2:])
	}()
	time.Sleep(20 * time.Second)
	heal()
	<-done
	if len(b.acknowledged) == 0 {
		t.Error("the name is still refused after the partition")
	}
	r.must(b.check(nodes[0], tally))
}

// reuseAfterFailedDrop keeps using a bucket after its drop has failed on nodes that were just cut off.
func reuseAfterFailedDrop(t *testing.T, seed uint64, tally history.Tally) {
	r, b, nodes := newReuseRun(t, seed, nil)
	heal := r.split(nodes[:1+b.rng.IntN(2)]...)
	if b.drop(t.Context(), nodes[0]) == nil {
		t.Fatal("a minority has dropped the bucket")
	}
	time.Sleep(detectionTime)
	r.must(b.create(t.Context(), nodes[2]))
	for _, node := range nodes[2:] {
		r.must(b.put(t.Context(), node))
	}
	heal()
	r.must(b.check(nodes[2], tally))
}

// readAfterMissedDrop reads through a node that reaches the replicas, but hears nothing about the metadata.
func readAfterMissedDrop(t *testing.T, seed uint64, tally history.Tally) {
	peerTap := new(switchableTap)
	r, b, nodes := newReuseRun(t, seed, peerTap.dispatch)
	for range 10 {
		r.must(b.put(t.Context(), nodes[1]))
	}
	peerTap.set(func(m message) tapAction {
		if matchRequests(-1, -1, "PushState", "PullState")(m) && crossesBorderOf(nodes[:1])(m) {
			return failRequest
		}
		return deliver
	})
	r.must(b.drop(t.Context(), nodes[1]))
	time.Sleep(between(b.rng, 0, 2*time.Second))
	for _, key := range b.acknowledged {
		tally.Judge(1)
		got, _ := r.c.kv(nodes[0]).Get(t.Context(), &pb.GetRequest{Bucket: reusedName, Key: &pb.ItemKey{PartitionKey: []byte(key)}})
		page, _ := r.c.kv(nodes[0]).Query(t.Context(), &pb.QueryRequest{Bucket: reusedName, PartitionKey: []byte(key)})
		if got != nil || page != nil {
			t.Fatalf("a quorum has answered for the dropped bucket: get %v, query %v", got, page)
		}
	}
}

// crashAfterSplitBatch cuts the power of all nodes as soon as a batch is acknowledged. Only one disk is fast.
func crashAfterSplitBatch(t *testing.T, seed uint64, tally history.Tally) {
	rng := (&Plan{Seed: seed}).rng("split batch")
	r := newScriptedClusterOfSize(t, 3, 0, nil, func(c *cluster) { c.maxLatchesPerPart = 1 + rng.IntN(4) })
	req := &pb.BatchPutRequest{Bucket: "default"}
	for i := range 10 + rng.IntN(20) {
		req.Items = append(req.Items, &pb.BatchPutItem{Key: &pb.ItemKey{PartitionKey: fmt.Append(nil, "item", i)}})
	}
	fast := int(seed-1) / numSampleSeeds % 3 // the coordinator's disk, or a replica's
	for _, node := range nodesExcept(3, []int{fast}) {
		r.c.members[node].disk.setFaults(diskFaults{syncDelay: 20 * time.Millisecond})
	}
	resp, err := r.c.kv(0).BatchPut(t.Context(), req)
	r.must(err)
	for node := range 3 {
		if parts, _ := r.store(node).RarePathTotals(); parts == 0 {
			t.Errorf("%s has split no batch", nodeName(node))
		}
		r.c.crash(node, 0)
	}
	copies := make([]int, len(req.Items))
	for node := range 3 { // one at a time, so that they cannot repair each other
		r.c.members[node].disk.setFaults(diskFaults{})
		r.must(r.c.start(node))
		for i, item := range req.Items {
			copies[i] += len(r.state(node, r.key(string(item.Key.PartitionKey))).Versions)
		}
		r.c.crash(node, 0)
	}
	for i, result := range resp.GetResults() {
		if tally.Judge(1); copies[i] < 2 {
			t.Fatalf("item %d is on %d disks, want 2; its result was %v", i, copies[i], result)
		}
	}
}
