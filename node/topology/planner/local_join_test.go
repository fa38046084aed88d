package planner

import (
	"fmt"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// viewWithoutDatacenter returns a 3 + 3 + 3 bucket on the datacenters a, b and c, of which c is down.
func viewWithoutDatacenter(t *testing.T, nodesEach, zonesEach int) *View {
	v, in := new(View), ring.PlanInput{Partitions: 256, Replicas: ring.MaxReplicas, Version: 1}
	for i := range 3 * nodesEach {
		m := ring.Member{ID: ring.NodeID{byte(2 * (i + 1))}, Weight: 1, Zone: fmt.Sprintf("%c/%d", 'a'+i%3, i/3%zonesEach)}
		in.Members = append(in.Members, m)
		v.Nodes = append(v.Nodes, Node{ID: m.ID, Name: fmt.Sprint("n", i), Zone: m.Zone, Alive: i%3 != 2})
	}
	l, err := ring.Plan(in)
	if err == nil {
		v.Epoch, err = ring.Genesis(l).Begin(l.Renumber(2), ring.Resize{Bucket: 1, Made: 3, To: 9, Centers: ring.Centers{"a": 3, "b": 3, "c": 3}})
	}
	if err == nil {
		v.Epoch, err = v.Epoch.Commit()
	}
	if err != nil {
		t.Fatal(err)
	}
	v.Buckets = []Bucket{{ID: 1, Name: "b", N: 9, Group: v.Epoch.Column(1, 3), R: ring.LocalQuorum, W: ring.LocalQuorum}}
	return v
}

func TestJoinSparesDatacenterThatIsDown(t *testing.T) {
	for _, c := range []struct {
		nodesEach, zonesEach int
		zones                []string // of the new nodes
		wantPartitions       int      // of each, within a quarter
	}{
		{4, 1, []string{"a/0"}, 256 * 3 / 5},
		{6, 1, []string{"a/0", "a/0", "b/0", "b/0"}, 256 * 3 / 8},
		{6, 3, []string{"a/0"}, 256 / 3},
		{6, 3, []string{"a/new"}, 256 * 3 / 7},
	} {
		v := viewWithoutDatacenter(t, c.nodesEach, c.zonesEach)
		for i, zone := range c.zones {
			n := Node{ID: ring.NodeID{byte(2*i + 1)}, Name: fmt.Sprint("new", i), Zone: zone, Alive: true, Ready: true}
			v.Nodes = append(v.Nodes, n)
			v.StagedChanges = append(v.StagedChanges, &pb.RingChange{Kind: pb.RingChange_KIND_ADD, NodeId: n.ID[:], Zone: zone, Weight: 1})
		}
		joint, err := v.PlanRebalance()
		if err == nil {
			_, err = ring.DecodeEpoch(ring.AppendEpoch(nil, joint))
		}
		if err != nil {
			t.Fatal(err)
		}
		if v.needsDownMembers(joint) {
			t.Errorf("%+v: the rebalance needs the datacenter that is down", c)
		}
		for _, id := range joint.Joining() {
			owned := 0
			for p := range joint.Partitions() {
				if joint.IsOwner(p, v.Buckets[0].Group, id) {
					owned++
				}
			}
			if 4*owned < 3*c.wantPartitions || 4*owned > 5*c.wantPartitions {
				t.Errorf("%+v: a new node owns %d partitions", c, owned)
			}
		}
	}
}

// After such a join, the best layout differs from the current one in all datacenters.
func TestReplacementSparesDatacenterThatIsDown(t *testing.T) {
	v := viewWithoutDatacenter(t, 6, 1)
	added := Node{ID: ring.NodeID{1}, Name: "added", Zone: "a/0", Alive: true, Ready: true}
	spare := Node{ID: ring.NodeID{3}, Name: "spare", Zone: "b/0", Alive: true, Ready: true}
	v.Nodes[1].Alive = false
	v.Nodes = append(v.Nodes, added, spare)
	for _, change := range []*pb.RingChange{
		{Kind: pb.RingChange_KIND_ADD, NodeId: added.ID[:], Zone: added.Zone, Weight: 1},
		{Kind: pb.RingChange_KIND_REPLACE, NodeId: v.Nodes[1].ID[:], WithId: spare.ID[:]},
	} {
		v.StagedChanges = []*pb.RingChange{change}
		joint, err := v.PlanRebalance()
		if err != nil {
			t.Fatal(err)
		}
		if v.needsDownMembers(joint) {
			t.Fatalf("%v needs the datacenter that is down", change.GetKind())
		}
		if v.Epoch, err = joint.Commit(); err != nil {
			t.Fatal(err)
		}
	}
}
