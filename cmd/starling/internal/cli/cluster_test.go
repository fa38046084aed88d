package cli

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

// TestClusterTopologyCommands grows a cluster from three to five nodes, aborts a rebalance,
// decommissions a node and removes a dead one.
func TestClusterTopologyCommands(t *testing.T) {
	markLongAndParallel(t)
	cluster := testcluster.New(t, testcluster.Options{Nodes: 3, SpareNodes: 2, IgnoreUnrelatedGoroutines: true})
	c := cli{environ: []string{"STARLING_ADDR=" + cluster.ClientAddr(1) + "," + cluster.ClientAddr(2)}}
	wantFailure := func(code int, want string, args ...string) {
		t.Helper()
		if r := c.run(t, args...); r.code != code || !strings.Contains(r.stderr, want) {
			t.Errorf("%v: exit %d: %s%s", args, r.code, r.out, r.stderr)
		}
	}
	type ringNow struct {
		Epoch   int
		Moving  bool
		Members []any
		Waiting []string
		Staged  []struct {
			Kind   string
			Weight int
		}
	}
	ring := func() (r ringNow) {
		t.Helper()
		if err := json.Unmarshal([]byte(c.mustRun(t, "cluster", "status", "-o", "json")), &r); err != nil {
			t.Fatal(err)
		}
		return r
	}
	c.mustRun(t, "put", "greeting", "hello", "-w", "all")
	for i := range 40 { // each new node must receive some data
		c.mustRun(t, "put", "item"+strconv.Itoa(i), "value", "-w", "all")
	}
	if out := c.mustRun(t, "cluster", "history"); !strings.Contains(out, "has not changed since") {
		t.Errorf("history at first: %s", out)
	}
	wantFailure(cmdenv.ExitPrecondition, "no topology changes are staged", "cluster", "plan")
	wantFailure(cmdenv.ExitPrecondition, "does not have the cluster's shared keys", "cluster", "rotate-keys")
	wantFailure(cmdenv.ExitPrecondition, "no rebalance is in progress", "cluster", "abort")
	wantFailure(cmdenv.ExitNotFound, "n4", "cluster", "join", "n4")
	cluster.Start(3)
	cluster.Start(4)
	cluster.Eventually("both are candidates", func() bool {
		return c.run(t, "cluster", "join", "n4").code == cmdenv.ExitOK
	})
	cluster.Eventually("n5 knows the others", func() bool {
		return c.run(t, "cluster", "join", "--addr", cluster.ClientAddr(4)).code == cmdenv.ExitOK
	})
	if staged := ring().Staged; len(staged) != 2 || staged[0].Kind != "join" || staged[0].Weight != 1 {
		t.Errorf("staged: %+v", staged)
	}
	if out := c.mustRun(t, "cluster", "unstage", "n5"); strings.Contains(out, "n5") ||
		!strings.Contains(out, "n4 joins") {
		t.Errorf("unstage: %s", out)
	}
	cluster.Eventually("n1 knows n5", func() bool { return c.run(t, "cluster", "join", "n5").code == cmdenv.ExitOK })
	out := c.mustRun(t, "cluster", "plan")
	if !strings.Contains(out, "N=3") || strings.Count(out, "partitions, about") != 2 {
		t.Errorf("plan: %s", out)
	}
	plan := strings.TrimSpace(c.mustRun(t, "cluster", "plan", "-o", "raw"))
	c.mustRun(t, "cluster", "weight", "n1", "2")
	wantFailure(cmdenv.ExitPrecondition, "out of date", "cluster", "apply", plan)
	c.mustRun(t, "cluster", "unstage", "n1")
	c.mustRun(t, "cluster", "apply", plan)
	if r := ring(); r.Epoch != 2 || r.Moving || len(r.Members) != 5 || len(r.Staged) != 0 {
		t.Errorf("after the rebalance: %+v", r)
	}
	// Two nodes are unreachable, so that a rebalance to them cannot finish.
	cluster.Crash(3)
	cluster.Crash(4)
	cluster.Eventually("they are dead", func() bool { return strings.Count(c.mustRun(t, "status"), "dead for") == 2 })
	c.mustRun(t, "cluster", "weight", "n4", "3")
	c.mustRun(t, "cluster", "weight", "n5", "3")
	id := strings.TrimSpace(c.mustRun(t, "cluster", "apply", "--detach"))
	cluster.Eventually("the rebalance is blocked", func() bool { r := ring(); return r.Moving && len(r.Waiting) > 0 })
	wantFailure(cmdenv.ExitPrecondition, "a rebalance is in progress", "cluster", "leave", "n1")
	c.mustRun(t, "task", "cancel", id)
	if r := c.run(t, "task", "wait", id); r.code != cmdenv.ExitFailed || !strings.Contains(r.out, "cancelled") {
		t.Errorf("the task of an aborted rebalance: exit %d: %s", r.code, r.out)
	}
	if r := ring(); r.Moving || r.Epoch != 4 || len(r.Staged) != 2 {
		t.Errorf("after the abort: %+v", r)
	}
	c.mustRun(t, "cluster", "unstage")
	cluster.Start(3)
	cluster.Eventually("n4 is back", func() bool { return strings.Count(c.mustRun(t, "status"), "dead for") == 1 })
	c.mustRun(t, "cluster", "remove", "n5")
	c.mustRun(t, "cluster", "apply")
	c.mustRun(t, "cluster", "leave", "n1")
	c.mustRun(t, "cluster", "apply")
	select {
	case <-cluster.Node(0).Done():
	case <-time.After(time.Minute):
		t.Error("n1 did not stop after leaving the cluster")
	}
	names := strings.Fields(c.mustRun(t, "cluster", "status", "-o", "raw"))
	if !slices.Equal(names, []string{"n2", "n3", "n4"}) {
		t.Errorf("members in the end: %v", names)
	}
	if got := c.mustRun(t, "get", "greeting", "-r", "all"); got != "hello" {
		t.Errorf("%q", got)
	}
	c.mustRun(t, "verify")
	// Two of the three members are permanently lost.
	cluster.Crash(2)
	cluster.Crash(3)
	c.environ = []string{"STARLING_ADDR=" + cluster.ClientAddr(1)}
	cluster.Eventually("they are dead", func() bool { return strings.Count(c.mustRun(t, "status"), "dead for") == 2 })
	wantFailure(cmdenv.ExitNoQuorum, "2 of 3 members must be alive", "bucket", "create", "new")
	wantFailure(cmdenv.ExitUsage, "--unsafe", "cluster", "recover", "n2")
	wantFailure(cmdenv.ExitNotFound, "n9", "cluster", "recover", "--unsafe", "n9")
	c.mustRun(t, "cluster", "recover", "--unsafe", "n2")
	c.mustRun(t, "cluster", "apply")
	c.mustRun(t, "bucket", "create", "new", "-n", "1")
	if got := c.mustRun(t, "get", "greeting", "-r", "one"); got != "hello" {
		t.Errorf("%q", got)
	}
	if out := c.mustRun(t, "cluster", "history"); strings.Count(out, "committed") != 4 ||
		!strings.Contains(out, "aborted") || !strings.Contains(out, "removed n5") {
		t.Errorf("history: %s", out)
	}
}

