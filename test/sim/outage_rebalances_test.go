package sim

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

var outageRebalanceSeedsFlag = flag.Int("outage-rebalance-seeds", 3, "how many seeds TestOutageRebalanceSeeds runs")

// TestOutageRebalanceSeeds changes a 3 + 3 + 3 ring at local_quorum beside nodes that stay silent to the end.
func TestOutageRebalanceSeeds(t *testing.T) {
	long.Test(t)
	runScriptedSeeds(t, *outageRebalanceSeedsFlag, "writes across rebalances", 50, runOutageRebalanceSeed)
}

// outageCluster has node i in region i % 3. The nodes from nineReplicas on are spares.
type outageCluster struct {
	*scriptedCluster
	in     *injector
	rng    *rand.Rand
	tally  history.Tally
	silent []int

	mu    sync.Mutex
	acked []outageWrite
}

type outageWrite struct {
	key    storage.Key
	region string // empty for a write at level quorum
}

func runOutageRebalanceSeed(t *testing.T, seed uint64, tally history.Tally) {
	o := newOutageCluster(t, seed, tally)
	defer o.startWriters(seed)()
	time.Sleep(5 * time.Second)
	regions := o.rng.Perm(3)
	memberOf := func(region int) int { return region + 3*o.rng.IntN(3) }
	switch seed % 3 {
	case 0: // one node of each region
		dead := []int{memberOf(regions[0]), memberOf(regions[1]), memberOf(regions[2])}
		o.silence(dead...)
		o.rebalance(o.replacement(dead[0]), true)
		o.rebalance(o.replacement(dead[1]), true)
	case 1: // a region, and then another node
		o.silence(regions[0], regions[0]+3, regions[0]+6)
		o.rebalance(o.addition(regions[1]), true)
		dead := memberOf(regions[2])
		o.silence(dead)
		o.rebalance(o.replacement(dead), true)
	case 2: // a local quorum, which holds back only its own region
		o.silence(regions[0], regions[0]+3)
		o.rebalance(o.addition(regions[1]), true)
		o.rebalance(o.addition(regions[0]), false)
	}
}

func newOutageCluster(t *testing.T, seed uint64, tally history.Tally) *outageCluster {
	o := &outageCluster{rng: rand.New(rand.NewPCG(seed, 0)), tally: tally}
	messages := new(switchableTap)
	o.scriptedCluster = newScriptedClusterOfSize(t, nineReplicas, 3, messages.dispatch, func(c *cluster) {
		for i, m := range c.members {
			m.cfg.Zone, m.cfg.RepairInterval, m.cfg.PeerCompression = regionName(i%3)+"/z", 10*time.Minute, false
		}
	})
	o.in = newInjector(o.c, o.plan, o.c.trace, o.itemPlacement)
	local := &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_LOCAL_QUORUM}}
	_, err := o.c.admin(0).AlterBucket(t.Context(), &pb.AlterBucketRequest{Name: "default", R: local, W: local})
	o.must(err)
	o.rebalance(&pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "default", Datacenters: placed(3, 3, 3)}, true)
	// Writes get few more copies than their level needs, and only streaming adds any.
	var numWrites atomic.Uint64
	messages.set(func(m message) tapAction {
		isLost := m.hasKind("Write") && rand.NewPCG(seed, numWrites.Add(1)).Uint64()%4 == 0
		if !m.isReply && (isLost || slices.Contains(antiEntropyKinds, m.kind)) {
			return failRequest
		}
		return deliver
	})
	return o
}

// silence crashes the nodes, or cuts them off together, in which case they keep taking writes.
func (o *outageCluster) silence(nodes ...int) {
	o.silent = append(o.silent, nodes...)
	crashes := oneIn(o.rng, 3)
	for _, i := range nodes {
		if crashes {
			o.c.crash(i, 0)
		}
		for _, other := range nodesExcept(len(o.c.members), nodes) {
			o.setPartitioned(hostID(i), hostID(other), true)
		}
	}
	time.Sleep(15 * time.Second)
}

func (o *outageCluster) addition(region int) *pb.RingChange {
	o.in.activate(nineReplicas + region)
	return &pb.RingChange{Kind: pb.RingChange_KIND_ADD, Node: nodeName(nineReplicas + region)}
}

func (o *outageCluster) replacement(dead int) *pb.RingChange {
	return &pb.RingChange{Kind: pb.RingChange_KIND_REPLACE, Node: nodeName(dead), With: o.addition(dead % 3).GetNode()}
}

