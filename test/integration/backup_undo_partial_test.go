package integration

import (
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// TestUndoReadsAllOwners checks that an undo sees a write that reached only one owner. An earlier
// undo that crashed can leave such a write behind. Missing it would add a duplicate sibling.
func TestUndoReadsAllOwners(t *testing.T) {
	c := newUndoCluster(t, pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS)
	const keys = 30
	r := client.UndoRequest{From: sleepUntilNextSecond()}
	for i := range keys {
		c.set(numberedName("k", i), "bad")
	}
	r.To = sleepUntilNextSecond()
	sleepUntilNextSecond()
	bucket, want := c.lookUpBucket(0, "b").GetId(), make(map[string]string)
	for i := range keys {
		k := numberedName("k", i)
		owners, _ := c.Owners("b", []byte(k))
		owner := c.Node(owners[i%len(owners)])
		_, err := hooks(owner).NextHLC() // raises the clock bound
		must(t, err)
		_, commit, err := owner.Store().Put(t.Context(), storage.PutRequest{
			Key:    replica.StorageKey(causal.ItemKey{Bucket: bucket, Partition: []byte(k)}),
			Policy: causal.Siblings,
			Write:  causal.Write{RequestID: causal.RequestID(requestID()), Value: []byte("partial")},
		})
		must(t, err)
		must(t, commit.Wait(t.Context()))
		want[k] = "created skipped written-since"
	}
	checkMapsEqual(t, "report", c.runUndo(0, r), want)
}