// TestClusterReplicas raises a bucket's replication factor with "cluster replicas".
func TestClusterReplicas(t *testing.T) {
	markLongAndParallel(t)
	cluster := testcluster.New(t, testcluster.Options{Nodes: 4, IgnoreUnrelatedGoroutines: true})
	c := cli{environ: []string{"STARLING_ADDR=" + cluster.ClientAddr(0)}}
	for _, refused := range []struct {
		code int
		want string
		args []string
	}{
		{cmdenv.ExitUsage, "invalid replication factor", []string{"default", "many"}},
		{cmdenv.ExitNotFound, `bucket "none" does not exist`, []string{"none", "2"}},
		{cmdenv.ExitPrecondition, "already", []string{"default", "3"}},
		{cmdenv.ExitUsage, "eu=3,us=2", []string{"default", "eu=3,2"}},
		{cmdenv.ExitUsage, "twice", []string{"default", "eu=3,eu=2"}},
		{cmdenv.ExitPrecondition, "1 to 7", []string{"default", "eu=8,us=4"}},
	} {
		if r := c.run(t, append([]string{"cluster", "replicas"}, refused.args...)...); r.code != refused.code ||
			!strings.Contains(r.stderr, refused.want) {
			t.Errorf("%v: exit %d: %s%s", refused.args, r.code, r.out, r.stderr)
		}
	}
	c.mustRun(t, "put", "greeting", "hello")
	if out := c.mustRun(t, "cluster", "replicas", "default", "2"); !strings.Contains(out,
		"bucket default changes to 2 replicas") {
		t.Errorf("staged: %s", out)
	}
	c.mustRun(t, "cluster", "unstage", "bucket/default")
	c.mustRun(t, "cluster", "replicas", "default", "4")
	if out := c.mustRun(t, "cluster", "plan"); !strings.Contains(out,
		"Bucket default, N=4 instead of 3: 64 of 64 partitions change owners") ||
		strings.Contains(out, "Buckets with") {
		t.Errorf("plan: %s", out)
	}
	c.mustRun(t, "cluster", "apply")
	var list struct{ Buckets []struct{ N int } }
	if err := json.Unmarshal([]byte(c.mustRun(t, "bucket", "list", "-o", "json")), &list); err != nil ||
		len(list.Buckets) != 1 || list.Buckets[0].N != 4 {
		t.Errorf("%+v, %v", list, err)
	}
	if out := c.mustRun(t, "cluster", "history"); !strings.Contains(out, "bucket default from N=3 to 4") {
		t.Errorf("history: %s", out)
	}
	if got := c.mustRun(t, "get", "greeting", "-r", "all", "--explain"); !strings.Contains(got, "hello") {
		t.Errorf("%q", got)
	}
	c.mustRun(t, "verify")
}

