package node_test

import (
	"math"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/long"
)

// A watermark change affects only its own partition, even just after a split has renumbered the
// partitions.
func TestWatermarksDuringPartitionSplit(t *testing.T) {
	long.Test(t)
	c := newCluster(t, testcluster.Options{Nodes: 4, ManualMoves: true, Configure: fewPartitions})
	n := c.Node(0)
	const changed = 5
	stable := n.Ring()
	first, last := stable.PartitionRange(changed)
	c.deliverEpoch(c.leaveEpoch(3, 2), 0)
	cut := n.Ring()
	if cut.Partitions() != 2*jointPartitions {
		t.Fatalf("%d partitions", cut.Partitions())
	}
	floor, err := n.NextHLC()
	if err != nil {
		t.Fatal(err)
	}
	want := func(within bool) {
		t.Helper()
		for p := range cut.Partitions() {
			at, _ := cut.PartitionRange(p)
			if got := n.LowWatermarkAt(at) == floor; got != (within == (at >= first && at <= last)) {
				t.Errorf("partition %d of %d has the new low watermark: %v", p, cut.Partitions(), got)
			}
		}
	}
	if err := n.AdvanceLowWatermark(t.Context(), first, last, floor); err != nil {
		t.Fatal(err)
	}
	want(true)
	if err := n.AdvanceLowWatermark(t.Context(), 0, math.MaxUint64, floor); err != nil {
		t.Fatal(err)
	}
	_ = n.DropPartition(t.Context(), stable, changed) // the epoch is stale, so the items are kept
	want(false)
}

// A split renumbers the partitions. The rebuild progress recorded for partition 5 before the split
// must not count for the new partition 5.
func TestRebuildDuringPartitionSplit(t *testing.T) {
	long.Test(t)
	c := newCluster(t, testcluster.Options{Nodes: 3, ManualMoves: true, Configure: fewPartitions})
	n := c.Node(0)
	c.Stop(1)
	c.Stop(2)
	n.SimulateDiskRollback()
	stable := n.Ring()
	cut, err := ring.Split(stable.Base, 2*jointPartitions, stable.Base.Version()+1)
	if err != nil {
		t.Fatal(err)
	}
	joint, err := stable.Begin(cut)
	if err != nil {
		t.Fatal(err)
	}
	c.deliverEpoch(joint, 0)
	if !n.ResumeRebuild(t.Context(), stable, 5) {
		t.Error("partition 5 of 32 counts as rebuilt, but only partition 5 of 16 was synced")
	}
	if n.ResumeRebuild(t.Context(), joint, 5) {
		t.Error("control case: partition 5 of 32 was synced but is still rebuilding")
	}
}
