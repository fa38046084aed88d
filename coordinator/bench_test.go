package coordinator

import (
	"context"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// BenchmarkRequests measures the coordinator's overhead with replicas that reply immediately.
func BenchmarkRequests(b *testing.B) {
	var members []ring.Member
	for i := range 3 {
		members = append(members, ring.Member{ID: ring.NodeID{byte(i + 1)}, Zone: "z", Weight: 1})
	}
	layout, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 16, Replicas: 3, Version: 1})
	if err != nil {
		b.Fatal(err)
	}
	epoch := ring.Genesis(layout)
	version := causal.Version{Dot: causal.Dot{Actor: 1, HLC: causal.NewHLC(1_000, 0)}, Value: []byte("value")}
	state := causal.State{Versions: []causal.Version{version}}
	answer := ReadReply{State: state, Digest: state.Digest()}
	c := newTestCoordinator(testOptions{
		Cluster: &fakeClusterView{
			self: members[0].ID, epoch: func() *ring.Epoch { return epoch },
			health: func(ring.NodeID) Health { return Up }, latency: func(ring.NodeID) time.Duration { return 0 },
		},
		Replicas: &fakeReplicas{
			createVersion: func(context.Context, CreateVersionRequest) (CreatedVersion, error) {
				return CreatedVersion{State: state, Version: version,
					NotifyWhenDurable: func(_ context.Context, done func(error)) { done(nil) }}, nil
			},
			write: func(_ context.Context, _ ring.NodeID, _ WriteRequest, done func(error)) { done(nil) },
			read:  func(_ context.Context, _ ring.NodeID, _ ReadRequest, done func(ReadReply, error)) { done(answer, nil) },
			vote: func(
				_ context.Context, _ ring.NodeID, req *VoteRequest, done func(register.Reply[causal.State], error),
			) {
				done(register.Reply[causal.State]{
					Granted: true, Register: register.Register[causal.State]{Promised: req.Ballot},
				}, nil)
			},
		},
	})
	b.Cleanup(c.Close)
	item := causal.ItemKey{Bucket: 1, Partition: []byte("key")}
	b.Run("put", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			c.StartPut(b.Context(), &PutRequest{Item: item, Group: 3, W: 2}, func(_ PutResult, err error) {
				if err != nil {
					b.Error(err)
				}
			})
		}
	})
	b.Run("get", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			c.StartGet(b.Context(), GetRequest{Item: item, Group: 3, R: 2}, func(_ GetResult, err error) {
				if err != nil {
					b.Error(err)
				}
			})
		}
	})
	b.Run("change", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := c.Change(b.Context(), ChangeRequest{Item: item, Group: 3}); err != nil {
				b.Error(err)
			}
		}
	})
}
