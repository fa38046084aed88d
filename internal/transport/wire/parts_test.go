package wire

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestEncodePartsAliasesLargeStates(t *testing.T) {
	large := bytes.Repeat([]byte("state"), MaxCopiedBytes/5+1)
	write := func(state []byte) *pb.PeerRequest {
		return &pb.PeerRequest{Id: 1, Body: &pb.PeerRequest_Write{Write: &pb.WriteState{
			Item: &pb.ItemAddress{BucketId: 7, PartitionKey: []byte("key")}, State: state, N: 3,
		}}}
	}
	vote := &pb.PeerRequest{Body: &pb.PeerRequest_Vote{Vote: &pb.VoteItem{State: large}}}
	handoff := &pb.PeerRequest{Body: &pb.PeerRequest_Handoff{Handoff: &pb.Handoff{State: large}}}
	read := &pb.PeerReply{Body: &pb.PeerReply_Read{Read: &pb.ReadStateReply{State: large}}}
	compared := &pb.PeerReply{Body: &pb.PeerReply_CompareItems{CompareItems: &pb.CompareItemsReply{
		Items: []*pb.ComparedItem{{Key: []byte("a")}, {Key: []byte("b"), State: large}}, Lacks: []uint64{0, 1},
	}}}
	for i, c := range []struct {
		frame   *pb.Frame
		aliased int
	}{
		{&pb.Frame{}, 0},
		{&pb.Frame{Hlc: 5, Requests: []*pb.PeerRequest{write([]byte("small"))}}, 0},
		{&pb.Frame{Hlc: 5, Acknowledged: 6, Requests: []*pb.PeerRequest{write(large)}}, 1},
		{&pb.Frame{Requests: []*pb.PeerRequest{handoff, write(large), write(nil), vote, handoff}}, 4},
		{&pb.Frame{Replies: []*pb.PeerReply{read, read}}, 2},
		{&pb.Frame{Replies: []*pb.PeerReply{compared}}, 1},
	} {
		parts, err := EncodeParts(c.frame)
		var got pb.Frame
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
