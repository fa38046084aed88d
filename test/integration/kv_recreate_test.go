package integration

import (
	"context"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// An undo must not write a dropped bucket's items to a new bucket of the same name. The revert of a
// purged item has no causal context that would tie it to the old bucket.
func TestUndoWriteAfterBucketIsRecreated(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1})
		c.createBucket(&pb.Bucket{Name: "b"})
		revert := hooks(c.Node(0)).PrepareRevertOfPurgedItem("b", "k")
		must(t, c.Client().DropBucket(t.Context(), "b"))
		c.createBucket(&pb.Bucket{Name: "b"})
		id, err := c.Client().NewRequestID()
		must(t, err)
		err = revert(t.Context(), causal.Write{RequestID: causal.RequestID(id), Value: []byte("old")})
		wantReason(t, "the revert", err, pb.Reason_REASON_UNKNOWN_BUCKET)
		checkMapsEqual(t, "contents", c.bucketContents(0, "b"), map[string][]string{})
	})
}

// A coordinator rejects a forwarded write if the bucket was recreated while the write was in flight.
func TestForwardAfterBucketIsRecreated(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 2})
		db := c.Client()
		for name, policy := range map[string]pb.ConflictPolicy{
			"put": pb.ConflictPolicy_CONFLICT_POLICY_LWW, "change": pb.ConflictPolicy_CONFLICT_POLICY_LINEAR,
		} {
			forward := func(bucketID uint64, partition string) error {
				id, err := db.NewRequestID()
				must(t, err)
				m := &peerpb.Forward{BucketId: bucketID, Request: &peerpb.Forward_Put{Put: &pb.PutRequest{
					Bucket: name, Key: key(partition, ""), Value: []byte("v"), RequestId: id[:],
				}}}
				if name == "change" {
					m.Request = &peerpb.Forward_Change{Change: &pb.ChangeRequest{
						Bucket: name, Key: key(partition, ""), Action: &pb.ChangeRequest_Put{Put: []byte("v")}, RequestId: id[:],
					}}
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err = hooks(c.Node(0)).CallPeer(ctx, c.ID(1), &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Forward{Forward: m}})
				return err
			}
			c.createBucket(&pb.Bucket{Name: name, Conflict: policy})
			dropped := hooks(c.Node(0)).BucketID(name)
			must(t, db.DropBucket(t.Context(), name))
			c.createBucket(&pb.Bucket{Name: name, Conflict: policy})

			if err := forward(dropped, "stale"); err == nil || rpcerr.From(err).Reason != pb.Reason_REASON_UNKNOWN_BUCKET {
				t.Errorf("a %s for the dropped bucket returned %v", name, err)
			}
			must(t, forward(hooks(c.Node(0)).BucketID(name), "current"))
			must(t, forward(0, "unspecified"))
			checkMapsEqual(t, name, c.bucketContents(0, name), map[string][]string{"current": {"v"}, "unspecified": {"v"}})
		}
	})
}
