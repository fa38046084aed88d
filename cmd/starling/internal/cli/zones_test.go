package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node"
)

// defaultPlacement returns the default replicas per datacenter, as the given node knows them.
func (c cli) defaultPlacement(t *testing.T, nodeName string) string {
	t.Helper()
	var defaults struct{ Datacenters map[string]int }
	out := c.mustRun(t, "bucket", "defaults", "-o", "json", "--addr", nodeName+":7400")
	if err := json.Unmarshal([]byte(out), &defaults); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(defaults.Datacenters)
}

func TestRenamedDatacenterKeepsItsPlacements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRegions(t, "eu eu eu us")
		c.mustRunLines(t, "bucket defaults --replicas eu=2,us=1 -r local_quorum -w local_quorum", "bucket create carts",
			"bucket create eu-only -n eu=2", "bucket create resized -n eu=2", "cluster replicas default eu=1", "cluster apply")
		buckets := []string{"carts", "eu-only", "resized", "default"}
		for _, b := range buckets {
			c.mustRunLines(t, "set k kept -w all -b "+b)
		}
		before := c.bucketSettings(t)
		c.mustRunLines(t, "cluster zone n1 europe/r1", "cluster zone n2 europe/r2", "cluster zone n3 europe/r3")
		plan := c.run(t, "cluster", "plan")
		if !strings.Contains(plan.stderr, `renames datacenter "eu" to "europe"`) ||
			strings.Contains(plan.out, ", about ") || strings.Contains(plan.stderr, "losing") {
			t.Errorf("want a rename that moves no data and tolerates the same failures:\n%s%s", plan.out, plan.stderr)
		}

		c.mustRunLines(t, "cluster apply --detach", "set during v -b carts --addr n1:7400", "cluster abort")
		if got := c.defaultPlacement(t, "n1"); got != "map[eu:2 us:1]" || c.bucketSettings(t) != before {
			t.Errorf("an aborted rename left the defaults %s and the buckets %s", got, c.bucketSettings(t))
		}

		c.mustRunLines(t, "cluster replicas resized europe=3", "cluster apply", "bucket create later")
		time.Sleep(10 * time.Second)
		for _, name := range []string{"n1", "n4"} {
			if got := c.defaultPlacement(t, name); got != "map[europe:2 us:1]" {
				t.Errorf("%s has the defaults %s", name, got)
			}
		}
		for _, want := range []string{
			"carts 3 map[europe:2 us:1]", "later 3 map[europe:2 us:1]", "eu-only 2 map[europe:2]",
			"resized 3 map[europe:3]", "default 1 map[europe:1]",
		} {
			if got := c.bucketSettings(t); !strings.Contains(got, want) {
				t.Errorf("want %q in %s", want, got)
			}
		}
		c.stopNodes(4)
		for _, b := range buckets {
			c.wantLine(t, "get k -r local_quorum --strict --datacenter europe -b "+b, cmdenv.ExitOK, "kept")
		}
	})
}

func TestWrongZoneTakesNoReplicas(t *testing.T) {
	slips := []struct {
		stage []string
		cause string
	}{
		{[]string{"cluster zone n1 europe/r1"}, `node n1 moves to datacenter "europe"`},
		{[]string{"cluster zone n1 us/r1"}, `node n1 moves to datacenter "us"`},
		{[]string{"cluster zone n1 r1", "cluster zone n2 r2"}, "no datacenter"},
		{[]string{"cluster zone n1 us/r1", "cluster zone n2 us/r2"}, `moves to datacenter "us"`},
		{[]string{"cluster zone n1 europe/r1", "cluster zone n2 europa/r2"}, "moves to datacenter"},
		{[]string{"cluster replace n1 n4"}, `node n4 replaces n1 in datacenter "ue"`},
		{[]string{"cluster replace n1 n5"}, "node n5 replaces n1 in no datacenter"},
		{[]string{"cluster leave n1", "cluster join n4"}, `node n4 joins datacenter "ue"`},
		{[]string{"cluster leave n1 n2", "cluster join n5"}, "node n5 joins no datacenter"},
	}
	for victim, setup := range map[string]string{
		`bucket "carts"`:               "bucket create carts -n eu=2",
		"the defaults for new buckets": "bucket defaults --replicas eu=2,us=1",
	} {
		t.Run(victim, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startRegions(t, "eu eu us")
				c.mustRunLines(t, setup)
				c.cluster.StartNode(t, func(o *node.Options) { o.Config.Zone = "ue/r1" })
				c.cluster.StartNode(t, func(*node.Options) {})
				time.Sleep(10 * time.Second)
				c.environ = []string{"STARLING_DATACENTER=us"}
				for _, slip := range slips {
					c.mustRunLines(t, slip.stage...)
					for _, command := range []string{"cluster plan", "cluster apply"} {
						c.wantLine(t, command, cmdenv.ExitPrecondition, victim, `datacenter "eu"`, slip.cause, "--zone")
					}
					c.mustRunLines(t, "cluster unstage")
				}
				c.mustRunLines(t, "cluster join n4")
				c.wantLine(t, "cluster plan", cmdenv.ExitOK, `node n4 joins datacenter "ue", which no placement lists`)
				c.mustRunLines(t, "cluster join n4 --zone eu/r1", "cluster leave n1", "cluster apply")
			})
		})
	}
}

func TestDatacenterCanBeRetiredOnPurpose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRegions(t, "eu eu us")
		c.mustRunLines(t, "bucket defaults --replicas eu=2,us=1", "bucket create carts", "set k kept -b carts")
		c.mustRunLines(t, "cluster leave n3")
		plan := c.run(t, "cluster", "plan")
		warnings, _, _ := strings.Cut(plan.stderr, "No data has moved")
		if !strings.Contains(warnings, `datacenter "us", which has only 0 nodes`) {
			t.Fatalf("the plan does not warn: %+v", plan)
		}
		c.wantLine(t, "cluster apply --addr n1:7400", cmdenv.ExitOK, warnings)

		// Moving to a new datacenter needs placements that name it.
		c.cluster.StartNode(t, func(o *node.Options) { o.Config.Zone = "ap/r1" })
		time.Sleep(time.Minute)
		c.mustRunLines(t, "bucket defaults --replicas 2", "cluster join n4", "cluster leave n2",
			"cluster replicas carts eu=1,ap=1", "cluster apply --addr n1:7400")
		c.wantLine(t, "get k -b carts -r all", cmdenv.ExitOK, "kept")
	})
}
