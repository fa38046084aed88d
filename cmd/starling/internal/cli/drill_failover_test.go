package cli

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

type failoverReport struct {
	Problems []string
	Failover struct {
		Node, How, Datacenter, Level   string
		LengthMs                       int64 `json:"length_ms"`
		AvoidedMs                      int64 `json:"avoided_ms"`
		GapMs                          int64 `json:"gap_ms"`
		Writes, Reads, Failed, Missing int64
	}
}

// TestDrillFailover injects both kinds of fault from which a node recovers automatically.
func TestDrillFailover(t *testing.T) {
	long.Test(t)
	for _, how := range []string{"pause", "isolate"} {
		t.Run(how, func(t *testing.T) {
			s := scenario{dir: t.TempDir()}
			configureArchive := s.withArchive(t)
			synctest.Test(t, func(t *testing.T) {
				c := cli{cluster: memcluster.StartWith(t, func(cfg *config.Config) {
					configureArchive(cfg)
					cfg.Drills = config.DrillsOn
				}, slices.Repeat([]string{"default"}, 5)...)}
				time.Sleep(time.Minute)
				began := time.Now()
				r := c.run(t, "drill", "failover", "n3", "--fault", how, "--duration", "20s", "-o", "json")
				var d failoverReport
				if err := json.Unmarshal([]byte(r.out), &d); err != nil {
					t.Fatalf("exit %d: %v: %s%s", r.code, err, r.out, r.stderr)
				}
				f := d.Failover
				if r.code != cmdenv.ExitOK || len(d.Problems) > 0 || f.Node != "n3" || f.How != how ||
					f.LengthMs != 20_000 || f.Missing != 0 {
					t.Errorf("exit %d: %+v", r.code, d)
				}
				if f.AvoidedMs < 200 || f.AvoidedMs > 10_000 || f.GapMs < 10 || f.GapMs > 12_000 ||
					f.Writes < 500 || f.Reads < 500 {
					t.Errorf("measured %+v", f)
				}
				if took := time.Since(began); took < 22*time.Second || took > time.Minute {
					t.Errorf("the drill took %v", took)
				}
				if list := c.mustRun(t, "drill", "list"); !strings.Contains(list, how+" n3") {
					t.Errorf("the archive has\n%s", list)
				}
				wantBuckets(t, c, "default")
			})
		})
	}
}

// TestDrillFailoverRefused requests faults that nodes must reject.
func TestDrillFailoverRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		drills := map[string]string{"n1": config.DrillsOn, "n2": config.DrillsOff, "n3": config.DrillsOff}
		c := cli{cluster: memcluster.StartWith(t, func(cfg *config.Config) { cfg.Drills = drills[cfg.Name] },
			slices.Repeat([]string{"default"}, 3)...)}
		wantFailure := func(code int, want string, args ...string) {
			t.Helper()
			if r := c.run(t, append([]string{"drill", "failover"}, args...)...); r.code != code ||
				!strings.Contains(r.stderr, want) {
				t.Errorf("%q: exit %d: %s", args, r.code, r.stderr)
			}
		}
		wantFailure(cmdenv.ExitUsage, "--fault is required", "n1")
		wantFailure(cmdenv.ExitUsage, "must be pause, isolate or kill", "n1", "--fault", "melt")
		wantFailure(cmdenv.ExitUsage, "must be 1s to 5m", "n1", "--fault", "pause", "--duration", "6m")
		wantFailure(cmdenv.ExitNotFound, "n9", "n9", "--fault", "pause")
		wantFailure(cmdenv.ExitPrecondition, "start it with --drills on", "n2", "--fault", "pause")
		wantFailure(cmdenv.ExitPrecondition, "start it with --drills kill", "n1", "--fault", "kill")
		c.mustRun(t, "bucket", "create", "pair", "-n", "2")
		time.Sleep(5 * time.Second)
		wantFailure(cmdenv.ExitPrecondition, `bucket "pair" has only 2 replicas`, "n1", "--fault", "pause")
	})
}

