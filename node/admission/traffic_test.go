package admission

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/starling-db/starling/node/telemetry"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func newObservedGate() (*Gate, *fakeNode) {
	node := &fakeNode{latency: -1}
	return New(Options{
		RequestTimeout: time.Minute, MaxInFlight: 100, MaxInFlightBytes: 1 << 20, Now: time.Now,
		Metrics: telemetry.NewMetrics("test"), Status: node, Traffic: node, Cluster: node,
	}), node
}

// dataMethods returns the RPCs of all services except those for administration and for peers.
func dataMethods() (methods []protoreflect.MethodDescriptor) {
	protoregistry.GlobalFiles.RangeFilesByPackage("starling.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			if s := file.Services().Get(i); s.Name() != "Cluster" && s.Name() != "Replica" {
				for j := range s.Methods().Len() {
					methods = append(methods, s.Methods().Get(j))
				}
			}
		}
		return true
	})
	return methods
}

// A new RPC fails this test until classifyRequest knows it, or it is listed as exempt.
func TestEveryDataRequestIsClientTraffic(t *testing.T) {
	exempt := []protoreflect.Name{
		"Watch", "WaitChange", // may be idle
		"Session", "Call", // wrap other requests
		"CreateIndex", "ListIndexes", "DropIndex",
	}
	timed := []protoreflect.Name{"Get", "GetBounded", "GetWrittenAt", "Put", "Delete", "Change", "Touch", "Increment"}
	methods := dataMethods()
	if len(methods) <= len(exempt)+len(timed) {
		t.Fatalf("found only %d methods", len(methods))
	}
	for _, m := range methods {
		input, err := protoregistry.GlobalTypes.FindMessageByName(m.Input().FullName())
		if err != nil {
			t.Fatal(err)
		}
		for isClient, ctx := range map[bool]context.Context{true: t.Context(), false: WithPriority(t.Context())} {
			g, node := newObservedGate()
			method, req := unwrapSessionGuarantee("/"+string(m.Parent().FullName())+"/"+string(m.Name()), input.New().Interface())
			_, done, err := g.Enter(ctx, method, req)
			if err != nil {
				t.Fatalf("%s: %v", m.Name(), err)
			}
			_ = done(nil)
			if got := node.items.Load() > 0; got != (isClient && !slices.Contains(exempt, m.Name())) {
				t.Errorf("%s, from a client %t: counted %t", m.Name(), isClient, got)
			}
			if got := node.latency >= 0; got != (isClient && slices.Contains(timed, m.Name())) {
				t.Errorf("%s, from a client %t: timed %t", m.Name(), isClient, got)
			}
		}
	}
}

func TestReadsCountByTheirBytes(t *testing.T) {
	g, node := newObservedGate()
	stream := &streamMeter{Context: t.Context(), gate: g}
	if stream.settle(0); node.items.Load() != 0 {
		t.Error("an empty message of a stream was counted")
	}
	RecordRead(stream, 1000)
	stream.settle(10)
	g.RecordLoad(t.Context(), &pb.GetRequest{}, &pb.GetResponse{Versions: []*pb.Version{{Value: make([]byte, 200)}}}, nil)
	if got := node.bytes.Load(); got != 1200 {
		t.Errorf("counted %d bytes, want 1200", got)
	}
}
