package doctor

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
)

func TestPlacementFindings(t *testing.T) {
	spread := client.Datacenters{"eu": 2, "us": 2, "ap": 1}
	for _, test := range []struct {
		nodes   string
		buckets []client.Bucket
		want    []string // a prefix of each finding
	}{
		{"eu eu eu", []client.Bucket{{Name: "a", N: 3}, {Name: "b", N: 3}}, []string{
			"ok N=3 (buckets a, b): quorum survives 1 node failure",
		}},
		{"eu eu eu", []client.Bucket{{Name: "a", N: 3}, {Name: "b", N: 3, W: client.All}}, []string{
			"ok N=3 (buckets a, b): quorum survives 1 node failure; however, the default R or W of bucket b needs every replica",
		}},
		{"eu eu eu us us us", []client.Bucket{{Name: "a", N: 3}, {Name: "b", N: 6, W: client.LocalQuorum}}, []string{
			`look N=3 (bucket a): quorum survives 1 node failure, fails without "eu" or "us"; local_quorum in "eu" survives no node`,
			`ok N=6 (bucket b): quorum survives 2 node failures, fails without "eu" or "us"; local_quorum in "eu" survives 1 node`,
			`look losing "eu" or "us" leaves no majority`,
		}},
		{"eu eu us us ap", []client.Bucket{{Name: "a", N: 3}, {Name: "b", N: 5, Datacenters: spread, R: client.LocalQuorum}}, []string{
			`ok N=3 (bucket a): quorum survives 1 node failure, survives losing "ap" or "eu" or "us";`,
			"look ap=1,eu=2,us=2 (bucket b)",
		}},
		{"eu eu us us ap", []client.Bucket{
			{Name: "a", N: 5, Datacenters: spread, Conflict: client.ConflictLinearizable},
			{Name: "_transactions", N: 2, Datacenters: client.Datacenters{"eu": 2}, Internal: true},
		}, []string{
			"ok ap=1,eu=2,us=2 (bucket a)",
			`ok eu=2 (bucket _transactions): quorum survives no node failure, survives losing "ap" or "us", fails without "eu"; losing "eu" loses data`,
			`look losing "eu" blocks transactions and locked items in bucket a,`,
		}},
	} {
		in := ring.PlanInput{Partitions: 64, Version: 1}
		for datacenter := range strings.FieldsSeq(test.nodes) {
			in.Replicas++
			in.Members = append(in.Members, ring.Member{ID: ring.NodeID{byte(in.Replicas)}, Zone: datacenter + "/a", Weight: 1})
		}
		layout, err := ring.Plan(in)
		if err != nil {
			t.Fatal(err)
		}
		got := checkPlacements(&clusterState{layout: layout, buckets: test.buckets})
		if len(got) != len(test.want) {
			t.Fatalf("%s: got %+v, want %q", test.nodes, got, test.want)
		}
		for i, f := range got {
			if line := f.State + " " + f.Message; !strings.HasPrefix(line, test.want[i]) {
				t.Errorf("%s: got %q, want the prefix %q", test.nodes, line, test.want[i])
			}
		}
	}
}
