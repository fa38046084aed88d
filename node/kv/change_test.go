package kv

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/telemetry"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// newTestEpoch returns an epoch in which each of the given nodes owns every partition.
func newTestEpoch(t *testing.T, nodes ...byte) *ring.Epoch {
	t.Helper()
	in := ring.PlanInput{Partitions: 16, Replicas: len(nodes), Version: 1}
	for _, id := range nodes {
		in.Members = append(in.Members, ring.Member{ID: ring.NodeID{id}, Zone: "default", Weight: 1})
	}
	layout, err := ring.Plan(in)
	if err != nil {
		t.Fatal(err)
	}
	return ring.Genesis(layout)
}

// ringChangeNode is node 1 of a cluster in which only that node accepts proposals, and in which the
// first proposal triggers a ring change.
type ringChangeNode struct {
	coordinator.Replicas
	coordinator.LocalReplica
	epoch     atomic.Pointer[ring.Epoch]
	nextEpoch *ring.Epoch
	forwarded *peerpb.Forward
}

func (n *ringChangeNode) Self() ring.NodeID                                         { return ring.NodeID{1} }
func (n *ringChangeNode) Epoch() *ring.Epoch                                        { return n.epoch.Load() }
func (n *ringChangeNode) Name(id ring.NodeID) string                                { return id.String() }
func (n *ringChangeNode) Zone(ring.NodeID) string                                   { return "default" }
func (n *ringChangeNode) Health(ring.NodeID) coordinator.Health                     { return coordinator.Up }
func (n *ringChangeNode) Latency(ring.NodeID) time.Duration                         { return 0 }
func (n *ringChangeNode) IsDiskFull(ring.NodeID) bool                               { return false }
func (n *ringChangeNode) HedgeDelay(ring.NodeID) time.Duration                      { return 25 * time.Millisecond }
func (n *ringChangeNode) ReportSlow(ring.NodeID)                                    {}
func (n *ringChangeNode) FetchEpoch(context.Context, ring.NodeID, uint64) error     { return nil }
func (n *ringChangeNode) CheckSize(_, _ causal.State) error                         { return nil }
func (n *ringChangeNode) ClosedTimestamp() causal.HLC                               { return 0 }
func (n *ringChangeNode) RecordProposalOutcome(causal.ItemKey, causal.Ballot, bool) {}
func (n *ringChangeNode) HasBucket(string) bool                                     { return true }

func (n *ringChangeNode) Bucket(context.Context, string) (*metadata.Bucket, error) {
	return &metadata.Bucket{
		ID: 7, Name: "line", N: 3, ReplicationGroup: 3, R: ring.Majority, W: ring.Majority, Policy: causal.Linear,
	}, nil
}

func (n *ringChangeNode) Vote(
	_ context.Context, to ring.NodeID, req *coordinator.VoteRequest, done func(register.Reply[causal.State], error),
) {
	if req.Kind == register.Accept {
		n.epoch.Store(n.nextEpoch)
	}
	done(register.Reply[causal.State]{Granted: req.Kind == register.Prepare || to == n.Self()}, nil)
}

func (n *ringChangeNode) Call(_ context.Context, _ ring.NodeID, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	n.forwarded = req.GetForward()
	reply := &peerpb.ForwardReply{Response: &peerpb.ForwardReply_Change{Change: &pb.ChangeResponse{}}}
	return &peerpb.PeerReply{Body: &peerpb.PeerReply_Forward{Forward: reply}}, nil
}

// A node proposes a conditional write that one owner accepts, and loses ownership before it
// retries. The next coordinator must be told that an earlier attempt may still take effect.
// Otherwise it could reject the write without recording the rejection.
func TestReforwardedChangeIsMarkedAsRetry(t *testing.T) {
	node := &ringChangeNode{nextEpoch: newTestEpoch(t, 2, 3, 4)}
	node.epoch.Store(newTestEpoch(t, 1, 2, 3))
	clock := causal.NewClock(time.Now, time.Minute, 0)
	clock.RaiseBound(causal.MaxHLC)
	pool := workers.New(1, time.Second)
	defer pool.Close()
	gate := admission.New(admission.Options{Now: time.Now})
	coord := coordinator.New(coordinator.Options{
		Cluster: node, Peers: node, Replicas: node, Local: node, Clock: unboundedClock{clock}, Admission: gate, Workers: pool,
		Metrics: telemetry.NewMetrics("test"),
	})
	defer coord.Close()
	s := New(Options{
		Config: config.Config{MaxValueBytes: 100}, Cluster: node, Buckets: node, Peers: node, Gate: gate,
		Coordinator: coord,
	})
	id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	_, err = s.Change(t.Context(), &pb.ChangeRequest{
		Bucket: "line", Key: &pb.ItemKey{PartitionKey: []byte("k")}, Action: &pb.ChangeRequest_Put{}, RequestId: id[:],
	})
	if err != nil || !node.forwarded.GetChange().GetAgain() || node.forwarded.GetBucketId() != 7 {
		t.Errorf("%v was forwarded, %v", node.forwarded, err)
	}
}

func (n *ringChangeNode) RefreshMetadata(context.Context) error { return nil }

func (n *ringChangeNode) RefreshUnless(context.Context, func(*metadata.Snapshot) bool) error {
	return nil
}

// unboundedClock is a coordinator.Clock whose upper bound never needs raising.
type unboundedClock struct{ *causal.Clock }

func (c unboundedClock) NowAfterContext(_ context.Context, h causal.HLC) (causal.HLC, error) {
	return c.NowAfter(h)
}
