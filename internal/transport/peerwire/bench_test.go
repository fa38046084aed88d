package peerwire

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// sampleFrames returns typical frames of about eight messages, half of them with 1 KiB values.
func sampleFrames() map[string]proto.Message {
	item := &pb.ItemAddress{BucketId: 1 << 60, PartitionKey: []byte("user:1234567890")}
	value, id := bytes.Repeat([]byte("v"), 1024), bytes.Repeat([]byte("i"), 16)
	frame := &peerpb.Frame{Hlc: 1 << 61, Acknowledged: 1 << 40}
	answers := &peerpb.Frame{Hlc: 1 << 61, Acknowledged: 1 << 40}
	for i := range uint64(4) {
		frame.Requests = append(frame.Requests,
			&peerpb.PeerRequest{Id: 1000 + i, TimeoutUs: 9_000_000, Epoch: 3, Body: &peerpb.PeerRequest_Read{Read: &peerpb.ReadState{Item: item, N: 3, DigestOnly: i%2 == 0}}},
			&peerpb.PeerRequest{Id: 2000 + i, TimeoutUs: 9_000_000, Epoch: 3, Body: &peerpb.PeerRequest_Write{Write: &peerpb.WriteState{Item: item, N: 3, State: value, Fresh: 1 << 61}}})
		answers.Replies = append(answers.Replies,
			&peerpb.PeerReply{Id: 1000 + i, Body: &peerpb.PeerReply_Read{Read: &peerpb.ReadStateReply{State: value, Digest: id}}},
			&peerpb.PeerReply{Id: 2000 + i, Body: &peerpb.PeerReply_Write{Write: &peerpb.WriteStateReply{}}})
	}
	votes, ballot := &peerpb.Frame{Hlc: 1 << 61}, &peerpb.Ballot{Number: 1 << 61, Actor: 1 << 62}
	for i := range uint64(4) {
		accept := &peerpb.VoteItem{Item: item, N: 3, Kind: peerpb.VoteKind_VOTE_KIND_ACCEPT, Ballot: ballot, State: value}
		votes.Requests = append(votes.Requests, &peerpb.PeerRequest{Id: 3000 + i, TimeoutUs: 9_000_000, Epoch: 3, Body: &peerpb.PeerRequest_Vote{Vote: accept}})
		votes.Replies = append(votes.Replies, &peerpb.PeerReply{Id: 3000 + i, Body: &peerpb.PeerReply_Vote{Vote: &peerpb.VoteItemReply{Done: true, Promised: ballot}}})
	}
	batch := &peerpb.WriteBatch{BucketId: item.BucketId, N: 3}
	for range 16 {
		batch.PartitionKeys, batch.SortKeys = append(batch.PartitionKeys, item.PartitionKey), append(batch.SortKeys, nil)
		batch.States, batch.Timestamps = append(batch.States, value), append(batch.Timestamps, 1<<61)
	}
	return map[string]proto.Message{
		"votes": votes, "requests": frame, "replies": answers,
		"batch": &peerpb.Frame{Requests: []*peerpb.PeerRequest{{Id: 1, Body: &peerpb.PeerRequest_WriteBatch{WriteBatch: batch}}}},
	}
}

func BenchmarkCodec(b *testing.B) { codec.Benchmark(b) }
