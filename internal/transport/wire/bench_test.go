package wire

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// sampleFrames returns typical frames.
func sampleFrames() map[string]proto.Message {
	item := &pb.ItemAddress{BucketId: 1 << 60, PartitionKey: []byte("user:1234567890")}
	key := &pb.ItemKey{PartitionKey: item.PartitionKey}
	value, id := bytes.Repeat([]byte("v"), 1024), bytes.Repeat([]byte("i"), 16)
	dot := &pb.Dot{Actor: 1 << 62, Hlc: 1 << 61}
	frame, calls, replies := &pb.Frame{Hlc: 1 << 61, Acknowledged: 1 << 40}, &pb.SessionRequests{}, &pb.SessionReplies{}
	answers := &pb.Frame{Hlc: 1 << 61, Acknowledged: 1 << 40}
	for i := range uint64(4) {
		frame.Requests = append(frame.Requests,
			&pb.PeerRequest{Id: 1000 + i, TimeoutUs: 9_000_000, Epoch: 3, Body: &pb.PeerRequest_Read{Read: &pb.ReadState{Item: item, N: 3, DigestOnly: i%2 == 0}}},
			&pb.PeerRequest{Id: 2000 + i, TimeoutUs: 9_000_000, Epoch: 3, Body: &pb.PeerRequest_Write{Write: &pb.WriteState{Item: item, N: 3, State: value, Fresh: 1 << 61}}})
		answers.Replies = append(answers.Replies,
			&pb.PeerReply{Id: 1000 + i, Body: &pb.PeerReply_Read{Read: &pb.ReadStateReply{State: value, Digest: id}}},
			&pb.PeerReply{Id: 2000 + i, Body: &pb.PeerReply_Write{Write: &pb.WriteStateReply{}}})
		calls.Requests = append(calls.Requests,
			&pb.SessionRequest{Id: 1000 + i, TimeoutUs: 9_000_000, Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{Bucket: "bench", Key: key, Options: &pb.ReadOptions{}}}},
			&pb.SessionRequest{Id: 2000 + i, TimeoutUs: 9_000_000, Body: &pb.SessionRequest_Put{Put: &pb.PutRequest{Bucket: "bench", Key: key, Value: value, RequestId: id, Options: &pb.WriteOptions{}}}})
		replies.Replies = append(replies.Replies,
			&pb.SessionReply{Id: 1000 + i, Body: &pb.SessionReply_Get{Get: &pb.GetResponse{Versions: []*pb.Version{{Dot: dot, Value: value, RequestId: id}}, Context: id, Answered: 2}}},
			&pb.SessionReply{Id: 2000 + i, Body: &pb.SessionReply_Put{Put: &pb.PutResponse{Dot: dot, Context: id, Acknowledged: 2, Versions: 1}}})
	}
	votes, ballot := &pb.Frame{Hlc: 1 << 61}, &pb.Ballot{Number: 1 << 61, Actor: 1 << 62}
	for i := range uint64(4) {
		accept := &pb.VoteItem{Item: item, N: 3, Kind: pb.VoteKind_VOTE_KIND_ACCEPT, Ballot: ballot, State: value}
		votes.Requests = append(votes.Requests, &pb.PeerRequest{Id: 3000 + i, TimeoutUs: 9_000_000, Epoch: 3, Body: &pb.PeerRequest_Vote{Vote: accept}})
		votes.Replies = append(votes.Replies, &pb.PeerReply{Id: 3000 + i, Body: &pb.PeerReply_Vote{Vote: &pb.VoteItemReply{Done: true, Promised: ballot}}})
	}
	batch := &pb.WriteBatch{BucketId: item.BucketId, N: 3}
	for range 16 {
		batch.PartitionKeys, batch.SortKeys = append(batch.PartitionKeys, item.PartitionKey), append(batch.SortKeys, nil)
		batch.States, batch.Timestamps = append(batch.States, value), append(batch.Timestamps, 1<<61)
	}
	return map[string]proto.Message{
		"votes": votes, "requests": frame, "replies": answers, "calls": calls, "call replies": replies,
		"batch": &pb.Frame{Requests: []*pb.PeerRequest{{Id: 1, Body: &pb.PeerRequest_WriteBatch{WriteBatch: batch}}}},
	}
}

// BenchmarkCodec compares this codec with the standard one on frames of eight messages, four of
// them with 1 KiB values. With -count, their runs are interleaved.
func BenchmarkCodec(b *testing.B) {
	for name, m := range sampleFrames() {
		data, err := proto.Marshal(m)
		if err != nil {
			b.Fatal(err)
		}
		out := make([]byte, len(data))
		generated := proto.MarshalOptions{UseCachedSize: true}
		variants := []struct {
			name string
			do   func() error
		}{
			{"decode/by hand", func() error { return Unmarshal(data, newEmptyMessage(m)) }},
			{"decode/generated", func() error { return proto.Unmarshal(data, newEmptyMessage(m)) }},
			{"encode/by hand", func() error { return Encode(out[:Size(m)], m) }},
			{"encode/generated", func() error {
				_, err := generated.MarshalAppend(out[:0:proto.Size(m)], m)
				return err
			}},
		}
		if name == "calls" { // SessionRequests has no custom encoder
			variants = variants[:2]
		}
		for _, variant := range variants {
			b.Run(name+"/"+variant.name, func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					if err := variant.do(); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
