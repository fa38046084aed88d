package integration

import (
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A second datacenter thins three replicas to two and one, and the plan says what that costs.
func TestPlanWarnsOfThinnedReplicas(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 4, Configure: func(_ int, c *config.Config) { c.Zone = "eu/1" }})
		_, err := c.Admin(0).StageChanges(t.Context(), &pb.StageChangesRequest{Changes: []*pb.RingChange{
			{Kind: pb.RingChange_KIND_ZONE, Node: c.Name(2), Zone: "us/1"},
			{Kind: pb.RingChange_KIND_ZONE, Node: c.Name(3), Zone: "us/1"},
		}})
		if err != nil {
			t.Fatal(err)
		}
		plan, err := c.Admin(0).PlanChanges(t.Context(), &pb.PlanChangesRequest{})
		if err != nil {
			t.Fatal(err)
		}
		want := []string{`N=3: quorum survives 1 node failure, fails without "eu" or "us"; ` +
			`local_quorum in "eu" survives no node failure; local_quorum in "us" survives no node failure`}
		if !slices.Equal(plan.GetFaultTolerance(), want) {
			t.Errorf("got the fault tolerance %q, want %q", plan.GetFaultTolerance(), want)
		}
		warnings := strings.Join(plan.GetWarnings(), "\n")
		for _, want := range []string{
			`bucket "default" will tolerate fewer failures: local_quorum in "eu" survives no node failure (now: survives 1`,
			`losing "us" will leave no majority`,
		} {
			if !strings.Contains(warnings, want) {
				t.Errorf("the warnings lack %q:\n%s", want, warnings)
			}
		}
	})
}
