package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

const (
	retryBucket      = "retries"
	retryCallTimeout = 3 * time.Second
)

// retryRun is one seed of TestRetrySeeds. It writes one item at strict majorities, in a cluster that has one node
// more than the item has owners.
type retryRun struct {
	*scriptedCluster
	rng     *rand.Rand
	tally   history.Tally
	peerTap *switchableTap
	in      *injector
	policy  pb.ConflictPolicy
	item    *pb.ItemKey
	// The owners form three groups, any two of which are a majority. middle has one node.
	left, middle, right []int
	nonOwner            int
	usesBatches         bool
	options             *pb.WriteOptions // of the puts
	// promises gives each attempt a new expiry. The scenario must then do the waiting; see outwait.
	promises bool

	// latest is the value of the last acknowledged write, or empty after a delete. seen is its context.
	latest string
	seen   []byte
	// undecided is a value whose write has an unknown outcome and was never replaced.
	undecided string
	numValues int
}

func newRetryRun(t *testing.T, seed uint64, policy pb.ConflictPolicy, tally history.Tally) *retryRun {
	return newRetryRunOfSize(t, seed, policy, tally, 3, 3, 5)
}

// newRetryRunOfSize chooses the number of owners among sizes.
func newRetryRunOfSize(t *testing.T, seed uint64, policy pb.ConflictPolicy, tally history.Tally, sizes ...int) *retryRun {
	r := &retryRun{rng: (&Plan{Seed: seed}).rng("retries"), tally: tally, peerTap: new(switchableTap), policy: policy}
	r.options = strictMajority()
	n := pick(r.rng, sizes...)
	r.item, r.usesBatches = &pb.ItemKey{PartitionKey: fmt.Append(nil, "item", seed)}, oneIn(r.rng, 3)
	r.scriptedCluster = newScriptedClusterOfSize(t, n+1, 0, r.peerTap.dispatch, func(c *cluster) {
		for _, m := range c.members {
			m.cfg.RequestTimeout, m.cfg.PeerCompression = retryCallTimeout, false // see failRequest
		}
	})
	made, err := r.c.admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{
		Bucket: &pb.Bucket{Name: retryBucket, N: uint32(n), Conflict: policy},
	})
	r.must(err)
	r.bucketID = made.GetBucket().GetId()
	time.Sleep(3 * time.Second) // wait for gossip
	r.itemPlacement, err = loadPlacement(r.c, []Bucket{{Name: retryBucket, N: n}}, map[string]uint64{retryBucket: r.bucketID})
	r.must(err)
	r.in = newInjector(r.c, r.plan, r.c.trace, r.itemPlacement)
	owners := r.owners(r.key(string(r.item.PartitionKey)))
	r.rng.Shuffle(n, func(i, j int) { owners[i], owners[j] = owners[j], owners[i] })
	r.left, r.middle, r.right, r.nonOwner = owners[:n/2], owners[n/2:n/2+1], owners[n/2+1:], nodesExcept(n+1, owners)[0]
	r.c.trace.add(clientHost, "%v, batches %t, owners by index %v %v %v", policy, r.usesBatches, r.left, r.middle, r.right)
	return r
}

var (
	isPeerRead  = matchRequests(-1, -1, "Read")
	isPeerWrite = matchRequests(-1, -1, "Write")
	isRepair    = matchRequests(-1, -1, antiEntropyKinds...)
)

// crossesBorderOf returns a predicate for the messages that enter or leave the given nodes.
func crossesBorderOf(nodes []int) func(message) bool {
	return func(m message) bool { return slices.Contains(nodes, int(m.from)) != slices.Contains(nodes, int(m.to)) }
}

// rejecting returns a tap that fails all repairs, and the reads and writes that match.
func rejecting(matches func(message) bool) tap {
	return func(m message) tapAction {
		if isRepair(m) || (isPeerRead(m) || isPeerWrite(m)) && matches(m) {
			return failRequest
		}
		return deliver
	}
}

// exclude keeps the item from entering or leaving a group, instead of any earlier one. Gossip continues, so no
// node notices an outage.
func (r *retryRun) exclude(group []int) {
	time.Sleep(5 * time.Millisecond) // lets the last write reach the replicas beyond its quorum
	r.peerTap.set(rejecting(crossesBorderOf(group)))
}

// newPut returns a put of a new value that replaces the latest one.
func (r *retryRun) newPut() *pb.BatchPutItem {
	time.Sleep(time.Millisecond) // request IDs are ordered by their milliseconds
	id, err := causal.NewRequestID(time.Now().UnixMilli(), newSeededReader(r.rng))
	r.must(err)
	r.numValues++
	return &pb.BatchPutItem{Key: r.item, Value: fmt.Append(nil, "v", r.numValues), Context: r.seen, RequestId: id[:]}
}

func strictMajority() *pb.WriteOptions { return &pb.WriteOptions{W: quorum(), Mode: quorumMode(true)} }