// TestClusterReplicasByDatacenter sets per-datacenter replica counts with "cluster replicas".
func TestClusterReplicasByDatacenter(t *testing.T) {
	markLongAndParallel(t)
	cluster := testcluster.New(t, testcluster.Options{
		Nodes: 4, IgnoreUnrelatedGoroutines: true, Configure: func(i int, c *config.Config) {
			c.Zone = []string{"eu/a", "us/a", "eu/b", "us/b"}[i]
		},
	})
	c := cli{environ: []string{"STARLING_ADDR=" + cluster.ClientAddr(0)}}
	if r := c.run(t, "bucket", "create", "carts", "-n", "moon=2"); r.code == 0 ||
		!strings.Contains(r.stderr, `datacenter "moon", which has 0 nodes`) {
		t.Errorf("exit %d: %s", r.code, r.stderr)
	}
	c.mustRun(t, "cluster", "replicas", "default", "eu=3")
	if r := c.run(t, "cluster", "plan"); r.code != cmdenv.ExitPrecondition ||
		!strings.Contains(r.stderr, `"eu", which has 2 nodes`) {
		t.Errorf("exit %d: %s", r.code, r.stderr)
	}
	if out := c.mustRun(t, "cluster", "replicas", "default", "us=1,eu=2"); !strings.Contains(out,
		"bucket default changes to 3 replicas, eu=2,us=1") {
		t.Errorf("staged: %s", out)
	}
	if out := c.mustRun(t, "cluster", "plan"); !strings.Contains(out,
		"Bucket default, N=3 (eu=2,us=1) instead of 3: 64 of 64 partitions change owners") {
		t.Errorf("plan: %s", out)
	}
	c.mustRun(t, "cluster", "apply")
	if out := c.mustRun(t, "bucket", "list"); !strings.Contains(out, "3 (eu=2,us=1)") {
		t.Errorf("buckets: %s", out)
	}
	if out := c.mustRun(t, "cluster", "history"); !strings.Contains(out, "bucket default from N=3 to 3 (eu=2,us=1)") {
		t.Errorf("history: %s", out)
	}
	if r := c.run(t, "cluster", "replicas", "default", "eu=2,us=1"); r.code != cmdenv.ExitPrecondition ||
		!strings.Contains(r.stderr, "already") {
		t.Errorf("exit %d: %s", r.code, r.stderr)
	}
	c.mustRun(t, "verify")
}
