package node_test

import (
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// An undo must not write a dropped bucket's items to a new bucket of the same name. The revert of a
// purged item has no causal context that would tie it to the old bucket.
func TestUndoWriteAfterBucketIsRecreated(t *testing.T) {
	c := newParallelCluster(t, testcluster.Options{Nodes: 1})
	c.createBucket(&pb.Bucket{Name: "b"})
	revert := c.Node(0).PrepareRevertOfPurgedItem("b", "k")
	must(t, c.Client().DropBucket(t.Context(), "b"))
	c.createBucket(&pb.Bucket{Name: "b"})
	id, err := c.Client().NewRequestID()
	must(t, err)
	err = revert(t.Context(), causal.Write{RequestID: causal.RequestID(id), Value: []byte("old")})
	wantReason(t, "the revert", err, pb.Reason_REASON_UNKNOWN_BUCKET)
	checkMapsEqual(t, "contents", c.bucketContents(0, "b"), map[string][]string{})
}
