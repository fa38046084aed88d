package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestRemoveLostNode removes a dead node. The rebalance completes automatically if every
// acknowledged write has another copy. Otherwise the plan and the status name the command that
// unblocks it.
func TestRemoveLostNode(t *testing.T) {
	long.Test(t)
	t.Parallel()
	const items = 40
	linear := pb.ConflictPolicy_CONFLICT_POLICY_LINEAR
	for name, tc := range map[string]struct {
		buckets []*pb.Bucket
		command string // empty if the rebalance completes automatically
	}{
		"no loss": {buckets: []*pb.Bucket{
			{Name: "pairs", N: 2}, {Name: "linear", N: 2, Conflict: linear}, {Name: "read-all", N: 3, R: levelAll},
		}},
		"reads at one": {[]*pb.Bucket{{Name: "pairs", N: 2, R: levelOne, W: levelAll}}, "starling cluster skip n4"},
		"writes at one": {
			[]*pb.Bucket{{Name: "pairs", N: 2, R: levelAll, W: levelOne}}, "starling cluster skip n4 --accept-loss",
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newCluster(t, testcluster.Options{Nodes: 4, Configure: withFewPartitions})
				for _, b := range tc.buckets {
					c.createBucket(b)
					var options *pb.WriteOptions
					if b.GetW() == levelOne { // so that the survivors have all items
						options = &pb.WriteOptions{W: levelAll}
					}
					for i := range items {
						c.put(0, &pb.PutRequest{Bucket: b.GetName(), Key: key(fmt.Sprint(i), ""), Value: fmt.Append(nil, i), Options: options})
					}
				}
				c.crashPermanently(3)
				if err := c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_REMOVE, 3)); err != nil {
					t.Fatal(err)
				}
				hasAdvice := func(lines []string) bool {
					lines = slices.DeleteFunc(lines, func(l string) bool { return !strings.Contains(l, "cluster skip") })
					return tc.command == "" && len(lines) == 0 || len(lines) == 1 && tc.command != "" && strings.HasSuffix(lines[0], tc.command)
				}
				c.Eventually("the plan has the right advice", func() bool {
					plan, err := c.Admin(0).PlanChanges(t.Context(), &pb.PlanChangesRequest{})
					return err == nil && hasAdvice(plan.GetWarnings())
				})
				c.Eventually("the rebalance begins", func() bool {
					_, err := c.Admin(0).ApplyChanges(t.Context(), &pb.ApplyChangesRequest{})
					return err == nil || c.Node(0).Epoch().Number > 0
				})
				if tc.command != "" {
					c.Eventually("the first line of the status, which doctor shows, names the command", func() bool {
						r, err := c.Admin(0).DescribeRing(t.Context(), &pb.DescribeRingRequest{})
						return err == nil && len(r.GetWaiting()) > 0 && hasAdvice(r.GetWaiting()[:1])
					})
					req := &pb.SkipNodesRequest{Nodes: []string{"n4"}, AcceptLoss: strings.HasSuffix(tc.command, "--accept-loss")}
					if _, err := c.Admin(0).SkipNodes(t.Context(), req); err != nil {
						t.Fatal(err)
					}
				}
				c.waitRebalanced(0, 2)
				for _, b := range tc.buckets {
					for i := range items {
						got := c.get(i%3, &pb.GetRequest{Bucket: b.GetName(), Key: key(fmt.Sprint(i), "")})
						if values := valuesOf(got.GetVersions()); !slices.Equal(values, []string{fmt.Sprint(i)}) {
							t.Errorf("item %d of bucket %s has the values %q", i, b.GetName(), values)
						}
					}
				}
			})
		})
	}
}
