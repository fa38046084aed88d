package integration

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/fake/collector"
)

// TestTraces sends traced requests directly, through forwarding and in a session, and checks the
// spans that the nodes add.
func TestTraces(t *testing.T) {
	spanCollector := collector.Start(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 4, Configure: func(i int, cfg *config.Config) {
		withLongSlowReplicaWait(i, cfg)
		cfg.TraceEndpoint, cfg.TraceSample = spanCollector.Addr, 0
	}})
	k := key("planted", "")
	owners, others := c.Owners("", k.GetPartitionKey())
	session, err := c.KV(owners[0]).Session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	inSession := func(trace string) {
		err := session.Send(&pb.SessionRequests{Requests: []*pb.SessionRequest{{Id: 1, Traceparent: trace, Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{Key: k}}}}})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := session.Recv(); err != nil || got.GetReplies()[0].GetGet().GetExplain() != nil {
			t.Fatalf("%v, %v", got, err)
		}
	}
	unaryPut := func(at int) func(string) {
		return func(trace string) {
			put, err := c.KV(at).Put(metadata.AppendToOutgoingContext(t.Context(), "traceparent", trace), &pb.PutRequest{Key: k, Value: []byte("v"), Context: []byte("*")})
			if err != nil || put.GetExplain() != nil {
				t.Fatalf("%v, %v", put, err)
			}
		}
	}
	for i, call := range []struct {
		name string
		make func(trace string)
		want []string // expected span names
	}{
		{"put", unaryPut(owners[0]), []string{"put default", "coordinate", "write " + c.Name(owners[0])}},
		{"put that is forwarded", unaryPut(others[0]),
			[]string{"put default", "coordinate", "write " + c.Name(owners[0])}},
		{"get in a session", inSession, []string{"get default", "coordinate"}},
	} {
		id := [16]byte{15: byte(i + 1)}
		call.make("00-" + hex.EncodeToString(id[:]) + "-b7ad6b7169203331-01")
		c.Eventually("the trace of a "+call.name, func() bool {
			var names []string
			for _, s := range spanCollector.Traces()[id] {
				names = append(names, s.GetName())
			}
			return !slices.ContainsFunc(call.want, func(name string) bool { return !slices.Contains(names, name) })
		})
	}
	_, err = c.KV(owners[0]).Get(context.Background(), &pb.GetRequest{Key: k})
	if err != nil {
		t.Fatal(err)
	}
	if traces := spanCollector.Traces(); len(traces) != 3 {
		t.Errorf("%d traces", len(traces))
	}
	for _, m := range spanCollector.Messages() {
		if text := m.String(); strings.Contains(text, "planted") || strings.Contains(text, hex.EncodeToString([]byte("planted"))) {
			t.Errorf("a trace has a key: %s", text)
		}
	}
}
