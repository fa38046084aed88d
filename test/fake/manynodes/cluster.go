package manynodes

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
)

// Cluster is an immutable fake cluster.
type Cluster struct {
	epoch *ring.Epoch
	nodes []client.NodeStatus
	now   time.Time
	// versions holds the siblings returned for every key.
	versions []client.Version
}

// Now returns the cluster's fixed time.
func (c *Cluster) Now() time.Time { return c.now }

// New returns a fake cluster that is rebalancing for a joining node.
func New(nodes, partitions int) (*Cluster, error) {
	c := &Cluster{now: time.Date(2026, 3, 14, 15, 9, 26, 0, time.UTC)}
	c.versions = siblings(c.now)
	members := make([]ring.Member, nodes)
	for i := range members {
		binary.BigEndian.PutUint64(members[i].ID[:], uint64(i+1)*0x9e3779b97f4a7c15)
		members[i].Zone, members[i].Weight = fmt.Sprintf("eu-central/rack-%d", i%5+1), 1
	}
	plan := ring.PlanInput{
		Members: members[:nodes-1], Partitions: partitions, Replicas: min(nodes-1, ring.MaxReplicas), Version: 1,
	}
	before, err := ring.Plan(plan)
	if err != nil {
		return nil, err
	}
	plan.Members, plan.Previous, plan.Version = members, before, 2
	after, err := ring.Plan(plan)
	if err != nil {
		return nil, err
	}
	if c.epoch, err = ring.Genesis(before).Begin(after); err != nil {
		return nil, err
	}
	for i, m := range members {
		c.nodes = append(c.nodes, fakeNode(i, m))
	}
	return c, nil
}

// fakeNode returns the status of node i. One node in 50 is dead, and some have minor problems.
func fakeNode(i int, m ring.Member) client.NodeStatus {
	host := fmt.Sprintf("10.0.%d.%d", i/250, i%250+1)
	n := client.NodeStatus{
		ID: m.ID, Name: fmt.Sprintf("starling-eu-central-%03d", i+1), Zone: m.Zone, Liveness: client.Alive,
		Ready: true, Member: true, Version: "1.4.2",
		ClientAddr: host + ":7400", PeerAddr: host + ":7401", GossipAddr: host + ":7402", HTTPAddr: host + ":7403",
		Latency: time.Duration(300+i%90*11) * time.Microsecond,
		Lag: &client.Lag{
			Severity: client.Green, Worst: &client.PartitionLag{
				N: 3, Partition: i, Age: time.Duration(2+i%40) * time.Second,
			},
		},
	}
	switch {
	case i%50 == 3:
		n.Liveness, n.Ready, n.Lag, n.Silent = client.Dead, false, nil, time.Duration(i+70)*time.Second
		n.HintsWaiting, n.HintBytesWaiting, n.OldestHint = uint64(i)*977+12, uint64(i)*1_234_567+4096, n.Silent
	case i%50 == 17:
		n.Liveness, n.Ready, n.Silent = client.Suspect, false, 3*time.Second
	case i%20 == 4:
		n.Lag.Severity, n.Lag.Worst.Age = client.Yellow, 47*time.Minute
		n.Lag.Findings = []client.LagFinding{
			{
				Severity: client.Yellow, What: "the oldest watermark is 47m0s old",
				Why: "starling-eu-central-004 does not answer",
			},
		}
	case i%100 == 9:
		n.Reason = "rejecting writes: the disk has 811 MiB free, and 1024 MiB are kept in reserve"
	}
	return n
}

// NodeNames returns the names of all nodes.
func (c *Cluster) NodeNames() (names []string) {
	for _, n := range c.nodes {
		names = append(names, n.Name)
	}
	return names
}

// Status returns the first node's view. It computes ownership shares as a real node does.
func (c *Cluster) Status(context.Context, ...client.CallOption) (*client.Status, error) {
	s := &client.Status{
		Cluster: "webshop", ClusterID: make([]byte, 16), Epoch: c.epoch.Number, Partitions: c.epoch.Partitions(),
		Node: c.nodes[0].ID, Version: "1.4.2", Time: c.now,
		Nodes: slices.Clone(c.nodes),
	}
	for i := range s.Nodes {
		s.Nodes[i].Partitions, s.Nodes[i].Share = c.epoch.Base.Share(s.Nodes[i].ID, 3)
	}
	for p := range 40 {
		s.Lags = append(s.Lags, client.PartitionLag{
			N: 3, Partition: 97 * p % s.Partitions, Age: time.Duration(2400-p) * time.Second,
			Reason: "an owner does not answer",
		})
	}
	return s, nil
}

