package sim

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/check/indexcheck"
	"github.com/starling-db/starling/test/long"
)

// cutOffRun is a cluster of five nodes, in which two have been cut off while the others changed some items.
type cutOffRun struct {
	*scriptedCluster
	// reader is an owner of the items. It is cut off together with a node that is not.
	reader             int
	minority, majority *client.Client
	partition          string
}

// TestCutOffOwnerDeniesNoWrite reads through an owner that reaches only a fallback. No kind of read may deny the
// writes that the other two owners have acknowledged, and no delete may succeed without them.
func TestCutOffOwnerDeniesNoWrite(t *testing.T) {
	long.Test(t)
	bubble.Test(t, func(t *testing.T) {
		r := &cutOffRun{scriptedCluster: newScriptedClusterOfSize(t, 5, 0, nil, func(*cluster) {}), partition: "p"}
		ctx, owners := t.Context(), r.owners(r.key(r.partition))
		cutOff := []int{owners[0], nodesExcept(5, owners)[0]}
		r.reader = owners[0]
		r.minority, r.majority = r.clientThrough(owners[0]), r.clientThrough(owners[1])
		counter := r.createBucketLike("counters", client.ConflictCounter, cutOff)
		members := r.createBucketLike("members", client.ConflictMerge, cutOff)
		r.createNumberIndex(owners[1])
		write := func(_ *client.Written, err error) { t.Helper(); r.must(err) }
		set := func(name, value string) {
			write(r.majority.Set(ctx, "default", client.NewKey(r.partition, name), []byte(value)))
		}
		add := func(element string) {
			write(r.majority.Counter("counters", client.NewKey(counter, "")).Add(ctx, 1))
			write(r.majority.Collection("members", members).Add(ctx, element))
		}
		set("overwritten", "1")
		set("recreated", "1")
		write(r.majority.Delete(ctx, "default", client.NewKey(r.partition, "recreated")))
		add("old")
		time.Sleep(time.Second) // for the third owner

		heal := r.split(cutOff...)
		time.Sleep(detectionTime)
		for _, name := range []string{"overwritten", "recreated", "new"} {
			set(name, "2")
		}
		add("new")
		r.checkGets()
		for what, call := range r.callsThatNeedOwners(counter, members) {
			if err := call(); !errors.Is(err, client.ErrQuorum) {
				t.Errorf("%s returned the error %v, want a quorum error", what, err)
			}
		}
		// The other writes stay sloppy.
		write(r.minority.Set(ctx, "default", client.NewKey(r.partition, "other"), []byte("3")))
		write(r.minority.Counter("counters", client.NewKey(counter, "")).Add(ctx, 1))

		heal()
		for what, call := range r.callsThatNeedOwners(counter, members) {
			if err := call(); err != nil {
				t.Errorf("%s still fails after the partition: %v", what, err)
			}
		}
	})
}

func (r *scriptedCluster) clientThrough(node int) *client.Client {
	return client.Through(r.c.members[node].conn)
}

// createNumberIndex creates the index "number" in the default bucket.
func (r *scriptedCluster) createNumberIndex(node int) {
	indexes := r.clientThrough(node).Indexes("default")
	_, err := indexes.Create(r.Context(), "number", indexcheck.NumericValueFields)
	r.must(err)
	r.must(indexes.Wait(r.Context(), "number", func(client.Index) {}))
}

// createBucketLike creates a bucket, and returns a partition key of which only the first of the cutOff nodes is an owner.
func (r *cutOffRun) createBucketLike(name string, policy client.Conflict, cutOff []int) string {
	made, _, err := r.majority.CreateBucket(r.Context(), client.Bucket{Name: name, Conflict: policy})
	r.must(err)
	time.Sleep(3 * time.Second) // wait for gossip
	for i := 0; ; i++ {
		k := r.key(fmt.Sprint("p", i))
		k.Token = uint64(ring.TokenOf(made.ID, k.Partition)) // all buckets have the same preference lists
		if owners := r.owners(k); slices.Contains(owners, cutOff[0]) && !slices.Contains(owners, cutOff[1]) {
			return string(k.Partition)
		}
	}
}

// checkGets requires that single and batched gets return the old value as stale, and fail for the other items.
func (r *cutOffRun) checkGets() {
	for _, name := range []string{"overwritten", "recreated", "new"} {
		key := &pb.ItemKey{PartitionKey: []byte(r.partition), SortKey: []byte(name)}
		check := func(got *pb.GetResponse, err error) {
			if name == "overwritten" && !got.GetStale() || name != "overwritten" && !strings.HasPrefix(reasonOf(err), "QUORUM_") {
				r.Errorf("a get of item %q returned %v and the error %v", name, got, err)
			}
		}
		check(r.c.kv(r.reader).Get(r.Context(), &pb.GetRequest{Bucket: "default", Key: key}))
		batch, err := r.c.kv(r.reader).BatchGet(r.Context(), &pb.BatchGetRequest{Bucket: "default", Keys: []*pb.ItemKey{key}})
		result, err := itemResult(batch.GetResults(), 0, err)
		check(result.GetOk(), err)
	}
}

