package integration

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
	c := newCluster(t, testcluster.Options{Nodes: 4, ManualRebalance: true, Configure: withFewPartitions})
	n := c.Node(0)
	const changed = 5
	stable := n.Epoch()
	first, last := stable.PartitionRange(changed)
	c.deliverEpoch(c.jointEpochForLeave(3, 2), 0)
	split := n.Epoch()
	if split.Partitions() != 2*smallPartitionCount {
		t.Fatalf("%d partitions", split.Partitions())
	}
	lowWatermark, err := hooks(n).NextHLC()
	if err != nil {
		t.Fatal(err)
	}
	want := func(within bool) {
		t.Helper()
		for p := range split.Partitions() {
			at, _ := split.PartitionRange(p)
			if got := hooks(n).LowWatermarkAt(at) == lowWatermark; got != (within == (at >= first && at <= last)) {
				t.Errorf("partition %d of %d has the new low watermark: %v", p, split.Partitions(), got)
			}
		}
	}
	if err := hooks(n).AdvanceLowWatermark(t.Context(), first, last, lowWatermark); err != nil {
		t.Fatal(err)
	}
	want(true)
	if err := hooks(n).AdvanceLowWatermark(t.Context(), 0, math.MaxUint64, lowWatermark); err != nil {
		t.Fatal(err)
	}
	_ = hooks(n).DropPartition(t.Context(), stable, changed) // the epoch is stale, so the items are kept
	want(false)

	// A drop that is planned during the split clears the watermarks too.
	must(t, hooks(n).AdvanceLowWatermark(t.Context(), 0, math.MaxUint64, lowWatermark))
	first, last = split.PartitionRange(changed)
	must(t, hooks(n).DropPartition(t.Context(), split, changed))
	want(false)
}

// A split renumbers the partitions. The rebuild progress recorded for partition 5 before the split
// must not count for the new partition 5.
func TestRebuildDuringPartitionSplit(t *testing.T) {
	long.Test(t)
	c := newCluster(t, testcluster.Options{Nodes: 3, ManualRebalance: true, Configure: withFewPartitions})
	n := c.Node(0)
	c.Stop(1)
	c.Stop(2)
	hooks(n).SimulateDiskRollback()
	stable := n.Epoch()
	split, err := ring.Split(stable.Base, 2*smallPartitionCount, stable.Base.Version()+1)
	if err != nil {
		t.Fatal(err)
	}
	joint, err := stable.Begin(split)
	if err != nil {
		t.Fatal(err)
	}
	c.deliverEpoch(joint, 0)
	if !hooks(n).ResumeRebuild(t.Context(), stable, 5) {
		t.Error("partition 5 of 32 counts as rebuilt, but only partition 5 of 16 was synced")
	}
	if hooks(n).ResumeRebuild(t.Context(), joint, 5) {
		t.Error("control case: partition 5 of 32 was synced but is still rebuilding")
	}
}
