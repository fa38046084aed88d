package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// smallPartitionCount is large enough that a rebalance moves some partitions but not all.
const smallPartitionCount = 16

func withFewPartitions(_ int, cfg *config.Config) { cfg.Partitions = smallPartitionCount }

// deliverEpoch delivers an epoch to the given nodes, as gossip would.
func (c *cluster) deliverEpoch(e *ring.Epoch, nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		err := hooks(c.Node(i)).DeliverEpoch(ctx, e)
		cancel()
		if err != nil {
			c.t.Fatalf("%s: deliver epoch %d: %v", c.Name(i), e.Number, err)
		}
	}
}

// runningNodes returns the indexes of the running nodes, excluding the given ones.
func (c *cluster) runningNodes(except ...int) (out []int) {
	for i := range c.Size() {
		if c.Node(i) != nil && !slices.Contains(except, i) {
			out = append(out, i)
		}
	}
	return out
}

// jointEpochForLeave returns the joint epoch in which one node gives its partitions to the others. A factor
// above 1 also splits each partition.
func (c *cluster) jointEpochForLeave(leaving, splitFactor int) *ring.Epoch {
	c.t.Helper()
	stable := c.Node(c.runningNodes()[0]).Epoch()
	previous, version := stable.Base, stable.Base.Version()+1
	if splitFactor > 1 {
		var err error
		if previous, err = ring.Split(previous, splitFactor*previous.Partitions(), version); err != nil {
			c.t.Fatal(err)
		}
		version++
	}
	members := slices.DeleteFunc(slices.Clone(stable.Base.Members()),
		func(m ring.Member) bool { return m.ID == c.ID(leaving) })
	next, err := ring.Plan(ring.PlanInput{
		Members: members, Partitions: previous.Partitions(), Replicas: min(stable.Base.Replicas(), len(members)), Version: version, Previous: previous,
	})
	if err != nil {
		c.t.Fatal(err)
	}
	joint, err := stable.Begin(next)
	if err != nil {
		c.t.Fatal(err)
	}
	return joint
}

// keysByMovement returns count keys of the default bucket whose partitions change owners in e at N=3, or
// keep their owners if moves is false.
func (c *cluster) keysByMovement(e *ring.Epoch, moves bool, count int) (out []*pb.ItemKey) {
	bucket := c.lookUpBucket(c.runningNodes()[0], "default").GetId()
	for i := 0; len(out) < count; i++ {
		k := key(fmt.Sprintf("moving-%v-%d", moves, i), "")
		if e.Moves(e.PartitionOf(ring.TokenOf(bucket, k.GetPartitionKey())), 3) == moves {
			out = append(out, k)
		}
	}
	return out
}

// jointOwners returns the owners of a key in the base layout and in the next layout.
func (c *cluster) jointOwners(e *ring.Epoch, bucket uint64, k *pb.ItemKey) (base, next []int) {
	p := e.PartitionOf(ring.TokenOf(bucket, k.GetPartitionKey()))
	for i := range c.Size() {
		if slices.Contains(e.Owners(p, 3), c.ID(i)) {
			base = append(base, i)
		}
		if slices.Contains(e.NextOwners(p, 3), c.ID(i)) {
			next = append(next, i)
		}
	}
	return base, next
}

var (
	strictWrite = &pb.WriteOptions{W: levelQuorum, Mode: pb.QuorumMode_QUORUM_MODE_STRICT}
	strictRead  = &pb.ReadOptions{R: levelQuorum, Mode: pb.QuorumMode_QUORUM_MODE_STRICT}
)

func (c *cluster) checkQuorumRead(by int, k *pb.ItemKey, want string) {
	c.t.Helper()
	if got := valuesOf(c.get(by, &pb.GetRequest{Key: k, Options: strictRead}).GetVersions()); !slices.Equal(got, []string{want}) {
		c.t.Errorf("%q through %s: %q, want %q", k.GetPartitionKey(), c.Name(by), got, want)
	}
}

// checkQuorumReadOnAllNodes checks the value of each key with a strict quorum read through every
// running node.
func (c *cluster) checkQuorumReadOnAllNodes(want string, keys []*pb.ItemKey) {
	c.t.Helper()
	for _, k := range keys {
		for _, i := range c.runningNodes() {
			c.checkQuorumRead(i, k, want)
		}
	}
}

// checkScanOnAllNodes checks that a scan finds every key once.
func (c *cluster) checkScanOnAllNodes(e *ring.Epoch, keys []*pb.ItemKey) {
	c.t.Helper()
	for _, i := range c.runningNodes() {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		stream, err := c.KV(i).Scan(ctx, &pb.ScanRequest{Options: strictRead})
		seen := map[string]int{}
		progress := 0.0
		for err == nil {
			var page *pb.ScanResponse
			if page, err = stream.Recv(); err == nil {
				for _, item := range page.GetItems() {
					seen[string(item.GetKey().GetPartitionKey())]++
				}
				if page.GetProgress() < progress {
					c.t.Errorf("progress %v after %v", page.GetProgress(), progress)
				}
				progress = page.GetProgress()
			}
		}
		cancel()
		if !errors.Is(err, io.EOF) || progress != 1 {
			c.t.Errorf("scan by %s at epoch %d: %v, progress %v", c.Name(i), e.Number, err, progress)
		}
		for _, k := range keys {
			if n := seen[string(k.GetPartitionKey())]; n != 1 {
				c.t.Errorf("scan by %s at epoch %d: %d times %q", c.Name(i), e.Number, n, k.GetPartitionKey())
			}
		}
	}
}