// Ring returns the current epoch with all nodes and buckets.
func (c *Cluster) Ring(ctx context.Context, _ ...client.CallOption) (*client.Ring, error) {
	buckets, err := c.ListBuckets(ctx)
	r := &client.Ring{Number: c.epoch.Number, Epoch: c.epoch, Buckets: buckets, Time: c.now}
	for _, n := range c.nodes {
		r.Nodes = append(r.Nodes, client.RingNode{
			ID: n.ID, Name: n.Name, Zone: n.Zone, ClientAddr: n.ClientAddr, Liveness: n.Liveness,
		})
	}
	return r, err
}

// DescribeRing returns the current rebalance and a long history of earlier ones.
func (c *Cluster) DescribeRing(context.Context, ...client.CallOption) (*client.RingDescription, error) {
	d := &client.RingDescription{
		Epoch: c.epoch.Number, Layout: 1, NextLayout: 2, Moving: true, Partitions: c.epoch.Partitions(),
		Missing: []string{c.nodes[3].Name},
		Staged: []client.RingChange{
			{Kind: client.AddNode, Node: c.nodes[len(c.nodes)-1].Name, Zone: c.nodes[len(c.nodes)-1].Zone, Weight: 1},
		},
		Waiting: []string{c.nodes[len(c.nodes)-1].Name + " fetches 12 of 31 ranges"},
	}
	for i, n := range c.nodes {
		m := client.RingMember{ID: n.ID, Name: n.Name, Zone: n.Zone, Weight: 1, Partitions: 25, NextPartitions: 24}
		if n.Liveness == client.Alive {
			m.Progress = &client.MoveProgress{
				Ranges: 31, RangesDone: i % 32, Bytes: uint64(i) << 27, BytesLeft: uint64(31-i%32) << 27,
				TimeLeft: 7 * time.Minute,
			}
		}
		d.Members = append(d.Members, m)
	}
	for i := range 64 {
		d.History = append(d.History, client.RingEvent{
			Epoch: uint64(i), Kind: client.RingEventKind(i%2 + 1), FromLayout: 1, ToLayout: 2,
			Time:  c.now.Add(time.Duration(i-64) * time.Hour),
			Added: []string{c.nodes[i%len(c.nodes)].Name}, Removed: []string{c.nodes[(i+1)%len(c.nodes)].Name},
		})
	}
	return d, nil
}

// PlanChanges returns a plan with one entry per node.
func (c *Cluster) PlanChanges(context.Context, ...client.CallOption) (*client.RingPlan, error) {
	p := &client.RingPlan{
		ID: "6f0c3f2a9d3b7e11", PartitionsBefore: c.epoch.Partitions(), Partitions: c.epoch.Partitions(),
		ByN: []client.PlannedN{{N: 3, Moves: 25}},
	}
	for _, n := range c.nodes {
		p.ByN[0].Nodes = append(p.ByN[0].Nodes,
			client.PlannedNode{Name: n.Name, Zone: n.Zone, Before: 25, After: 24, ShareBefore: .002, ShareAfter: .0019})
	}
	return p, nil
}

// Hints returns pending hints for the dead nodes.
func (c *Cluster) Hints(context.Context, ...client.CallOption) (*client.Hints, error) {
	h := &client.Hints{}
	for i, n := range c.nodes {
		if n.Liveness != client.Dead {
			continue
		}
		h.Missing = append(h.Missing, n.Name)
		for k := range min(len(c.nodes)-1, 12) {
			holder := c.nodes[(i+k+1)%len(c.nodes)]
			h.Hints = append(h.Hints, client.HintStatus{
				Holder: holder.Name, HolderID: holder.ID, Target: n.Name, TargetID: n.ID, Items: 977, Bytes: 1 << 20,
				Oldest: n.Silent,
			})
		}
	}
	return h, nil
}

// ForecastSelfHealing fails as it does on a release without forecasts.
func (c *Cluster) ForecastSelfHealing(context.Context, ...client.CallOption) (*client.HealingForecast, error) {
	return nil, client.ErrUnsupported
}
