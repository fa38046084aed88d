package client

import (
	"fmt"
	"slices"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func TestAllowanceFollowsEachDatacenter(t *testing.T) {
	const near, far = 80 * time.Millisecond, 800 * time.Millisecond
	for _, tc := range []struct {
		home, dead, bucket string
		level              Level
		want               time.Duration
	}{
		{"eu", "", "plain", LocalQuorum, 0},
		{"eu", "", "plain", Quorum, near},
		{"eu", "ap", "plain", Quorum, near},
		{"eu", "us", "plain", Quorum, far},
		{"eu", "", "plain", EachQuorum, far},
		{"eu", "", "linear", Quorum, far},
		{"ap", "", "plain", Quorum, far}, // the round trips are those from eu
		{"", "", "plain", Quorum, far},
	} {
		d := &discovery{datacenter: tc.home}
		d.topology.Store(topologySeenFromEU(t, tc.dead))
		to := routeTarget{bucket: tc.bucket, partitionKey: []byte("k"), level: callLevel{requested: tc.level, write: true}}
		if got := d.allowance(to); got != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
		if got := d.nodeAllowance("ap:2"); tc.home != "ap" && got != far {
			t.Errorf("%+v: an attempt in ap gets %v", tc, got)
		}
	}
}

// topologySeenFromEU has one node each in eu, us (20 ms away) and ap (200 ms away).
func topologySeenFromEU(t *testing.T, dead string) *topology {
	reply := &pb.RingResponse{Buckets: []*pb.Bucket{
		{Name: "plain", Id: 1, N: 3}, {Name: "linear", Id: 2, N: 3, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR},
	}}
	plan := ring.PlanInput{Partitions: 16, Replicas: 3, Version: 1}
	for i, name := range []string{"eu", "us", "ap"} {
		m := ring.Member{ID: ring.NodeID{byte(i + 1)}, Zone: name + "/a", Weight: 1}
		n := &pb.NodeAddress{
			Id: m.ID[:], Zone: m.Zone, ClientAddr: fmt.Sprint(name, ":", i), Liveness: pb.Liveness_LIVENESS_ALIVE,
			RoundTripUs: []int64{0, 20_000, 200_000}[i],
		}
		if name == dead {
			n.Liveness = pb.Liveness_LIVENESS_DEAD
		}
		plan.Members, reply.Nodes = append(plan.Members, m), append(reply.Nodes, n)
	}
	layout, err := ring.Plan(plan)
	if err != nil {
		t.Fatal(err)
	}
	reply.Epoch = ring.AppendEpoch(nil, ring.Genesis(layout))
	top, err := newTopology(reply, nil)
	if err != nil {
		t.Fatal(err)
	}
	return top
}

func TestDirectReadPrefersTheNearerDatacenter(t *testing.T) {
	top := topologySeenFromEU(t, "")
	var owners []ownerCandidate
	for _, node := range slices.Backward(top.nodes) {
		owners = append(owners, ownerCandidate{nodeRoute: node, allowance: top.allowanceBetween("eu", node.datacenter)})
	}
	slices.SortStableFunc(owners, byProximity("eu"))
	if got := owners[1].datacenter; got != "us" {
		t.Errorf("the second owner is in %s, want us", got)
	}
}
