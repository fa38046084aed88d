package integration

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// Two nodes are partitioned from each other, but gossip relayed by the others keeps both alive.
// Only requests reveal the partition: writes go to a fallback instead of the unreachable owner, and
// hinted handoff delivers them after the partition heals.
func TestPartitionBetweenTwoNodes(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{})
	k := key("cut", "")
	owners, others := c.Owners("", k.GetPartitionKey())
	a, unreachable := owners[0], owners[2]
	c.put(a, &pb.PutRequest{Key: k, Value: []byte("before"), Options: &pb.WriteOptions{W: levelAll}})
	c.CutLinkBothWays(a, unreachable)
	probes := []*pb.ItemKey{k}
	c.Eventually("writes bypass the unreachable owner", func() bool {
		probe := key("cut", numberedName("probe", len(probes)))
		probes = append(probes, probe)
		resp, err := c.tryPut(a, &pb.PutRequest{Key: probe, Value: []byte("x"), Options: &pb.WriteOptions{Explain: true}})
		return err == nil && resp.GetExplain().GetCoordinator() == c.Name(a) &&
			c.replicaTrace(resp.GetExplain(), unreachable, "write") == nil
	})
	for range 20 {
		got := c.get(a, &pb.GetRequest{Key: k, Options: &pb.ReadOptions{R: levelQuorum}})
		resp := c.put(a, &pb.PutRequest{
			Key: k, Value: []byte("meanwhile"), Context: got.GetContext(),
			Options: &pb.WriteOptions{W: levelAll, Explain: true},
		})
		if resp.GetAcknowledged() != 3 {
			t.Errorf("%d acknowledged, want 3", resp.GetAcknowledged())
		}
		if x := resp.GetExplain(); x.GetCoordinator() == c.Name(a) && c.replicaTrace(x, unreachable, "write") != nil {
			t.Errorf("a write was sent across the partition: %v", x)
		}
	}
	for _, by := range append(slices.Clone(others), owners[1]) {
		for _, of := range []int{a, unreachable} {
			if l := c.Liveness(of, by); l == pb.Liveness_LIVENESS_DEAD {
				t.Errorf("%s considers %s dead", c.Name(by), c.Name(of))
			}
		}
	}
	c.Heal()
	c.waitHintsDrained()
	for i := range c.Size() {
		c.checkValues(i, "", k, "meanwhile")
	}
	c.stopAndCheckReplicas(probes...)
}

// A forwarded write succeeds even if every owner takes longer than the per-owner timeout to
// coordinate it, provided that the client's deadline allows.
func TestSlowOwnersAreWaitedFor(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{})
	k := key("slow", "")
	owners, others := c.Owners("", k.GetPartitionKey())
	for _, o := range owners {
		c.SetLinkDelay(others[0], o, 2200*time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	resp, err := c.KV(others[0]).Put(ctx, &pb.PutRequest{
		Key: k, Value: []byte("patience"), Options: &pb.WriteOptions{W: levelAll},
	})
	if err != nil || resp.GetAcknowledged() != 3 {
		t.Errorf("%d acknowledged, %v; want 3", resp.GetAcknowledged(), err)
	}
	c.Heal()
	c.checkValues(others[1], "", k, "patience")
}

// A fallback whose hint budget is exhausted rejects writes. A sloppy write that needs a fallback is
// never acknowledged: it is rejected or its outcome is unknown. Other sloppy writes and strict
// writes succeed, and reach the down owner when it returns.
func TestHintBudgetExhausted(t *testing.T) {
	long.Test(t)
	c := newCluster(t, testcluster.Options{Configure: func(_ int, cfg *config.Config) {
		cfg.HintBytes, cfg.HintBytesPerTarget = 1, 1
	}})
	k := func(sort string) *pb.ItemKey { return key("budget", sort) }
	owners, _ := c.Owners("", k("").GetPartitionKey())
	c.crashAndWaitDead(owners[2])
	_, err := c.tryPut(owners[0], &pb.PutRequest{
		Key: k("all"), Value: []byte("x"), Options: &pb.WriteOptions{W: levelAll},
	})
	if reason := reasonOf(err); reason != "OUTCOME_UNKNOWN" && reason != "QUORUM_UNAVAILABLE" {
		t.Errorf("a write that needs a fallback: %v (reason %q)", err, reason)
	}
	sloppy := c.put(owners[0], &pb.PutRequest{Key: k("sloppy"), Value: []byte("sloppy")})
	strict := c.put(owners[0], &pb.PutRequest{
		Key: k("strict"), Value: []byte("strict"), Options: &pb.WriteOptions{Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
	})
	for _, resp := range []*pb.PutResponse{sloppy, strict} {
		if resp.GetAcknowledged() != 2 || resp.GetFallbacks() != 0 {
			t.Errorf("%d acknowledged, %d of fallbacks; want the two owners", resp.GetAcknowledged(), resp.GetFallbacks())
		}
	}
	c.Eventually("the overflow hint is stored", func() bool { return c.pendingHints(owners[0]) == 1 })
	c.startAndWaitReady(owners[2])
	c.waitHintsDrained()
	c.stopAndCheckReplicas(k("sloppy"), k("strict"))
}

// Limits are enforced by the node that receives a request. A replica with lower limits must store a
// write that another node accepted, or the write could never be fully replicated.
func TestReplicasWithSmallerLimits(t *testing.T) {
	long.Test(t)
	const large = 512 << 10
	c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
		if i > 0 {
			cfg.MaxValueBytes, cfg.MaxStateBytes, cfg.MaxSiblings = 1<<10, 2<<10, 2
		}
	}})
	k := key("limits", "")
	var want []string
	for n := range 4 {
		value := strings.Repeat(string(rune('a'+n)), large)
		want = append(want, value)
		resp := c.put(0, &pb.PutRequest{
			Key: k, Value: []byte(value), Options: &pb.WriteOptions{W: levelAll, Explain: true},
		})
		if x := resp.GetExplain(); x.GetCoordinator() != c.Name(0) {
			t.Fatalf("%s coordinated, want %s", x.GetCoordinator(), c.Name(0))
		}
	}
	got := c.get(1, &pb.GetRequest{Key: k, Options: &pb.ReadOptions{R: levelAll}})
	if !slices.Equal(valuesOf(got.GetVersions()), want) {
		t.Errorf("%d versions at a node with smaller limits, want %d", len(got.GetVersions()), len(want))
	}
	_, err := c.tryPut(1, &pb.PutRequest{Key: k, Value: []byte(want[0])})
	wantReason(t, "a put of a large value at that node", err, pb.Reason_REASON_VALUE_TOO_LARGE)
	c.stopAndCheckReplicas(k)
}