// rebalance applies a change, and checks the writes afterward. The plan must say whether the change will wait.
func (o *outageCluster) rebalance(change *pb.RingChange, wantCommit bool) {
	at := pick(o.rng, nodesExcept(nineReplicas, o.silent)...)
	admin, before := o.c.admin(at), o.c.runningNode(at).Epoch().Number
	var plan *pb.PlanChangesResponse
	o.await("the rebalance starts", time.Minute, func() error {
		_, err := admin.StageChanges(o.Context(), &pb.StageChangesRequest{WithdrawAll: true, Changes: []*pb.RingChange{change}})
		if err == nil {
			plan, err = admin.PlanChanges(o.Context(), &pb.PlanChangesRequest{})
		}
		if err == nil {
			_, err = admin.ApplyChanges(o.Context(), &pb.ApplyChangesRequest{})
		}
		return err
	})
	committed := false
	for start := time.Now(); !committed && time.Since(start) < 40*time.Second; time.Sleep(100 * time.Millisecond) {
		committed = o.c.runningNode(at).Epoch().Number == before+2
	}
	o.checkWrites(o.c.runningNode(at).Epoch())
	if warned := strings.Contains(fmt.Sprint(plan.GetWarnings()), "cannot finish"); warned == wantCommit {
		o.Errorf("%v beside %v: the plan's warnings are %q", change, o.silent, plan.GetWarnings())
	}
	if committed != wantCommit {
		o.Fatalf("%v beside %v: committed is %v, want %v", change, o.silent, committed, wantCommit)
	}
	if committed {
		o.await("the reachable nodes finish streaming", time.Minute, func() error { return o.checkStreamed(admin) })
		o.checkWrites(o.c.runningNode(at).Epoch())
	}
}

func (o *outageCluster) checkStreamed(admin pb.ClusterClient) error {
	view, err := admin.DescribeRing(o.Context(), &pb.DescribeRingRequest{})
	for _, m := range view.GetMembers() {
		if p := m.GetProgress(); p != nil && (p.GetEpoch() != view.GetEpoch() || p.GetRangesDone() < p.GetRanges()) {
			return fmt.Errorf("%s: %v", m.GetName(), p)
		}
	}
	return err
}

// startWriters creates items through each of the first members, with strict quorums.
func (o *outageCluster) startWriters(seed uint64) (stop func()) {
	ctx, cancel := context.WithCancel(o.Context())
	var writers sync.WaitGroup
	for i := range nineReplicas {
		writers.Go(func() {
			rng := rand.New(rand.NewPCG(seed, uint64(i+1)))
			for n := 0; sleep(ctx, time.Duration(rng.IntN(2000))*time.Millisecond) == nil; n++ {
				o.write(ctx, i, fmt.Append(nil, i, n), oneIn(rng, 3))
			}
		})
	}
	return func() {
		cancel()
		writers.Wait()
	}
}

func (o *outageCluster) write(ctx context.Context, via int, key []byte, overall bool) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	w := outageWrite{storage.Key{Bucket: o.bucketID, Token: uint64(ring.TokenOf(o.bucketID, key)), Partition: key}, regionName(via % 3)}
	options := &pb.WriteOptions{Mode: quorumMode(true)}
	if overall {
		options.W, w.region = quorum(), ""
	}
	if _, err := o.c.kv(via).Put(ctx, &pb.PutRequest{Key: &pb.ItemKey{PartitionKey: key}, Value: key, Options: options}); err == nil {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.acked = append(o.acked, w)
	}
}

// checkWrites fails if the running owners that lack an acknowledged write could answer a read at its level.
func (o *outageCluster) checkWrites(e *ring.Epoch) {
	o.mu.Lock()
	acked := slices.Clone(o.acked)
	o.mu.Unlock()
	for _, w := range acked {
		owners := e.Owners(e.PartitionOf(ring.Token(w.key.Token)), e.Column(o.bucketID, minReplicas))
		numOwners, lacking := 0, []string(nil)
		for i := range o.c.members {
			if !slices.Contains(owners, o.c.idOf(i)) || w.region != "" && w.region != regionName(i%3) {
				continue
			}
			numOwners++
			if n := o.c.runningNode(i); n != nil {
				state, err := n.Store().Get(o.Context(), w.key)
				if o.must(err); state.IsEmpty() {
					lacking = append(lacking, nodeName(i))
				}
			}
		}
		if 2*len(lacking) > numOwners {
			o.Fatalf("epoch %d: %v lack the item %q, which region %q acknowledged", e.Number, lacking, w.key.Partition, w.region)
		}
		o.tally.Count(history.NoExcuse, 1)
	}
}
