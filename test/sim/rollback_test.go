package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// rollbackCluster is a fully replicated three-node test cluster. One node is down while the other two
// accept writes. Both then lose power, and one restarts from an earlier disk snapshot.
type rollbackCluster struct {
	*scriptedCluster
	numWrites int
	acked     map[int]string // last acknowledged value of each item
}

const (
	rolledBack  = iota // the node whose disk is rolled back
	witnessNode        // the node that has the writes made after the snapshot
	offlineNode
)

// TestRecentRollbackIsDetected rolls a disk back to a very recent snapshot. The rollback is undetectable
// while the only node that saw later writes is down. Once that node restarts, its persisted state
// must reveal the rollback, and the stale replicas must be excluded from quorums until rebuilt.
func TestRecentRollbackIsDetected(t *testing.T) {
	long.Test(t)
	runCase := func(name string, wantDetected bool, scenario func(r *rollbackCluster) *vfs.MemFS) {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := &rollbackCluster{scriptedCluster: newScriptedClusterOfSize(t, 3, 0, nil, func(*cluster) {}), acked: map[int]string{}}
				for i := range 30 {
					r.put(fmt.Sprint("item-", i))
				}
				r.c.crash(offlineNode, 0)
				r.writeFor(time.Second)
				image := scenario(r)
				r.c.crash(rolledBack, 0)
				r.c.crash(witnessNode, 0)
				if image != nil {
					r.c.members[rolledBack].disk.replace(image)
				}
				time.Sleep(time.Second)
				r.restartAndCheck(wantDetected)
			})
		})
	}
	for _, age := range []time.Duration{50 * time.Millisecond, 300 * time.Millisecond, time.Second, 2 * time.Second, 5 * time.Second} {
		runCase(age.String(), true, func(r *rollbackCluster) *vfs.MemFS {
			image := r.c.members[rolledBack].disk.snapshot(100)
			r.writeFor(age)
			return image
		})
	}
	runCase("one write", true, func(r *rollbackCluster) *vfs.MemFS {
		time.Sleep(time.Second)
		image := r.c.members[rolledBack].disk.snapshot(100)
		r.writeOne(rolledBack)
		time.Sleep(200 * time.Millisecond)
		return image
	})
	runCase("no write", false, func(r *rollbackCluster) *vfs.MemFS {
		time.Sleep(time.Second)
		image := r.c.members[rolledBack].disk.snapshot(0)
		time.Sleep(10 * time.Second)
		return image
	})
	runCase("crashes without rollback", false, func(r *rollbackCluster) *vfs.MemFS {
		for range 5 {
			r.c.crash(rolledBack, 0)
			r.c.crash(witnessNode, 0)
			r.must(r.c.start(rolledBack))
			r.must(r.c.start(witnessNode))
			r.must(r.c.awaitReady(healTimeout, []int{rolledBack, witnessNode}))
			r.writeFor(300 * time.Millisecond)
		}
		return nil
	})
}

// restartAndCheck restarts the nodes, the witness last. No rollback may be detected before the
// witness returns. The argument states whether one must be detected afterward.
func (r *rollbackCluster) restartAndCheck(wantDetected bool) {
	r.Helper()
	r.must(r.c.start(offlineNode))
	r.must(r.c.start(rolledBack))
	r.must(r.c.awaitReady(healTimeout, []int{rolledBack, offlineNode}))
	// New writes on the rolled-back node must not mask the missing ones, even after another crash.
	before := r.acked
	r.acked = map[int]string{}
	r.writeForVia(time.Second, rolledBack, offlineNode)
	r.c.crash(rolledBack, 0)
	r.must(r.c.start(rolledBack))
	r.must(r.c.awaitReady(healTimeout, []int{rolledBack, offlineNode}))
	if r.rollbackDetected() {
		r.Error("a rollback was detected before the witness restarted")
	}
	r.must(r.c.start(witnessNode))
	r.must(r.c.awaitReady(healTimeout, r.activeNodes()))
	if r.rollbackDetected() != wantDetected {
		r.Errorf("rollback detected: %v, want %v", r.rollbackDetected(), wantDetected)
	}
	for _, acked := range []map[int]string{before, r.acked} {
		r.await("all owners have all writes", twoRoundsTimeout, func() error { return r.checkAcked(acked) })
	}
	r.await("copies are rebuilt", twoRoundsTimeout, func() error {
		for _, c := range r.store(rolledBack).WatermarkStore().All() {
			if c.Rebuilding {
				return fmt.Errorf("%+v", c)
			}
		}
		return nil
	})
}

