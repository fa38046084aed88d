package admin

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func TestWithdrawSkipsChangesWithoutNode(t *testing.T) {
	id := ring.NodeID{1}
	staged := []*pb.RingChange{{Kind: pb.RingChange_KIND_SPLIT}, {NodeId: id[:], Node: "n1"}}
	keys, err := withdrawnChangeKeys(staged, &pb.StageChangesRequest{Withdraw: []string{id.String()}})
	if err != nil || !slices.Equal(keys, []string{metadata.StagedChangeKey(staged[1])}) {
		t.Errorf("got %q, %v; want the key of n1", keys, err)
	}
}