// callsThatNeedOwners returns the calls through the minority whose results cannot be marked as stale.
func (r *cutOffRun) callsThatNeedOwners(counter, members string) map[string]func() error {
	ctx, c, partition := r.Context(), r.minority, []byte(r.partition)
	return map[string]func() error{
		"a query":        func() error { return firstError(c.Query(ctx, "default", partition, client.Range{})) },
		"a scan":         func() error { return firstError(c.Scan(ctx, "default", client.ScanOptions{})) },
		"an index query": func() error { return firstError(c.Indexes("default").Query(ctx, "number", client.IndexRange{})) },
		"a collection":   func() error { return firstError(c.Collection("members", members).Elements(ctx)) },
		"a count":        func() error { return errorOf(c.Count(ctx, "default", partition, client.Range{})) },
		"a total":        func() error { return errorOf(c.Counter("counters", client.NewKey(counter, "")).Value(ctx)) },
		"a reset":        func() error { return errorOf(c.Delete(ctx, "counters", client.NewKey(counter, ""))) },
		"a delete":       func() error { return errorOf(c.Delete(ctx, "default", client.NewKey(r.partition, "overwritten"))) },
		"a removal":      func() error { return errorOf(c.Collection("members", members).Remove(ctx, "new")) },
	}
}

func errorOf[T any](_ T, err error) error { return err }

func firstError[T any](results iter.Seq2[T, error]) error {
	for _, err := range results {
		if err != nil {
			return err
		}
	}
	return nil
}

// streamingOwnerAlone reads at R=1 through a new owner that cannot receive its partitions.
func streamingOwnerAlone(p *rebalanceScenario) {
	p.createNumberIndex(p.b)
	if !p.write("default", p.b, "7", 3) {
		p.Fatal("the write failed")
	}
	noStream := func(m message) bool { // the former owner hands over its items too
		return matchRequests(p.newOwner, -1, "PullRange")(m) || matchRequests(p.oldOwner, p.newOwner, "Write")(m)
	}
	p.startReplacement(noStream)
	if !p.awaitCommit() {
		p.Fatal("the rebalance did not commit without the new owner")
	}
	time.Sleep(5 * time.Second) // wait for gossip
	// The member that does not own the item completes the quorums of the other partitions.
	p.dropRequests(noStream, matchRequests(p.newOwner, p.b), matchRequests(p.newOwner, p.c))
	if len(p.state(p.newOwner, p.k).Versions) > 0 {
		p.Fatal("the new owner has received the item")
	}
	p.checkReadSees("default", p.newOwner, "7", 1)
	pages := p.clientThrough(p.newOwner).Indexes("default").Query(p.Context(), "number", client.IndexRange{},
		client.R(client.One), client.Timeout(time.Second))
	if err := firstError(pages); !errors.Is(err, client.ErrQuorum) {
		p.Errorf("an index query returned the error %v, want a quorum error", err)
	}
	p.dropRequests(noStream)
	p.checkReadSees("default", p.newOwner, "7", 1)
}

// TestRestartedOwnerDeniesNoWrite reads at R=1 through an owner whose hints have not arrived.
func TestRestartedOwnerDeniesNoWrite(t *testing.T) {
	long.Test(t)
	bubble.Test(t, func(t *testing.T) {
		w := new(switchableTap)
		r := newScriptedClusterOfSize(t, 5, 0, w.dispatch, func(c *cluster) {
			for _, m := range c.members {
				m.cfg.PeerCompression = false // see failRequest
			}
		})
		owners, key := r.owners(r.key("item")), &pb.ItemKey{PartitionKey: []byte("item")}
		restarted := owners[0]
		get := func() *pb.GetResponse {
			got, err := r.c.kv(restarted).Get(t.Context(), &pb.GetRequest{
				Bucket: "default", Key: key, Options: &pb.ReadOptions{R: replicaCountLevel(1)},
			})
			r.must(err)
			return got
		}
		r.c.stop(restarted)
		time.Sleep(detectionTime)
		r.must(errorOf(r.c.kv(owners[1]).Put(t.Context(), &pb.PutRequest{Bucket: "default", Key: key, Value: []byte("v")})))
		time.Sleep(time.Second)
		cannotRead := rejecting(func(m message) bool { return int(m.from) == restarted })
		w.set(cannotRead)
		r.must(r.c.start(restarted))
		r.must(r.c.awaitReady(healTimeout, r.activeNodes()))
		if got := get(); !got.GetStale() {
			t.Errorf("the owner alone returned %v, want a stale answer", got)
		}
		w.set(rejecting(func(message) bool { return false }))
		time.Sleep(5 * time.Second) // nodes avoid each other after errors
		if got := get(); len(got.GetVersions()) != 1 || got.GetStale() {
			t.Errorf("beside the other owners, it returned %v, want the value", got)
		}

		w.set(nil)
		time.Sleep(time.Minute) // for hinted handoff
		w.set(cannotRead)
		if got := get(); len(got.GetVersions()) != 1 || got.GetStale() {
			t.Errorf("with its hints, it returned %v, want the value", got)
		}
	})
}

// TestFallbackDoesNotOutrunOwner writes while one owner is down, and another is farther away than the fallback.
func TestFallbackDoesNotOutrunOwner(t *testing.T) {
	long.Test(t)
	bubble.Test(t, func(t *testing.T) {
		r := newScriptedClusterOfSize(t, 5, 0, nil, func(*cluster) {})
		owners := r.owners(r.key("item"))
		r.c.stop(owners[2])
		time.Sleep(detectionTime)
		slowReplica := r.c.members[owners[0]].cfg.SlowReplica
		for _, tc := range []struct {
			delay         time.Duration
			wantFallbacks uint32
		}{{slowReplica / 4, 0}, {4 * slowReplica, 1}} {
			r.c.setLinkState(link{hostID(owners[0]), hostID(owners[1])}, memnet.LinkState{Delay: tc.delay})
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			got, err := r.c.kv(owners[0]).Put(ctx, &pb.PutRequest{Bucket: "default", Key: &pb.ItemKey{PartitionKey: []byte("item")}})
			cancel()
			if err != nil || got.GetFallbacks() != tc.wantFallbacks {
				t.Errorf("with a delay of %v, the put returned %v and the error %v, want %d fallbacks", tc.delay, got, err, tc.wantFallbacks)
			}
		}
	})
}
