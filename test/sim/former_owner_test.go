package sim

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// formerOwnerCluster is a cluster in which a node loses a partition and later owns it again. The
// node still has items that were deleted, and whose tombstones were purged, in the meantime.
type formerOwnerCluster struct {
	*rebalanceScenario
	bucketIDs map[string]uint64 // bucket IDs by name
	items     []storage.Key
}

func newFormerOwnerCluster(t *testing.T, spare int) *formerOwnerCluster {
	w := new(switchableTap)
	p := &rebalanceScenario{
		scriptedCluster: newScriptedCluster(t, spare, w.dispatch, func(*cluster) {}), switchableTap: w, newOwner: -1,
	}
	p.operator = newOperator(newInjector(p.scriptedCluster.c, p.plan, p.scriptedCluster.c.trace, p.itemPlacement))
	return &formerOwnerCluster{rebalanceScenario: p, bucketIDs: map[string]uint64{"default": p.bucketID}}
}

// TestFormerOwnerReturns checks that no request sees a deleted item on a former owner. Each request
// has its own item, and each quorum consists of the former owner and one other owner.
func TestFormerOwnerReturns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newFormerOwnerCluster(t, 0)
		p := r.rebalanceScenario
		r.bucketIDs[linearBucket] = createLinearizableBucket(p, p.scriptedCluster.c)
		heavy := p.pickItemMovedByWeight()

		read, created, added, updated :=
			r.putNewItem(linearBucket), r.putNewItem(linearBucket),
			r.putNewItem(linearBucket), r.putNewItem(linearBucket)
		listed, fenced := r.putNewItem(linearBucket), r.putNewItem(linearBucket)
		siblingRead, siblingListed := r.putNewItem("default"), r.putNewItem("default")
		beforeDelete := r.get(updated).GetContext()
		r.conditionalWrite(fenced, &pb.ChangeRequest{Fence: 9, Action: &pb.ChangeRequest_Put{}})

		r.blockRequests(matchRequests(p.oldOwner, -1, "ReadMoves"))
		p.setWeight(heavy, 3)
		for _, k := range r.items {
			m := &pb.DeleteRequest{Bucket: r.bucketOf(k), Key: itemKey(k)}
			_, err := p.scriptedCluster.c.kv(p.b).Delete(context.Background(), m)
			p.must(err)
		}
		afterDelete := r.get(updated).GetContext()
		p.advanceClocks(purgeableAge)
		p.await("the tombstones are purged", 2*twoRoundsTimeout, r.checkPurged)

		unrepaired := []func(message) bool{
			matchRequests(p.oldOwner, -1, "ReadMoves", "PullRange", "CompareItems"),
			matchRequests(-1, p.oldOwner, "CompareItems"),
		}
		r.blockRequests(unrepaired...)
		p.setWeight(heavy, 1)
		for _, k := range r.items {
			if !p.state(p.oldOwner, k).Live() {
				t.Fatalf("the former owner has not kept %s", k.Partition)
			}
		}
		r.blockRequests(append(unrepaired, matchRequests(-1, p.c, "Vote", "Read", "Range"))...)

		for _, k := range []storage.Key{read, siblingRead} {
			if got := r.get(k).GetVersions(); len(got) > 0 {
				t.Errorf("a get in bucket %s returns the deleted %v", r.bucketOf(k), got)
			}
		}
		for _, k := range []storage.Key{listed, siblingListed} {
			if got := r.query(k); len(got) > 0 {
				t.Errorf("a query in bucket %s returns the deleted %v", r.bucketOf(k), got)
			}
		}
		if got := r.putIf(created, &pb.Condition{Is: &pb.Condition_Absent{Absent: true}}); got.GetRefused() != 0 {
			t.Errorf("a put if absent finds the deleted %v", got.GetPresent())
		}
		if got := r.conditionalWrite(added,
			&pb.ChangeRequest{Action: &pb.ChangeRequest_Add{Add: 1}}); got.GetNumber() != 1 {
			t.Errorf("adding 1 to a deleted number gives %d", got.GetNumber())
		}
		if got := r.putIf(updated,
			contextCondition(beforeDelete)); got.GetRefused() != pb.Reason_REASON_PRECONDITION_FAILED {
			t.Errorf("a put with a context from before the delete is not rejected: %v", got)
		}
		if got := r.putIf(updated, contextCondition(afterDelete)); got.GetRefused() != 0 {
			t.Errorf("a put with a context from after the delete is rejected: %v", got)
		}
		// A stale fencing token is now accepted, because the item's token was purged with its
		// tombstone. docs/develop/leases.md documents this limitation.
		older := &pb.ChangeRequest{Fence: 8, Action: &pb.ChangeRequest_Put{}}
		if got := r.conditionalWrite(fenced, older); got.GetRefused() != 0 {
			t.Errorf("a purged item still has its fencing token: %v", got)
		}

		r.blockRequests()
		r.items = []storage.Key{read, listed, siblingRead, siblingListed}
		p.await("no copy of the deleted items is left", twoRoundsTimeout, func() error {
			return errors.Join(r.checkPurged(), r.checkAbsentOn(p.oldOwner))
		})
	})
}

