package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// reweightLayout plans a layout in which one node has a larger share.
func (c *cluster) reweightLayout(base *ring.Layout, node ring.NodeID) *ring.Layout {
	c.t.Helper()
	members := slices.Clone(base.Members())
	for i := range members {
		if members[i].ID == node {
			members[i].Weight *= 3
		}
	}
	l, err := ring.Plan(ring.PlanInput{
		Members: members, Partitions: base.Partitions(), Replicas: base.Replicas(), Previous: base, Version: base.Version() + 1,
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return l
}

// nodesStoring returns the nodes that store a version of an item.
func (c *cluster) nodesStoring(k storage.Key) (out []ring.NodeID) {
	c.t.Helper()
	for i := range c.Size() {
		s, err := c.Node(i).Store().Get(context.Background(), k)
		if err != nil {
			c.t.Fatal(err)
		}
		if len(s.Versions) > 0 {
			out = append(out, c.ID(i))
		}
	}
	return out
}

func (c *cluster) propagateEpoch(at int, e *ring.Epoch, err error) *ring.Epoch {
	c.t.Helper()
	if err == nil {
		err = hooks(c.Node(at)).DeliverEpoch(context.Background(), e)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	c.Eventually(fmt.Sprintf("all nodes have learnt epoch %d", e.Number), func() bool {
		for i := range c.Size() {
			if c.Node(i).Epoch().Number < e.Number {
				return false
			}
		}
		return true
	})
	return e
}

// checkStreamingEligibility checks that a range streaming request succeeds only if a next owner sends it to
// a current owner at the current epoch.
func (c *cluster) checkStreamingEligibility(joint *ring.Epoch) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	refused, served := 0, 0
	for p := range joint.Partitions() {
		old, next := joint.Owners(p, 3), joint.NextOwners(p, 3)
		for from := range c.Size() {
			if !joint.Moves(p, 3) || slices.Contains(old, c.ID(from)) {
				continue
			}
			fetch := func(to ring.NodeID, epoch uint64) error { return hooks(c.Node(from)).FetchFirstPage(ctx, to, epoch, p) }
			if err := fetch(old[0], joint.Number-1); err == nil {
				c.t.Fatalf("a page of partition %d was served for a stale epoch", p)
			}
			if err := fetch(old[0], joint.Number); (err == nil) != slices.Contains(next, c.ID(from)) {
				c.t.Fatalf("a page of partition %d for node %d, of owners %v and %v: %v", p, from, old, next, err)
			} else if err == nil {
				served++
			}
			for _, to := range next {
				if to != c.ID(from) && !slices.Contains(old, to) {
					refused++
					if fetch(to, joint.Number) == nil {
						c.t.Fatalf("a page of partition %d was served by a node that has not streamed it yet", p)
					}
				}
			}
		}
		if served > 5 && refused > 5 {
			return
		}
	}
	if served == 0 {
		c.t.Fatal("no page was served")
	}
}

// A full rebalance: the new owners stream their ranges, one across a restart, and report
// completion. After the commit the former owners drop the ranges, so every item is only on its
// owners.
func TestRebalanceStreamsAndDropsRanges(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{ManualRebalance: true})
	var keys []storage.Key
	id := c.lookUpBucket(0, "default").GetId()
	for i := range 300 {
		k := key(fmt.Sprint("item-", i), "")
		c.put(i%c.Size(), &pb.PutRequest{
			Bucket: "default", Key: k, Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll},
		})
		keys = append(keys, storage.Key{
			Bucket: id, Token: uint64(ring.TokenOf(id, k.GetPartitionKey())), Partition: k.GetPartitionKey(), Sort: k.GetSortKey(),
		})
	}
	genesis := c.Node(0).Epoch()
	joint, err := genesis.Begin(c.reweightLayout(genesis.Base, c.ID(2)))
	c.propagateEpoch(0, joint, err)
	c.checkStreamingEligibility(joint)
	c.Crash(2) // this node receives most of the moving ranges
	c.startAndWaitReady(2)
	c.Eventually("nothing blocks the commit", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		return len(hooks(c.Node(1)).RebalanceBlockers(ctx)) == 0
	})
	moved := 0
	for _, k := range keys {
		p := joint.PartitionOf(ring.Token(k.Token))
		if !joint.Moves(p, 3) {
			continue
		}
		holders := c.nodesStoring(k)
		for _, owner := range joint.NextOwners(p, 3) {
			if slices.Contains(holders, owner) && !slices.Contains(joint.Owners(p, 3), owner) {
				moved++
			}
		}
	}
	if moved == 0 {
		t.Fatal("no item has moved")
	}
	committed, err := joint.Commit()
	c.propagateEpoch(1, committed, err)
	c.EventuallyWithin(3*time.Minute, "all items are on their owners, and nowhere else", func() bool {
		for _, k := range keys {
			owners := slices.Clone(committed.Owners(committed.PartitionOf(ring.Token(k.Token)), 3))
			holders := c.nodesStoring(k)
			slices.SortFunc(owners, ring.NodeID.Compare)
			slices.SortFunc(holders, ring.NodeID.Compare)
			if !slices.Equal(owners, holders) {
				return false
			}
		}
		return true
	})
	for i := range 300 {
		c.checkValues(i%c.Size(), "default", key(fmt.Sprint("item-", i), ""), fmt.Sprint(i))
	}
	if p := hooks(c.Node(2)).StreamingProgress(); len(p.ActiveSources) > 0 || p.CompletedRanges != p.PlannedRanges {
		t.Errorf("node 2: %+v", p)
	}
	if p := hooks(c.Node(2)).InitialRebalanceProgress(); p.GetRanges() != 0 {
		t.Errorf("initial progress of a node with nothing to stream: %v", p)
	}
	marks, err := c.Node(2).Store().TransferLog().Completed()
	for _, m := range marks {
		err = errors.Join(err, c.Node(2).Store().TransferLog().Delete(context.Background(), m.Transfer))
	}
	if p := hooks(c.Node(2)).InitialRebalanceProgress(); err != nil || p.GetRanges() == 0 || p.GetRangesDone() != 0 {
		t.Errorf("initial progress of a node with ranges to stream: %v, %v", p, err)
	}
}

// Only live nodes are asked for rebalance progress. A partitioned node would delay each poll by a
// request timeout.
func TestDeadNodesAreNotAskedForProgress(t *testing.T) {
	long.Test(t)
	const isolated, timeout = 4, time.Minute
	c := newParallelCluster(t, testcluster.Options{ManualRebalance: true, Configure: func(i int, cfg *config.Config) {
		withFewPartitions(i, cfg)
		cfg.RequestTimeout = timeout
	}})
	c.Isolate(isolated)
	c.Eventually("n5 is dead", func() bool { return c.Liveness(isolated, 0) == pb.Liveness_LIVENESS_DEAD })
	// Peers learn the epoch from the poll, so they have streamed nothing yet.
	c.deliverEpoch(c.jointEpochForLeave(3, 1), 0)
	began := time.Now()
	if len(hooks(c.Node(0)).RebalanceBlockers(t.Context())) == 0 {
		t.Error("the rebalance has no blockers")
	}
	if took := time.Since(began); took >= timeout {
		t.Errorf("a dead node delayed the progress poll by %v", took)
	}
}
