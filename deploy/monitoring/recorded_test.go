//go:build unix

package monitoring_test

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/proctest"
)

// metricsRecorder scrapes real nodes for a replay of all alert rules.
type metricsRecorder struct {
	replay
	t           *testing.T
	c           *proctest.Cluster
	usedMetrics map[string]bool // the metrics that the rules use
	scrapes     int
}

func newMetricsRecorder(t *testing.T, c *proctest.Cluster) *metricsRecorder {
	r := &metricsRecorder{t: t, c: c, usedMetrics: map[string]bool{"up": true}}
	r.replay = replay{name: "recorded", step: minute, samples: map[string][]float64{}}
	for _, rule := range loadAlertRules(t).Groups[0].Rules {
		for _, name := range metricNameRE.FindAllString(rule.Expr, -1) {
			r.usedMetrics[name] = true
		}
	}
	return r
}

// recordPhase scrapes the nodes once and repeats each sample for the given number of minutes. Only the
// age of a storage failure keeps growing. It returns the indexes of the first and last sample.
func (r *metricsRecorder) recordPhase(minutes int) (first, last int) {
	first, r.scrapes = r.scrapes, r.scrapes+minutes
	for _, n := range r.c.Servers {
		metrics := map[string]float64{"up": 0}
		if n.Running() {
			var err error
			if metrics, err = probe.Metrics(r.t.Context(), n); err != nil {
				r.t.Fatal(err)
			}
			metrics["up"] = 1
		}
		for series, v := range metrics {
			name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
			if !r.usedMetrics[name] {
				continue
			}
			series = fmt.Sprintf(`%s{job="starling",instance=%q,%s}`, name, n.Name, labels)
			values, step := padWithAbsent(r.samples[series], first), 0.0
			if name == "starling_storage_failure_age_seconds" {
				if step = 60; !math.IsNaN(values[first-1]) {
					v = values[first-1] + step
				}
			}
			r.samples[series] = append(values, ramp(v, step, minutes)...)
		}
	}
	for series, values := range r.samples {
		r.samples[series] = padWithAbsent(values, r.scrapes)
	}
	return first, r.scrapes - 1
}

func padWithAbsent(values []float64, n int) []float64 {
	return append(values, constant(absent, n-len(values))...)
}

// expectAfter records a phase, and requires that exactly the given alerts fire at its end.
func (r *metricsRecorder) expectAfter(minutes int, alerts ...string) {
	_, last := r.recordPhase(minutes)
	r.expectFiring(last, last, alerts...)
}

// awaitMetric waits until a series of node i has a value of at least 1.
func (r *metricsRecorder) awaitMetric(i int, series string) {
	r.t.Helper()
	r.c.Within(proctest.WaitTimeout, series, func() bool {
		metrics, _ := probe.Metrics(r.t.Context(), r.c.Node(i)) // a failed scrape is retried
		return metrics[series] >= 1
	})
}

// failStorage makes the storage of node i fail by moving its database, waits for the node to exit,
// and moves the database back.
func (r *metricsRecorder) failStorage(i int) {
	n := r.c.Node(i)
	db := filepath.Join(n.Dir, "db")
	if err := os.Rename(db, db+".moved"); err != nil {
		r.t.Fatal(err)
	}
	if code, err := n.Wait(proctest.WaitTimeout); err != nil || code != 1 {
		r.t.Fatalf("%s exited with code %d, %v; want code 1", n.Name, code, err)
	}
	if err := os.Rename(db+".moved", db); err != nil {
		r.t.Fatal(err)
	}
}

// restart waits until the peers know that the nodes are ready, because a phase would prolong the brief
// state in which a node is alive but still counts as down.
func (r *metricsRecorder) restart(nodes ...int) {
	r.c.Restart(nodes...)
	r.c.WaitReady()
	for _, n := range r.c.Servers {
		r.c.Within(proctest.WaitTimeout, n.Name+" to count every replica", func() bool {
			metrics, _ := probe.Metrics(r.t.Context(), n) // a failed scrape is retried
			missing, ok := metrics["starling_partitions_under_replicated"]
			return ok && missing == 0
		})
	}
}

func (r *metricsRecorder) runCLI(args ...string) {
	cmd := exec.CommandContext(r.t.Context(), r.c.Binary, args...)
	cmd.Env = append(spawn.ServerEnviron(), "STARLING_ADDR="+r.c.Node(0).Client)
	if out, err := cmd.CombinedOutput(); err != nil {
		r.t.Fatalf("starling %q: %v: %s", args, err, out)
	}
}

// TestAlertsOnRealCluster evaluates all rules on the metrics of real nodes as they restart, stop,
// die, lose their storage and fill their disks.
func TestAlertsOnRealCluster(t *testing.T) {
	long.Test(t)
	c := proctest.New(t, proctest.Options{Nodes: 3})
	r := newMetricsRecorder(t, c)
	r.recordPhase(70)
	r.runCLI("bench", "--load-only", "--items", "200")
	r.recordPhase(1)
	c.Terminate(proctest.WaitTimeout, 2)
	r.runCLI("set", "hinted", "value")
	r.recordPhase(2)
	r.restart(2)
	_, last := r.recordPhase(30)
	r.expectFiring(0, last)

	c.Terminate(proctest.WaitTimeout, 2)
	r.expectAfter(15, "StarlingNodeDown", "StarlingMemberDead")
	c.Kill9(1)
	r.expectAfter(3, "StarlingNodeDown", "StarlingMemberDead", "StarlingNodesDown")
	r.restart(1, 2)
	r.expectAfter(15)

	r.failStorage(2)
	r.awaitMetric(0, `starling_storage_failure_age_seconds{member="n3"}`)
	r.expectAfter(2, "StarlingStorageFailed")
	r.restart(2)
	r.expectAfter(15)

	c.Terminate(proctest.WaitTimeout, 1)
	args := c.Node(1).Args
	c.Node(1).Args = append(args[:len(args):len(args)], "--disk-reserve", "1000000GiB")
	r.restart(1)
	r.expectAfter(2, "StarlingDiskFull")
	c.Terminate(proctest.WaitTimeout, 1)
	c.Node(1).Args = args
	r.restart(1)
	r.expectAfter(2)
	runReplays(t, &r.replay)
}

// TestStorageFailureWithoutPeers checks that a node reports its storage failure after a restart,
// and only after the first restart.
func TestStorageFailureWithoutPeers(t *testing.T) {
	long.Test(t)
	c := proctest.New(t, proctest.Options{Nodes: 1})
	r := newMetricsRecorder(t, c)
	r.expectAfter(5)
	r.failStorage(0)
	r.recordPhase(1)
	r.restart(0)
	r.expectAfter(2, "StarlingStorageFailed")
	r.expectAfter(15)
	c.Terminate(time.Minute, 0)
	r.recordPhase(1)
	r.restart(0)
	r.expectAfter(2)
	runReplays(t, &r.replay)
}
