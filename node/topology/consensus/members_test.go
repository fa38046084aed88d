package consensus

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// TestMembershipChangeKeepsBuckets checks that pending bucket creations are resolved before a membership change,
// and that one that cannot be resolved does not block it. A node that installs the epoch must know
// the buckets known to its acceptors.
func TestMembershipChangeKeepsBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 2, nil)
		begun := w.beginRebalance(w.epoch(0), 2, 3, 4)
		if _, err := w.propose(0, begun, time.Minute); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		// Create two buckets. The first attempt gets no replies and leaves a reservation behind.
		w.withLock(func() { w.partitioned[nodeID(1)] = true })
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, _, err := w.nodes[1].manager.Catalog().Create(ctx, &pb.Bucket{Name: "open", N: 1}); !errors.Is(err,
			metadata.ErrNoMajority) {
			t.Fatalf("create while partitioned: %v", err)
		}
		w.withLock(func() { clear(w.partitioned) })
		known, _, err := w.nodes[0].manager.Catalog().Create(t.Context(), &pb.Bucket{Name: "known", N: 2})
		if err != nil {
			t.Fatal(err)
		}
		committed := must(begun.Commit())
		if _, err := w.propose(0, committed, time.Minute); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		for _, i := range []int{2, 3, 4} {
			snap := w.nodes[i].manager.Snapshot()
			if b, ok := snap.Bucket("known"); !ok || b.ID != known.ID || snap.Epoch.Number != 2 {
				t.Errorf("node %d at epoch %d: want epoch 2 and the existing bucket", i, snap.Epoch.Number)
			}
		}
		if _, _, err := w.nodes[3].manager.Catalog().Create(t.Context(),
			&pb.Bucket{Name: "known", N: 1}); !errors.Is(err, metadata.ErrBucketExists) {
			t.Errorf("duplicate create after the membership change: %v", err)
		}
	})
}

// TestProposerLearnsExistingBuckets checks that a node that starts a rebalance learns of all existing
// buckets and their quorums, even if it was partitioned when they changed. It needs the quorums to
// decide when the rebalance can commit.
func TestProposerLearnsExistingBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 0, nil)
		w.withLock(func() { w.partitioned[nodeID(2)] = true })
		if _, _, err := w.nodes[0].manager.Catalog().Create(t.Context(), &pb.Bucket{Name: "late", N: 3}); err != nil {
			t.Fatal(err)
		}
		one := &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: 1}}
		if _, err := w.nodes[0].manager.Catalog().Alter(t.Context(),
			&pb.AlterBucketRequest{Name: "late", W: one}); err != nil {
			t.Fatal(err)
		}
		w.withLock(func() { clear(w.partitioned); w.dead[nodeID(0)] = true })
		if _, known := w.nodes[2].manager.Snapshot().Bucket("late"); known {
			t.Fatal("node 2 learned of the bucket while it was partitioned")
		}
		if _, err := w.propose(2, w.beginRebalance(w.epoch(2), 0, 1), time.Minute); err != nil {
			t.Fatal(err)
		}
		if b, known := w.nodes[2].manager.Snapshot().Bucket("late"); !known || b.W != 1 {
			t.Errorf("known %v: %+v", known, b)
		}
	})
}

// TestResolveReservations checks that an acceptor's pending bucket reservation is resolved before
// it accepts a membership change.
func TestResolveReservations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 0, nil)
		begun := w.beginRebalance(w.epoch(0), 0, 1)
		if _, err := w.propose(0, begun, time.Minute); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		w.withLock(func() { w.partitioned[nodeID(0)] = true })
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, _, err := w.nodes[0].manager.Catalog().Create(ctx, &pb.Bucket{Name: "open", N: 1}); !errors.Is(err,
			metadata.ErrNoMajority) {
			t.Fatal(err)
		}
		w.withLock(func() { clear(w.partitioned) })
		accept := &peerpb.Decide{Step: peerpb.Decide_STEP_ACCEPT, Instance: 2, Counter: 1, Value: ring.AppendEpoch(nil, must(begun.Commit()))}
		if reply, err := w.nodes[0].decider.HandleAcceptorRequest(t.Context(), nodeID(1), accept); err != nil ||
			reply.GetKind() != peerpb.DecideReply_KIND_UNSETTLED {
			t.Fatalf("asked to accept: %v, %v", reply.GetKind(), err)
		}
		w.withLock(func() { w.dead[nodeID(2)] = true })
		if _, err := w.propose(0, must(begun.Commit()), time.Minute); err != nil {
			t.Fatal(err)
		}
		if b, ok := w.nodes[0].manager.Snapshot().Bucket("open"); !ok || b.N != 1 {
			t.Error("the bucket reservation was not resolved")
		}
	})
}

// TestAcceptedEpochBlocksReservations checks an acceptor that has accepted a membership change. It
// refuses to reserve bucket names, even after a restart, until that epoch is decided. Its reply
// includes its cluster metadata only if the proposer's is different.
func TestAcceptedEpochBlocksReservations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 0, nil)
		begun := w.beginRebalance(w.epoch(0), 0, 1)
		for _, n := range w.nodes {
			if err := n.manager.InstallEpoch(t.Context(), begun); err != nil {
				t.Fatal(err)
			}
		}
		create := func() error {
			_, _, err := w.nodes[0].manager.Catalog().Create(t.Context(), &pb.Bucket{Name: "b", N: 2})
			return err
		}
		accept := &peerpb.Decide{Step: peerpb.Decide_STEP_ACCEPT, Instance: 2, Counter: 1, Value: ring.AppendEpoch(nil, must(begun.Commit()))}
		for _, same := range []bool{false, true} {
			if same {
				accept.Document = w.nodes[0].manager.Fingerprint()
			}
			reply, err := w.nodes[0].decider.HandleAcceptorRequest(t.Context(), nodeID(1), accept)
			if err != nil || reply.GetKind() != peerpb.DecideReply_KIND_ACCEPTED || (len(reply.GetDocument()) == 0) != same {
				t.Fatalf("asked to accept: %v, %d bytes of document, %v", reply.GetKind(), len(reply.GetDocument()), err)
			}
		}
		if err := create(); !errors.Is(err, metadata.ErrEpochPending) {
			t.Errorf("create while an epoch is pending: %v", err)
		}
		w.startNode(0)
		if err := create(); !errors.Is(err, metadata.ErrEpochPending) {
			t.Errorf("create after a restart: %v", err)
		}
		for _, n := range w.nodes {
			if err := n.manager.InstallEpoch(t.Context(), must(begun.Abort())); err != nil {
				t.Fatal(err)
			}
		}
		if err := create(); err != nil {
			t.Errorf("create after the epoch is decided: %v", err)
		}
	})
}
