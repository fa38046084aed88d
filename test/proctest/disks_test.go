//go:build unix

package proctest

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/check/converged"
	"github.com/starling-db/starling/test/workload"
)

// awaitNoHints waits until no node holds a hint, and logs the time since start.
func awaitNoHints(c *Cluster, cl *client.Client, start time.Time) {
	c.t.Helper()
	if _, err := workload.WaitForHandoff(context.Background(), cl, 2*WaitTimeout); err != nil {
		c.t.Fatal(err)
	}
	checkDuration(c.t, "hints were drained", time.Since(start), maxHintDrainTime)
}

// diskItems holds a stopped node's items of one bucket, by range key.
type diskItems map[string]causal.State

// readDisk reads a bucket from a stopped node's store. It fails the test if the node holds hints,
// because the cluster should have been quiescent.
func readDisk(t *testing.T, n *Node, bucket uint64) (ring.NodeID, diskItems) {
	t.Helper()
	s, err := storage.Open(storage.Options{Dir: n.Dir})
	if err != nil {
		t.Fatalf("%s: %v", n.Name, err)
	}
	defer func() {
		if err := s.Close(); err != nil {
			t.Errorf("%s: %v", n.Name, err)
		}
	}()
	for _, h := range s.HintStore().Stats() {
		t.Errorf("%s holds %d hints for %v", n.Name, h.Items, ring.NodeID(h.Target))
	}
	items, _, err := s.Range(context.Background(), storage.RangeRequest{Bucket: bucket})
	if err != nil {
		t.Fatalf("%s: %v", n.Name, err)
	}
	d := make(diskItems, len(items))
	for _, item := range items {
		d[string(item.Key)] = item.State
	}
	return ring.NodeID(s.Identity().NodeID), d
}

// epochAndBucket returns the current epoch and the test bucket, which together determine item placement.
func epochAndBucket(t *testing.T, cl *client.Client) (*ring.Epoch, client.Bucket) {
	t.Helper()
	r, err := cl.Ring(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range r.Buckets {
		if b.Name == bucket {
			return r.Epoch, b
		}
	}
	t.Fatalf("no bucket %q", bucket)
	return nil, client.Bucket{}
}

// forceReadRepair reads the records' keys from all owners to trigger read repair. Use it only for
// writes made just before nodes were killed: if the coordinator dies together with an owner that
// has not stored the write, no hint exists. All other writes must converge without reads.
func forceReadRepair(t *testing.T, c *Cluster, cl *client.Client, records []*writeRecord) {
	t.Helper()
	for range 2 { // the second pass waits for the asynchronous repairs of the first
		buildHistory(t, cl, records)
	}
	awaitNoHints(c, cl, time.Now())
}

// compareDisks stops the cluster gracefully and checks that all owners of each item hold the same
// versions, and that no other node holds the item. It returns the number of items.
func compareDisks(t *testing.T, c *Cluster, cl *client.Client) int {
	t.Helper()
	epoch, b := epochAndBucket(t, cl)
	t.Logf("all nodes stopped within %v", c.Terminate(WaitTimeout, c.AllIndexes()...))
	disks := make(map[ring.NodeID]diskItems)
	names := make(map[ring.NodeID]string)
	union := make(map[string]bool)
	for _, i := range c.AllIndexes() {
		id, d := readDisk(t, c.Node(i), b.ID)
		disks[id], names[id] = d, c.Node(i).Name
		for key := range d {
			union[key] = true
		}
	}
	faults := 0
	report := func(format string, args ...any) {
		if faults++; faults <= 20 {
			t.Errorf(format, args...)
		}
	}
	for rangeKey := range union {
		key, err := storage.DecodeRangeKey(b.ID, []byte(rangeKey))
		if err != nil {
			t.Fatal(err)
		}
		partition := epoch.Base.PartitionOf(ring.Token(key.Token))
		owners := epoch.Base.Owners(partition, b.N)
		first := disks[owners[0]][rangeKey]
		for id, d := range disks {
			state, ok := d[rangeKey]
			switch {
			case !epoch.Base.IsOwner(partition, b.N, id):
				if ok {
					report("%q: stored on %s, which is not an owner", key.Partition, names[id])
				}
			case !sameVersions(first, state):
				report("%q: owner %s holds %v (%.400x), owner %s %v (%.400x)", key.Partition, names[owners[0]], dots(first),
					causal.AppendState(nil, first), names[id], dots(state), causal.AppendState(nil, state))
			}
		}
	}
	if faults > 20 {
		t.Errorf("and %d more", faults-20)
	}
	return len(union)
}

// sameVersions reports whether two states have identical encodings, except for marks. The lookup of a retry that
// is then abandoned marks only some owners, and leaves no hint (see converged.UnhintedMark).
func sameVersions(a, b causal.State) bool {
	x, y := causal.AppendState(nil, a), causal.AppendState(nil, b)
	return bytes.Equal(x, y) || converged.DifferOnlyInMarks(x, y)
}

func dots(s causal.State) (out []causal.Dot) {
	for _, v := range s.Versions {
		out = append(out, v.Dot)
	}
	return out
}
