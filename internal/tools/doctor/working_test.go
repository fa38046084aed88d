package doctor_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// The tests in this file set up clusters whose settings look right, but in which something cannot work.

// wantFinding checks that a check has a finding with the given state, whose message or help has all parts.
func wantFinding(t *testing.T, c *client.Client, check, state string, parts ...string) {
	t.Helper()
	findings := slices.DeleteFunc(must(doctor.RunChecks(t.Context(), c)), func(f doctor.Finding) bool { return f.Check != check })
	if !slices.ContainsFunc(findings, func(f doctor.Finding) bool {
		return f.State == state && !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(f.Message+f.Help, p) })
	}) {
		t.Errorf("%s has no finding at level %q with %q: %+v", check, state, parts, findings)
	}
}

func inZones(zones ...string) func(int, *config.Config) {
	return func(i int, c *config.Config) { c.Zone = zones[i] }
}

func turnOnHealing(t *testing.T, c *client.Client) {
	must(c.SetSelfHealing(t.Context(), client.SelfHealingChange{On: true, Delay: 20 * time.Second}))
}

func TestHealthyClustersHaveNoOtherWarnings(t *testing.T) {
	for _, zones := range [][]string{{"a"}, {"a", "a", "a"}, {"a", "b", "c"}, {"a", "a", "a", "a", "a"}, {"a", "a", "b", "b", "c"}} {
		t.Run(strings.Join(zones, ","), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Options{Nodes: len(zones), Configure: inZones(zones...)})
				cl := c.Client()
				for _, f := range must(doctor.RunChecks(t.Context(), cl)) {
					isExpected := strings.Contains(f.Message, "backups are disabled") || len(zones) == 1 && f.Check == "replicas"
					if f.State != doctor.StateOK && !isExpected {
						t.Errorf("unexpected finding: %+v", f)
					}
				}
				wantFinding(t, cl, "healing", doctor.StateOK, "self-healing is off")
			})
		})
	}
}

// Each forecast is compared with what self-healing then does.
func TestHealingForecastComesTrue(t *testing.T) {
	for name, test := range map[string]struct {
		zones   []string // of the members, and then of the spare
		members int
		blocked bool // the spare's peer port
		warning string
	}{
		"three nodes":             {zones: []string{"a", "a", "a"}, members: 3, warning: "if one of n1, n2, n3 failed"},
		"four nodes":              {zones: []string{"a", "a", "a", "a"}, members: 4},
		"a spare":                 {zones: []string{"a", "a", "a", "a"}, members: 3},
		"an unreachable spare":    {zones: []string{"a", "a", "a", "a"}, members: 3, blocked: true, warning: "only 2 of its 3 replicas"},
		"a spare in another zone": {zones: []string{"a", "b", "c", "a"}, members: 3, warning: "if one of n2, n3 failed"},
		"a zone with one node":    {zones: []string{"a", "a", "c", "b", "b"}, members: 5, warning: "if n3 failed"},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Options{
					Nodes: test.members, SpareNodes: len(test.zones) - test.members,
					Configure: func(i int, c *config.Config) { c.Zone, c.AutoJoin = test.zones[i], false },
				})
				cl := client.Through(c.Conn(0))
				if spare := test.members; spare < len(test.zones) {
					for i := 0; i < spare && test.blocked; i++ {
						c.BlockPeerPort(i, spare)
					}
					c.Start(spare)
					c.Eventually("n1 sees the spare", func() bool { return len(must(cl.Status(t.Context())).Nodes) > spare })
				}
				turnOnHealing(t, cl)
				switch {
				case test.blocked:
					wantFinding(t, cl, "nodes", doctor.StateWarn, "could not use n4 as a spare")
				case len(test.zones) > test.members:
					wantFinding(t, cl, "healing", doctor.StateOK, "can add these nodes, which are not members: n4")
				}
				if test.warning == "" {
					if got := problems(t, cl, "healing") + problems(t, cl, "nodes"); got != "" {
						t.Errorf("unexpected warning: %s", got)
					}
				} else {
					wantFinding(t, cl, "healing", doctor.StateWarn, test.warning, "start a spare node on another machine")
				}

				c.Stop(2)
				if test.warning != "" { // during the delay
					c.Eventually("n3 is dead", func() bool { return len(must(cl.DescribeSelfHealing(t.Context())).Dead) > 0 })
					wantFinding(t, cl, "healing", doctor.StateWarn, "could not act on the failure of n3")
				}
				c.EventuallyWithin(3*time.Minute, "the forecast comes true", func() bool {
					time.Sleep(time.Second)
					h := must(cl.DescribeSelfHealing(t.Context()))
					return test.warning == "" && h.ActionsLastDay > 0 || test.warning != "" && h.State == client.SelfHealingBlocked
				})
			})
		})
	}
}

func TestHealingOfLoneNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cl := testcluster.New(t, testcluster.Options{Nodes: 1}).Client()
		turnOnHealing(t, cl)
		wantFinding(t, cl, "healing", doctor.StateWarn, "could not act if n1 failed", "at least three members")
	})
}