// send makes one attempt of a put. It is safe for concurrent use.
func (r *retryRun) send(node int, put *pb.BatchPutItem, attempt pb.Attempt) (resp *pb.PutResponse, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), retryCallTimeout)
	defer cancel()
	defer func() {
		r.c.trace.add(hostID(node), "%v of %s: dot %v, repeated %t, error %v", attempt, put.Value, dotOf(resp.GetDot()), resp.GetRepeated(), err)
	}()
	options := r.options
	if r.promises {
		options = &pb.WriteOptions{W: options.GetW(), Mode: options.GetMode(), ExpiresMs: newExpiry()}
	}
	if !r.usesBatches {
		return r.c.kv(node).Put(ctx, &pb.PutRequest{
			Bucket: retryBucket, Options: options,
			Key: put.Key, Value: put.Value, Context: put.Context, RequestId: put.RequestId, Attempt: attempt, Ttl: put.Ttl,
		})
	}
	batch, err := r.c.kv(node).BatchPut(ctx, &pb.BatchPutRequest{
		Bucket: retryBucket, Options: options,
		Items: []*pb.BatchPutItem{{
			Key: put.Key, Value: put.Value, Context: put.Context, RequestId: put.RequestId, Attempt: attempt, Ttl: put.Ttl,
		}},
	})
	result, err := itemResult(batch.GetResults(), 0, err)
	return result.GetOk(), err
}

// apply is like send, and makes an acknowledged put the latest write.
func (r *retryRun) apply(node int, put *pb.BatchPutItem, attempt pb.Attempt) error {
	resp, err := r.send(node, put, attempt)
	if err != nil {
		return err
	}
	if r.latest, r.seen = string(put.Value), resp.GetContext(); len(r.seen) == 0 && r.policy != lwwPolicy {
		r.read(node) // the item has siblings
	}
	return nil
}

// retryWithPromise applies a retry that needs no lookup, and that no node withholds. Its call is still open.
func (r *retryRun) retryWithPromise(node int, put *pb.BatchPutItem) {
	r.Helper()
	r.promises = true
	r.must(r.apply(node, put, retryAttempt))
	r.promises = false
}

// outwait waits until all promises so far have expired.
func outwait() { time.Sleep(causal.PromiseLifetime + maxClockOffset + time.Millisecond) }

// strand makes an attempt that must store a version on its coordinator, and miss its quorum.
func (r *retryRun) strand(node int, put *pb.BatchPutItem, attempt pb.Attempt) {
	r.Helper()
	if _, err := r.send(node, put, attempt); err == nil || isDefiniteFailure(err) {
		r.Fatalf("the put of %s returned %v, want an unknown outcome", put.Value, err)
	}
	if v, _ := r.stored(node).FindRequest(causal.RequestID(put.RequestId)); v == nil {
		r.Fatalf("%s has not stored %s", nodeName(node), put.Value)
	}
}

func (r *retryRun) stored(node int) causal.State {
	return r.state(node, r.key(string(r.item.PartitionKey)))
}

// overwrite replaces the latest value until the item has evicted its request ID. Under last-write-wins, a few
// writes are a case of their own.
func (r *retryRun) overwrite(nodes ...int) {
	r.Helper()
	n := maxRetainedRequestIDs + 2 + r.rng.IntN(10)
	if r.policy == lwwPolicy {
		n = pick(r.rng, 1, 3, 70)
	}
	for range n {
		r.must(r.apply(pick(r.rng, nodes...), r.newPut(), firstAttempt))
	}
}

// replaceLatest deletes or overwrites the latest value. In a merge bucket, a new value would hide older ones.
func (r *retryRun) replaceLatest(node int) {
	r.Helper()
	if r.policy != mergePolicy && oneIn(r.rng, 3) {
		r.must(r.apply(node, r.newPut(), firstAttempt))
		return
	}
	_, err := r.c.kv(node).Delete(r.Context(), &pb.DeleteRequest{Bucket: retryBucket, Key: r.item, Context: r.seen, Options: strictMajority()})
	r.must(err)
	r.latest = ""
}

// read returns the item's values, and keeps their context.
func (r *retryRun) read(node int) (values []string) {
	r.Helper()
	got, err := r.c.kv(node).Get(r.Context(), &pb.GetRequest{
		Bucket: retryBucket, Key: r.item, Options: &pb.ReadOptions{R: quorum(), Mode: quorumMode(true)},
	})
	r.must(err)
	r.seen = got.GetContext()
	for _, v := range got.GetVersions() {
		if !v.GetTombstone() {
			values = append(values, string(v.GetValue()))
		}
	}
	return values
}

// check requires that a read returns the latest write and none that was replaced.
func (r *retryRun) check(node int) {
	r.Helper()
	got := slices.DeleteFunc(r.read(node), func(v string) bool { return v == r.undecided })
	var want []string
	if r.latest != "" {
		want = append(want, r.latest)
	}
	if r.tally.Judge(1); !slices.Equal(got, want) {
		r.Fatalf("%s returns the values %q, want %q\nthe seed has a violation, reported by: %s", nodeName(node), got, want, retryChecker)
	}
}

// checkEachMajority begins with the majority that lacks the middle node, which has usually seen everything.
func (r *retryRun) checkEachMajority() {
	r.Helper()
	r.exclude(r.middle)
	r.check(r.left[0])
	r.peerTap.set(nil)
	for _, node := range r.activeNodes() {
		r.check(node)
	}
}