func (r *rollbackCluster) rollbackDetected() bool {
	return strings.Contains(r.c.trace.String(), rollbackLogMessage)
}

// writeFor writes for duration d, alternating between the two running nodes.
func (r *rollbackCluster) writeFor(d time.Duration) { r.writeForVia(d, rolledBack, witnessNode) }

func (r *rollbackCluster) writeForVia(d time.Duration, via ...int) {
	for deadline := time.Now().Add(d); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		r.writeOne(via[r.numWrites%len(via)])
	}
}

// writeOne writes a new sibling of the next item at W=2, through the given node.
func (r *rollbackCluster) writeOne(via int) {
	r.numWrites++
	i, value := r.numWrites%len(r.keys), fmt.Sprint("value ", r.numWrites)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, err := r.c.kv(via).Put(ctx, &pb.PutRequest{
		Bucket: "default", Key: &pb.ItemKey{PartitionKey: r.keys[i].Partition}, Value: []byte(value),
		Options: &pb.WriteOptions{W: replicaCountLevel(2), Mode: quorumMode(true)},
	})
	if err == nil {
		r.acked[i] = value
	}
}

// checkAcked returns an error if any owner is missing an acknowledged write.
func (r *rollbackCluster) checkAcked(acked map[int]string) error {
	for i, want := range acked {
		for _, at := range r.owners(r.keys[i]) {
			if !slices.ContainsFunc(r.state(at, r.keys[i]).Versions, func(v causal.Version) bool { return string(v.Value) == want }) {
				return fmt.Errorf("%s lacks %q of %s", nodeName(at), want, r.keys[i].Partition)
			}
		}
	}
	return nil
}

// TestRecentRollbackUnderFaults rolls one node's disk back to a recent snapshot amid other faults.
// Every write that two replicas acknowledged must survive.
func TestRecentRollbackUnderFaults(t *testing.T) {
	long.Test(t)
	runSeeds(t, min(*numSeedsFlag, 20), func(p *Plan) bool { return len(p.TopologyChanges) == 0 },
		(*Plan).AddRecentRollback)
}

// TestRebuildWithCorruptPeer rolls back one owner's disk while another owner has corrupt items. The
// two repairs must not block each other, although the first owner needs a full anti-entropy
// exchange with the second, and the second needs the state of every other owner.
func TestRebuildWithCorruptPeer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newScriptedClusterOfSize(t, 3, 0, nil, func(*cluster) {})
		for i := range 8 {
			r.put(fmt.Sprint("item-", i))
		}
		image := r.c.members[rolledBack].disk.snapshot(100)
		r.put("late")
		r.c.crash(rolledBack, 0)
		r.c.members[rolledBack].disk.replace(image)
		for _, k := range r.keys {
			r.must(r.store(witnessNode).FaultInjector().InjectCorruption(context.Background(), k))
		}
		r.must(r.c.start(rolledBack))
		r.must(r.c.awaitReady(healTimeout, r.activeNodes()))
		r.await("all replicas are repaired", twoRoundsTimeout, func() error {
			for _, i := range r.activeNodes() {
				for _, c := range r.store(i).WatermarkStore().All() {
					if c.Rebuilding {
						return fmt.Errorf("%s is rebuilding %+v", nodeName(i), c)
					}
				}
				for _, k := range r.keys {
					if got, err := r.store(i).Get(context.Background(), k); err != nil || len(got.Versions) != 1 {
						return fmt.Errorf("%s has %v of %s: %w", nodeName(i), got.Versions, k.Partition, err)
					}
				}
			}
			return nil
		})
	})
}
