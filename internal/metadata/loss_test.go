package metadata

import (
	"bytes"
	"maps"
	"testing"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// lossCluster returns a cluster with a bucket for each way in which a lost node matters.
func lossCluster(t *testing.T, nodes int) *cluster {
	c := bootstrapCluster(t, nodes)
	for _, b := range []*pb.Bucket{
		{Name: "single", N: 1},
		{Name: "linear", N: 3, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR},
	} {
		if _, _, err := c.node(0).Catalog().Create(t.Context(), b); err != nil {
			t.Fatal(err)
		}
	}
	c.converge(t)
	return c
}

func extentsOf(s *Snapshot, loss *pb.AcceptedLoss) map[string]pb.LossExtent {
	out := make(map[string]pb.LossExtent)
	for _, b := range s.Buckets() {
		if effect := EffectOfLoss(loss, b.ID); effect != nil {
			out[b.Name] = effect.GetExtent()
		}
	}
	return out
}

func latestLossOf(m *Manager, bucket string) causal.HLC {
	b, _ := m.Snapshot().Bucket(bucket)
	return m.Snapshot().LatestLoss(b.ID)
}

func acceptLoss(t *testing.T, m *Manager, facts LossContext, nodes ...ring.NodeID) *pb.AcceptedLoss {
	t.Helper()
	if err := m.AcceptLoss(t.Context(), facts, nodes...); err != nil {
		t.Fatal(err)
	}
	return m.Snapshot().LossOf(nodes)
}

func TestLossRecordNamesAffectedBuckets(t *testing.T) {
	const (
		weak, recent    = pb.LossExtent_LOSS_EXTENT_WEAK_WRITES, pb.LossExtent_LOSS_EXTENT_RECENT_WRITES
		partitions, txn = pb.LossExtent_LOSS_EXTENT_PARTITIONS, pb.LossExtent_LOSS_EXTENT_TRANSACTIONS
	)
	c := lossCluster(t, 3)
	m := c.node(0)
	first := acceptLoss(t, m, LossContext{}, nodeID(2))
	want := map[string]pb.LossExtent{"default": weak, "single": partitions}
	if got := extentsOf(m.Snapshot(), first); !maps.Equal(got, want) || latestLossOf(m, "linear") != 0 {
		t.Errorf("the loss of one node affects %v, want %v", got, want)
	}
	before := m.EncodedDocument()
	if again := acceptLoss(t, m, LossContext{}, nodeID(2)); again != first || !bytes.Equal(before, m.EncodedDocument()) {
		t.Error("repeating the command changed the metadata")
	}
	// The second node completes a write quorum only together with the first.
	second := acceptLoss(t, m, LossContext{}, nodeID(1), nodeID(2))
	want = map[string]pb.LossExtent{"default": recent, "linear": recent, "single": partitions}
	if got := extentsOf(m.Snapshot(), second); !maps.Equal(got, want) || len(second.GetNodeIds()) != 1 {
		t.Errorf("the second loss (%v) affects %v, want %v", second, got, want)
	}
	if got := uint64(latestLossOf(m, "default")); got != second.GetAcceptedHlc() || got <= first.GetAcceptedHlc() {
		t.Errorf("LatestLoss is %x after the losses %v and %v", got, first, second)
	}

	m = lossCluster(t, 3).node(0)
	loss := acceptLoss(t, m, LossContext{Rebuilding: map[ring.NodeID]bool{nodeID(1): true}}, nodeID(2))
	if got := extentsOf(m.Snapshot(), loss); got["linear"] != recent {
		t.Errorf("with a rebuilding survivor, the loss affects %v", got)
	}

	// The bucket has a majority of survivors, but the transaction records do not.
	m = lossCluster(t, 5).node(0)
	if err := m.Catalog().EnableTransactions(t.Context()); err != nil {
		t.Fatal(err)
	}
	wide := &pb.Bucket{Name: "wide", N: 5, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR}
	if _, _, err := m.Catalog().Create(t.Context(), wide); err != nil {
		t.Fatal(err)
	}
	records, _ := m.Snapshot().TxnRecordBucket()
	owners := m.Snapshot().Epoch.Owners(0, records.ReplicationGroup)
	if got := extentsOf(m.Snapshot(), acceptLoss(t, m, LossContext{}, owners[:2]...)); got["wide"] != txn {
		t.Errorf("the loss of transaction records affects %v", got)
	}
}

func TestRecoveryCarriesItsLoss(t *testing.T) {
	c := lossCluster(t, 5)
	doc, err := c.node(0).UnsafeRecover(t.Context(), []ring.NodeID{nodeID(0), nodeID(1)}, LossContext{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.node(1).AdoptRecovery(t.Context(), doc); err != nil {
		t.Fatal(err)
	}
	acceptLoss(t, c.node(1), LossContext{}, nodeID(2), nodeID(3), nodeID(4))
	losses := c.node(1).Snapshot().Losses()
	if len(losses) != 1 || losses[0].GetKind() != pb.AcceptedLoss_KIND_RECOVER || len(losses[0].GetNodeIds()) != 3 ||
		latestLossOf(c.node(1), "linear") == 0 {
		t.Errorf("the second survivor has the records %v", losses)
	}
}

// Two nodes accept more losses than the metadata retains. A bucket that only the first loss affected
// keeps its number until it is dropped.
func TestLossesAreBoundedAndMerge(t *testing.T) {
	c := lossCluster(t, 3)
	acceptLoss(t, c.node(0), LossContext{Rebuilding: map[ring.NodeID]bool{nodeID(1): true}}, nodeID(2))
	linear, _ := c.node(0).Snapshot().Bucket("linear")
	want := latestLossOf(c.node(0), "linear")
	for i := range 2 * maxLosses {
		acceptLoss(t, c.node(i%2), LossContext{}, nodeID(10+i)) // a former member
	}
	a, b := c.node(0).current.Load().doc, c.node(1).current.Load().doc
	ab, err := Merge(a, b)
	if err != nil {
		t.Fatal(err)
	}
	ba, err := Merge(b, a)
	if err != nil || !bytes.Equal(ab.Bytes(), ba.Bytes()) {
		t.Fatalf("the merge depends on the order: %v", err)
	}
	if _, err := c.node(1).MergeRemote(t.Context(), ab.Bytes()); err != nil {
		t.Fatal(err)
	}
	snap := c.node(1).Snapshot()
	if len(snap.Losses()) != maxLosses || want == 0 || snap.LatestLoss(linear.ID) != want {
		t.Errorf("%d records; LatestLoss is %v, want %v", len(snap.Losses()), snap.LatestLoss(linear.ID), want)
	}
	if _, err := c.node(1).Catalog().Drop(t.Context(), "linear"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.node(1).MergeRemote(t.Context(), a.Bytes()); err != nil {
		t.Fatal(err)
	}
	if got := c.node(1).Snapshot().LatestLoss(linear.ID); got != 0 {
		t.Errorf("the dropped bucket keeps its entry %v", got)
	}
}
