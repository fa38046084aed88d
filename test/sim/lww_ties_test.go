package sim

import (
	"context"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/history"
)

// TestLWWTiesConverge gives two owners different writes with equal timestamps in a last-write-wins
// bucket. All owners must converge on the same write.
func TestLWWTiesConverge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newScriptedCluster(t, 0, nil, func(*cluster) {})
		r.useLWWBucket()
		k := r.key("tie")
		r.keys = append(r.keys, k)
		owners := r.owners(k)
		h := max(r.store(owners[0]).WatermarkStore().ClosedTimestamp(), r.store(owners[1]).WatermarkStore().ClosedTimestamp()) + 1
		for i, at := range owners[:2] {
			state, _ := causal.Mint(causal.LastWriteWins, causal.State{}, causal.Actor(i+1), h, causal.Write{Value: []byte{byte(i)}})
			r.must(r.store(at).Merge(context.Background(), []storage.MergeRequest{{
				Key: k, Policy: causal.LastWriteWins, State: state, Group: 3, NewWriteTimestamp: h, Sync: true,
			}})[0])
		}
		r.await("the owners hold the same write", twoRoundsTimeout, r.checkConverged)
	})
}

// useLWWBucket creates the last-write-wins bucket "last". Keys and owners then refer to that bucket.
func (r *scriptedCluster) useLWWBucket() {
	made, err := r.c.admin(0).CreateBucket(context.Background(), &pb.CreateBucketRequest{
		Bucket: &pb.Bucket{Name: "last", N: 3, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW},
	})
	r.must(err)
	r.bucketID = made.GetBucket().GetId()
	r.itemPlacement, err = loadPlacement(r.c, []Bucket{{Name: "last", Policy: history.LWW, N: 3}},
		map[string]uint64{"last": r.bucketID})
	r.must(err)
}