func TestDrillFailoverOfRegion(t *testing.T) {
	long.Test(t)
	for _, tc := range []struct{ zones, flags, level, announced string }{
		{"us/a us/b eu/a eu/b", "--fault pause --accept-outage", "local_quorum", "during the fault:\n  default\nBuckets and"},
		{"us/a us/b eu/a eu/b ap/a", "--fault isolate", "quorum", "Every bucket keeps its quorum"},
	} {
		t.Run(tc.level, func(t *testing.T) {
			s := scenario{dir: t.TempDir()}
			configureArchive := s.withArchive(t)
			synctest.Test(t, func(t *testing.T) {
				c := cli{cluster: memcluster.StartWith(t, func(cfg *config.Config) {
					configureArchive(cfg)
					cfg.Drills = config.DrillsOn
				}, strings.Fields(tc.zones)...)}
				c.mustRunLines(t, "bucket create local -n 4 -r local_quorum -w local_quorum")
				time.Sleep(10 * time.Second)
				r := c.run(t, strings.Fields("drill failover --region us --duration 10s -o json "+tc.flags)...)
				var d failoverReport
				if err := json.Unmarshal([]byte(r.out), &d); err != nil || r.code != cmdenv.ExitOK {
					t.Fatalf("%v: %+v", err, r)
				}
				f := d.Failover
				if f.Node != "n1,n2" || f.Datacenter != "us" || f.Level != tc.level || !strings.Contains(r.stderr, tc.announced) {
					t.Errorf("%+v", r)
				}
				c.wantLine(t, "drill list", cmdenv.ExitOK, f.How+" us")
				c.wantLine(t, "cluster history", cmdenv.ExitOK, "has not changed")
			})
		})
	}
}

func TestDrillFailoverOfRegionWithNineReplicas(t *testing.T) {
	long.Test(t)
	s := scenario{dir: t.TempDir()}
	configureArchive := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.StartWith(t, func(cfg *config.Config) {
			configureArchive(cfg)
			cfg.Drills, cfg.Partitions = config.DrillsOn, 16
		}, regionZones(threeRegions)...)}
		c.mustRunLines(t, "bucket create wide -n "+nineReplicas)
		time.Sleep(10 * time.Second)
		listed := make(chan string, 1)
		time.AfterFunc(time.Second, func() { listed <- c.run(t, "bucket", "list").out })
		c.wantLine(t, "drill failover --region us --duration 5s --fault isolate -o json", cmdenv.ExitOK,
			"Every bucket keeps its quorum", `"quorum"`)
		if buckets := <-listed; strings.Count(buckets, nineReplicas) != 2 {
			t.Errorf("want a temporary bucket with nine replicas in\n%s", buckets)
		}
	})
}

func TestDrillFailoverOfRegionRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.StartWith(t, func(cfg *config.Config) {
			if cfg.Name != "n2" {
				cfg.Drills = config.DrillsOn
			}
		}, "eu/a", "eu/b", "us/a", "us/b")}
		time.Sleep(5 * time.Second)
		const drill = "drill failover --fault pause "
		c.wantLine(t, drill+"n1 --region eu", cmdenv.ExitUsage, "mutually exclusive")
		c.wantLine(t, drill+"n1 --accept-outage", cmdenv.ExitUsage, "requires --region")
		c.wantLine(t, drill+"--region mars", cmdenv.ExitNotFound, "unknown datacenter")
		c.wantLine(t, drill+"--region us", cmdenv.ExitPrecondition, "  default\n", "add --accept-outage")
		c.wantLine(t, drill+"--region eu --accept-outage", cmdenv.ExitPrecondition, "n2 does not allow")
		time.Sleep(time.Second)
		c.mustRunLines(t, "scan default -r all --strict") // no node has paused
		c.stopNodes(2)
		time.Sleep(10 * time.Second)
		c.wantLine(t, drill+"--region us --accept-outage", cmdenv.ExitPrecondition, "n2 is down")
	})
}
