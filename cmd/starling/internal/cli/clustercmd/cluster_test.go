package clustercmd

import (
	"testing"

	"github.com/starling-db/starling/client"
)

// Staging a change for a node replaces its earlier staged change, even one of another kind.
// supersededChanges must return the earlier change so that the user is warned.
func TestSupersededChanges(t *testing.T) {
	weight, zone := client.RingChange{Kind: client.WeighNode, Node: "n3", Weight: 2},
		client.RingChange{Kind: client.MoveNode, Node: "n3", Zone: "b"}
	other := client.RingChange{Kind: client.LeaveNode, Node: "n4"}
	bucket := client.RingChange{Kind: client.ResizeBucket, Bucket: "carts", N: 5}
	before := []client.RingChange{weight, other, bucket}
	if gone := supersededChanges(before, []client.RingChange{zone, other, bucket}); len(gone) != 1 ||
		gone[0].Kind != client.WeighNode {
		t.Errorf("replaced: %+v, want the weight", gone)
	}
	if gone := supersededChanges(before, before); len(gone) != 0 {
		t.Errorf("replaced by the same: %+v", gone)
	}
}