func itemKey(k storage.Key) *pb.ItemKey { return &pb.ItemKey{PartitionKey: k.Partition} }

func contextCondition(context []byte) *pb.Condition {
	return &pb.Condition{Is: &pb.Condition_Context{Context: context}}
}

func (r *formerOwnerCluster) bucketOf(k storage.Key) string {
	for name, id := range r.bucketIDs {
		if id == k.Bucket {
			return name
		}
	}
	return "default"
}

// blockRequests makes the matching requests fail, replacing any earlier filter.
func (r *formerOwnerCluster) blockRequests(lost ...func(message) bool) {
	r.set(func(m message) tapAction {
		for _, is := range lost {
			if is(m) {
				return failRequest
			}
		}
		return deliver
	})
}

// putNewItem writes the number 41 to a new item in the partition that moves.
func (r *formerOwnerCluster) putNewItem(bucket string) storage.Key {
	k, layout := storage.Key{Bucket: r.bucketIDs[bucket]}, r.itemPlacement.layout
	for i := 0; ; i++ {
		k.Partition = fmt.Appendf(nil, "item-%d-%d", len(r.items), i)
		token := ring.TokenOf(k.Bucket, k.Partition)
		if layout.PartitionOf(token) == layout.PartitionOf(ring.Token(r.k.Token)) {
			k.Token = uint64(token)
			break
		}
	}
	m := &pb.PutRequest{Bucket: bucket, Key: itemKey(k), Value: []byte("41")}
	_, err := r.scriptedCluster.c.kv(r.oldOwner).Put(context.Background(), m)
	r.must(err)
	r.items = append(r.items, k)
	return k
}

func (r *formerOwnerCluster) checkPurged() error {
	return errors.Join(r.checkAbsentOn(r.b), r.checkAbsentOn(r.c))
}

func (r *formerOwnerCluster) checkAbsentOn(node int) error {
	for _, k := range r.items {
		if state := r.state(node, k); len(state.Versions) > 0 {
			return fmt.Errorf("%s has %s: %v", nodeName(node), k.Partition, state.Versions)
		}
	}
	return nil
}

// viaFormerOwner sends a request to the former owner until it succeeds.
func viaFormerOwner[Resp any](r *formerOwnerCluster, send func(context.Context, pb.KVClient) (Resp, error)) (resp Resp) {
	r.Helper()
	r.await("a request succeeds", time.Minute, func() (err error) {
		resp, err = send(context.Background(), r.scriptedCluster.c.kv(r.oldOwner))
		return err
	})
	return resp
}

func (r *formerOwnerCluster) get(k storage.Key) *pb.GetResponse {
	m := &pb.GetRequest{Bucket: r.bucketOf(k), Key: itemKey(k), Options: &pb.ReadOptions{Mode: quorumMode(true)}}
	return viaFormerOwner(r, func(ctx context.Context, kv pb.KVClient) (*pb.GetResponse, error) {
		return kv.Get(ctx, m)
	})
}

func (r *formerOwnerCluster) query(k storage.Key) []*pb.Item {
	m := &pb.QueryRequest{
		Bucket: r.bucketOf(k), PartitionKey: k.Partition, Options: &pb.ReadOptions{Mode: quorumMode(true)},
	}
	return viaFormerOwner(r, func(ctx context.Context, kv pb.KVClient) (*pb.QueryResponse, error) {
		return kv.Query(ctx, m)
	}).GetItems()
}

func (r *formerOwnerCluster) conditionalWrite(k storage.Key, m *pb.ChangeRequest) *pb.ChangeResponse {
	m.Bucket, m.Key = linearBucket, itemKey(k)
	return viaFormerOwner(r, func(ctx context.Context, kv pb.KVClient) (*pb.ChangeResponse, error) {
		return kv.Change(ctx, m)
	})
}

func (r *formerOwnerCluster) putIf(k storage.Key, c *pb.Condition) *pb.ChangeResponse {
	return r.conditionalWrite(k, &pb.ChangeRequest{Condition: c, Action: &pb.ChangeRequest_Put{Put: []byte("new")}})
}