func TestHealingBesideStagedChangeOrFullDisk(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const size = 8 << 30
		c := testcluster.New(t, testcluster.Options{Nodes: 4, DiskBytes: []int64{size, size, size, size}})
		cl := c.Client()
		turnOnHealing(t, cl)
		must(cl.StageChanges(t.Context(), client.Staging{Changes: []client.RingChange{{Kind: client.MoveNode, Node: "n1", Zone: "a"}}}))
		wantFinding(t, client.Through(c.Conn(0)), "healing", doctor.StateWarn, "has staged a topology change", "cluster unstage")

		must(cl.StageChanges(t.Context(), client.Staging{WithdrawAll: true}))
		c.SetDiskFree(3, 1<<20)
		c.Eventually("n4 is full", func() bool { return strings.Contains(problems(t, cl, "nodes"), "rejecting writes") })
		wantFinding(t, cl, "healing", doctor.StateWarn, "n4 needs", "free disk space")
		wantFinding(t, cl, "failures", doctor.StateWarn, "with n4 unavailable")
	})
}

func TestNodeThatNoMemberReachesIsNoReplica(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 3})
		c.BlockPeerPort(1, 0)
		c.BlockPeerPort(2, 0)
		time.Sleep(20 * time.Second)
		for i := range 3 {
			wantFinding(t, client.Through(c.Conn(i)), "failures", doctor.StateWarn, "with n1 unavailable")
		}
	})
}

func TestZonesThatTheRingLacks(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 3})
		for i, zone := range []string{"a", "b", "c"} {
			c.Stop(i)
			c.Configure(i, func(c *config.Config) { c.Zone = zone })
			c.Start(i)
			c.WaitReady()
		}
		wantFinding(t, c.Client(), "replicas", doctor.StateWarn, "has not adopted the --zone of n1, n2, n3", "starling cluster zone n1")
	})
}

func TestPlacementWithinOneZone(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 4, Configure: inZones("eu/a", "eu/a", "us/a", "ap/a")})
		cl := c.Client()
		_, _, err := cl.CreateBucket(t.Context(), client.Bucket{Name: "carts", Datacenters: client.Datacenters{"eu": 2}})
		must(0, err)
		c.Settle()
		wantFinding(t, cl, "replicas", doctor.StateWarn, "more replicas than zones", "bucket carts")

		_, task, err := cl.ApplyChanges(t.Context(), planToLeave(t, cl, "n2"))
		must(cl.WaitTask(t.Context(), must(task, err), nil))
		wantFinding(t, cl, "replicas", doctor.StateFail, "bucket carts needs more nodes than its datacenters have")
	})
}

func planToLeave(t *testing.T, c *client.Client, node string) string {
	must(c.StageChanges(t.Context(), client.Staging{Changes: []client.RingChange{{Kind: client.LeaveNode, Node: node}}}))
	return must(c.PlanChanges(t.Context())).ID
}

func TestRepairThatIsOff(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 1, Configure: func(_ int, c *config.Config) { c.RepairInterval = 0 }})
		wantFinding(t, c.Client(), "data", doctor.StateOK, "periodic repair is off on n1", "cannot tell")
	})
}

func TestCorruptItemThatCannotBeRepaired(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 3})
		cl, key := client.Through(c.Conn(0)), client.Key{Partition: []byte("k")}
		must(cl.Put(t.Context(), "default", key, []byte("v"), client.W(client.All)))
		c.Stop(2)
		bucket := must(cl.ListBuckets(t.Context()))[0].ID
		k := storage.Key{Bucket: bucket, Token: uint64(ring.TokenOf(bucket, key.Partition)), Partition: key.Partition}
		store := c.Node(0).Store()
		must(0, store.FaultInjector().InjectCorruption(t.Context(), k))
		must(store.Quarantine().AddCorruptRecord(t.Context(), storage.AppendKey(nil, k)))
		wantFinding(t, cl, "data", doctor.StateWarn, "corrupt items on n1")

		c.Start(2)
		c.EventuallyWithin(3*time.Minute, "the item is repaired", func() bool {
			time.Sleep(time.Second)
			return problems(t, cl, "data") == ""
		})
	})
}

// slowForecast gives the forecast, which queries every member twice, less time than it needs.
type slowForecast struct{ *client.Client }

func (c slowForecast) ForecastSelfHealing(ctx context.Context, _ ...client.CallOption) (*client.HealingForecast, error) {
	return c.Client.ForecastSelfHealing(ctx, client.Timeout(time.Millisecond))
}

func TestOtherChecksRunWithoutForecast(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 3})
		cl := client.Through(c.Conn(0))
		turnOnHealing(t, cl)
		c.SetLinkDelay(0, 1, 10*time.Millisecond)
		findings, err := doctor.RunChecks(t.Context(), slowForecast{cl})
		if err != nil || !slices.ContainsFunc(findings, func(f doctor.Finding) bool {
			return f.Check == "healing" && f.State == doctor.StateOK && strings.Contains(f.Message, "the forecast failed")
		}) {
			t.Errorf("got %+v, %v", findings, err)
		}
	})
}
