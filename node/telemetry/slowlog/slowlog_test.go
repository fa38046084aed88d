package slowlog

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestRetentionAndLogRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		s := New(slog.New(slog.NewTextHandler(&log, nil)))
		const requests = maxRetainedRequests + 20
		for i := range requests {
			s.Add(&pb.SlowRequest{Node: "n1", Op: "get", Bucket: fmt.Sprint("b", i), DurationUs: 2e6, Token: 255})
		}
		if lines := strings.Count(log.String(), "\n"); lines != linesPerSecond {
			t.Errorf("logged %d lines in one second", lines)
		}
		if list := s.List(); len(list) != maxRetainedRequests || list[0].GetBucket() != fmt.Sprint("b", requests-1) ||
			list[maxRetainedRequests-1].GetBucket() != "b20" {
			t.Errorf("retained %d requests, starting with %v", len(list), list[0])
		}
		time.Sleep(time.Second)
		s.Add(&pb.SlowRequest{Node: "n1", Op: "put", DurationUs: 2e6})
		if want := fmt.Sprintf("left_out=%d\n", requests-linesPerSecond); !strings.HasSuffix(log.String(), want) || !strings.Contains(log.String(), "took=2s ") || !strings.Contains(log.String(), "token=00000000000000ff") {
			t.Errorf("the log has no %s: %s", want, log.String())
		}
	})
}

func TestDescribeWaits(t *testing.T) {
	const ms = 1000
	replica := func(node, action string, asked, answered uint64, outcome string) *pb.ReplicaTrace {
		return &pb.ReplicaTrace{Node: node, Action: action, AskedUs: asked * ms, AnsweredUs: answered * ms, Outcome: outcome}
	}
	for want, r := range map[string]*pb.SlowRequest{
		"n1":                 {},
		"memory quota 700ms": {RoomUs: 700 * ms},
		"n2 (forwarded) 900ms, memory quota 100ms": {ForwardedTo: "n2", ForwardedUs: 900 * ms, RoomUs: 100 * ms},
		"n3 (write, no answer) 990ms, n2 (write) 790ms": {Explain: &pb.Explain{Coordinator: "n1", DurationUs: 1000 * ms, Replicas: []*pb.ReplicaTrace{
			replica("n1", "write", 10, 12, "ok"), replica("n2", "write", 10, 800, "ok"), replica("n3", "write", 10, 0, "pending"),
		}}},
		"n1 (queued on coordinator) 600ms, n2 (read, unreachable) 400ms": {Explain: &pb.Explain{Coordinator: "n1", DurationUs: 1000 * ms, Replicas: []*pb.ReplicaTrace{
			replica("n2", "read", 600, 1000, "unreachable"),
		}}},
		"n1 (queued on coordinator) 700ms, n1 (write) 200ms, n2 (digest) 100ms": {Explain: &pb.Explain{Coordinator: "n1", DurationUs: 1000 * ms, Replicas: []*pb.ReplicaTrace{
			replica("n1", "read", 0, 50, "ok"), replica("n2", "digest", 0, 100, "ok"), replica("n1", "write", 800, 1000, "ok"),
		}}},
	} {
		r.Node, r.DurationUs = "n1", 1000*ms
		if got := describeWaits(r); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
