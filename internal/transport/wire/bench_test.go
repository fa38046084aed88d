package wire

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// sampleFrames returns typical frames of eight messages, four of them with 1 KiB values.
func sampleFrames() map[string]proto.Message {
	key := &pb.ItemKey{PartitionKey: []byte("user:1234567890")}
	value, id := bytes.Repeat([]byte("v"), 1024), bytes.Repeat([]byte("i"), 16)
	dot := &pb.Dot{Actor: 1 << 62, Hlc: 1 << 61}
	calls, replies := &pb.SessionRequests{}, &pb.SessionReplies{}
	for i := range uint64(4) {
		calls.Requests = append(calls.Requests,
			&pb.SessionRequest{Id: 1000 + i, TimeoutUs: 9_000_000, Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{Bucket: "bench", Key: key, Options: &pb.ReadOptions{}}}},
			&pb.SessionRequest{Id: 2000 + i, TimeoutUs: 9_000_000, Body: &pb.SessionRequest_Put{Put: &pb.PutRequest{Bucket: "bench", Key: key, Value: value, RequestId: id, Options: &pb.WriteOptions{}}}})
		replies.Replies = append(replies.Replies,
			&pb.SessionReply{Id: 1000 + i, Body: &pb.SessionReply_Get{Get: &pb.GetResponse{Versions: []*pb.Version{{Dot: dot, Value: value, RequestId: id}}, Context: id, Answered: 2}}},
			&pb.SessionReply{Id: 2000 + i, Body: &pb.SessionReply_Put{Put: &pb.PutResponse{Dot: dot, Context: id, Acknowledged: 2, Versions: 1}}})
	}
	return map[string]proto.Message{"calls": calls, "call replies": replies}
}

func BenchmarkCodec(b *testing.B) { codec.Benchmark(b) }
