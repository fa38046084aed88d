package sim

import (
	"crypto/rand"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// deadQueue is a partition key in a bucket with two replicas, so that every read uses both.
type deadQueue struct {
	*scriptedCluster
	bucket *pb.Bucket
}

// TestDeadSpans checks, for every conflict policy, that skipping dead items and omitting values
// change neither the results nor the repairs of a read.
func TestDeadSpans(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		noAntiEntropy := func(m message) tapAction {
			if matchRequests(-1, -1, "CompareItems")(m) {
				return failRequest
			}
			return deliver
		}
		c := newScriptedClusterOfSize(t, 2, 0, noAntiEntropy, func(*cluster) {})
		for policy := pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS; policy <= pb.ConflictPolicy_CONFLICT_POLICY_COUNTER; policy++ {
			made, err := c.c.admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{
				Bucket: &pb.Bucket{Name: fmt.Sprintf("queue%d", policy), N: 2, Conflict: policy},
			})
			c.must(err)
			time.Sleep(2 * time.Second) // wait for gossip to propagate the bucket
			deadQueue{c, made.GetBucket()}.check()
		}
	})
}

func (q deadQueue) check() {
	const head = 40
	for i := range byte(head) {
		q.add(i)
		_, err := q.c.kv(0).Delete(q.Context(), &pb.DeleteRequest{Bucket: q.bucket.GetName(), Key: queueItem(i)})
		q.must(err)
	}
	q.add(head)
	q.wantItems("after the deletes", head)

	q.add(20)
	q.wantItems("after a put into a cached span", 20, head)

	q.lose(10)
	q.wantItems("after one replica lost a tombstone", 20, head)
	q.wantRepaired(10)

	q.lose(head)
	stream, err := q.c.kv(0).Scan(q.Context(), &pb.ScanRequest{Bucket: q.bucket.GetName(), KeysOnly: true})
	for err == nil {
		_, err = stream.Recv()
	}
	if err != io.EOF {
		q.Fatal(err)
	}
	q.wantRepaired(head)
}

func queueItem(i byte) *pb.ItemKey { return &pb.ItemKey{PartitionKey: []byte("q"), SortKey: []byte{i}} }

func (q deadQueue) storageKey(i byte) storage.Key {
	id, k := q.bucket.GetId(), queueItem(i)
	return storage.Key{Bucket: id, Token: uint64(ring.TokenOf(id, k.PartitionKey)), Partition: k.PartitionKey, Sort: k.SortKey}
}

func (q deadQueue) add(i byte) {
	id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
	q.must(err)
	kv, name := q.c.kv(0), q.bucket.GetName()
	if q.bucket.GetConflict() == pb.ConflictPolicy_CONFLICT_POLICY_COUNTER {
		_, err = kv.Increment(q.Context(), &pb.IncrementRequest{Bucket: name, Key: queueItem(i), Total: 1, RequestId: id[:]})
	} else {
		_, err = kv.Put(q.Context(), &pb.PutRequest{Bucket: name, Key: queueItem(i), Value: []byte("value")})
	}
	q.must(err)
}

func (q deadQueue) lose(i byte) {
	q.must(q.store(1).FaultInjector().InjectLoss(q.Context(), q.storageKey(i), false))
}

// wantItems queries forward through one node, and in reverse through the other.
func (q deadQueue) wantItems(when string, want ...byte) {
	for node, reverse := range []bool{false, true} {
		page, err := q.c.kv(node).Query(q.Context(), &pb.QueryRequest{
			Bucket: q.bucket.GetName(), PartitionKey: []byte("q"), Reverse: reverse,
		})
		q.must(err)
		var got []byte
		for _, item := range page.GetItems() {
			got = append(got, item.GetKey().GetSortKey()...)
		}
		if !slices.Equal(got, want) {
			q.Errorf("%v, %s: a query returns %v, want %v", q.bucket.GetConflict(), when, got, want)
		}
		slices.Reverse(want)
	}
}

func (q deadQueue) wantRepaired(i byte) {
	time.Sleep(100 * time.Millisecond) // with R = N, write-backs finish in the background
	want, got := q.state(0, q.storageKey(i)).Versions, q.state(1, q.storageKey(i)).Versions
	same := func(a, b causal.Version) bool { return a.Dot == b.Dot && slices.Equal(a.Value, b.Value) }
	if !slices.EqualFunc(got, want, same) {
		q.Errorf("%v: after a read, item %d is %v, want %v", q.bucket.GetConflict(), i, got, want)
	}
}
