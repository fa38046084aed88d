package peerwire

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/wire"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestEncodePartsAliasesLargeStates(t *testing.T) {
	large := bytes.Repeat([]byte("state"), wire.MaxCopiedBytes/5+1)
	write := func(state []byte) *peerpb.PeerRequest {
		return &peerpb.PeerRequest{Id: 1, Body: &peerpb.PeerRequest_Write{Write: &peerpb.WriteState{
			Item: &pb.ItemAddress{BucketId: 7, PartitionKey: []byte("key")}, State: state, N: 3,
		}}}
	}
	vote := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Vote{Vote: &peerpb.VoteItem{State: large}}}
	handoff := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Handoff{Handoff: &peerpb.Handoff{State: large}}}
	read := &peerpb.PeerReply{Body: &peerpb.PeerReply_Read{Read: &peerpb.ReadStateReply{State: large}}}
	compared := &peerpb.PeerReply{Body: &peerpb.PeerReply_CompareItems{CompareItems: &peerpb.CompareItemsReply{
		Items: []*peerpb.ComparedItem{{Key: []byte("a")}, {Key: []byte("b"), State: large}}, Lacks: []uint64{0, 1},
	}}}
	for i, c := range []struct {
		frame   *peerpb.Frame
		aliased int
	}{
		{&peerpb.Frame{}, 0},
		{&peerpb.Frame{Hlc: 5, Requests: []*peerpb.PeerRequest{write([]byte("small"))}}, 0},
		{&peerpb.Frame{Hlc: 5, Acknowledged: 6, Requests: []*peerpb.PeerRequest{write(large)}}, 1},
		{&peerpb.Frame{Requests: []*peerpb.PeerRequest{handoff, write(large), write(nil), vote, handoff}}, 4},
		{&peerpb.Frame{Replies: []*peerpb.PeerReply{read, read}}, 2},
		{&peerpb.Frame{Replies: []*peerpb.PeerReply{compared}}, 1},
	} {
		parts, err := encodeParts(c.frame)
		var got peerpb.Frame
		if err != nil || proto.Unmarshal(slices.Concat(parts...), &got) != nil || !proto.Equal(&got, c.frame) {
			t.Errorf("frame %d did not survive encoding: %v", i, err)
		}
		aliased := 0
		for _, part := range parts {
			if len(part) > 0 && &part[0] == &large[0] {
				aliased++
			}
		}
		if aliased != c.aliased {
			t.Errorf("frame %d aliases %d states, want %d", i, aliased, c.aliased)
		}
	}
}
