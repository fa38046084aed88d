//go:build unix

package monitoring_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/spawn"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// tools holds the paths of the Prometheus binaries.
type tools struct{ prometheus, promtool string }

// prometheusTools finds the Prometheus binaries in PATH, or extracts them from the Debian package.
// Installing the package would start a service.
func prometheusTools(t *testing.T) tools {
	t.Helper()
	server, missing := exec.LookPath("prometheus")
	tool, err := exec.LookPath("promtool")
	if cmp.Or(missing, err) == nil {
		return tools{server, tool}
	}
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skip("prometheus and promtool are not in PATH, and there is no apt-get to fetch them")
	}
	dir := t.TempDir()
	fetch := exec.CommandContext(t.Context(), "sh", "-ec", "apt-get -q download prometheus || { apt-get -q update && apt-get -q download prometheus; }; dpkg -x prometheus_*.deb .")
	fetch.Dir = dir
	if out, err := fetch.CombinedOutput(); err != nil {
		t.Fatalf("fetch prometheus: %v:\n%s", err, out)
	}
	return tools{filepath.Join(dir, "usr/bin/prometheus"), filepath.Join(dir, "usr/bin/promtool")}
}

// prometheusServer is a Prometheus server that scrapes a cluster.
type prometheusServer struct {
	t    *testing.T
	addr string
}

func startPrometheus(t *testing.T, c *proctest.Cluster) *prometheusServer {
	t.Helper()
	var targets []string
	for _, n := range c.Servers {
		targets = append(targets, n.HTTP)
	}
	addrs, err := spawn.FreeAddrs(1)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	config := filepath.Join(dir, "prometheus.yaml")
	text := fmt.Sprintf("global: {scrape_interval: 1s}\nscrape_configs:\n- {job_name: starling, static_configs: [{targets: [%s]}]}\n", strings.Join(targets, ", "))
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(prometheusTools(t).prometheus, "--config.file", config, "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", addrs[0])
	if err := spawn.Start(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() }) // Wait only reports the kill
	return &prometheusServer{t, addrs[0]}
}

// instantQuery runs an instant query and returns its values.
func (w *prometheusServer) instantQuery(query string) ([]float64, error) {
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+w.addr+"/api/v1/query?query="+url.QueryEscape(query), nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var reply struct {
		Error string
		Data  struct{ Result []struct{ Value [2]any } }
	}
	if err := json.NewDecoder(resp.Body).Decode(&reply); err != nil || reply.Error != "" {
		return nil, fmt.Errorf("%s (%w)", reply.Error, err)
	}
	var values []float64
	for _, r := range reply.Data.Result {
		v, err := strconv.ParseFloat(fmt.Sprint(r.Value[1]), 64)
		if err != nil {
			return nil, err
		}
		values = append(values, v)
	}
	return values, nil
}

// runWorkload writes and reads items, one at a time. A client that may retry cuts an attempt short if the
// machine stalls, and nodes count that as a failed request, so each call has a single attempt.
func runWorkload(t *testing.T, c *proctest.Cluster, duration time.Duration) {
	db := c.Client(client.MaxTries(1))
	for i, end := 0, time.Now().Add(duration); time.Now().Before(end); i++ {
		key := client.NewKey(strconv.Itoa(i%1000), "")
		_, setErr := db.Set(t.Context(), "default", key, make([]byte, 1<<10))
		_, getErr := db.Get(t.Context(), "default", key)
		if err := errors.Join(setErr, getErr); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// TestHealthyClusterChartsAndAlerts runs a workload on five healthy nodes, and checks that every
// chart has data and that no alert condition holds.
func TestHealthyClusterChartsAndAlerts(t *testing.T) {
	long.Test(t)
	c := proctest.New(t, proctest.Options{Name: "watched"})
	w := startPrometheus(t, c)
	runWorkload(t, c, 25*time.Second)
	if up, err := w.instantQuery(`up{job="starling"}`); err != nil || !slices.Equal(up, []float64{1, 1, 1, 1, 1}) {
		t.Fatalf("nodes that are scraped: %v, %v", up, err)
	}
	dashboardVars := strings.NewReplacer("$cluster", "watched", "$zone", ".*", "$node", ".*", "$__rate_interval", "15s")
	for _, p := range panels {
		for _, l := range p.queries {
			values, err := w.instantQuery(dashboardVars.Replace(l.query))
			if err != nil || len(values) == 0 || slices.ContainsFunc(values, math.IsNaN) {
				t.Errorf("%s, %s: %v, %v", p.title, l.legend, values, err)
			}
			if strings.Contains(l.legend, "{{name}}") && len(values) != len(c.Servers) {
				t.Errorf("%s shows %d nodes", p.title, len(values))
			}
		}
	}
	// Ignore the disk forecast: half a minute of initial growth does not predict the next day.
	ignored := map[string]bool{"StarlingDiskFullSoon": true}
	for _, r := range loadAlertRules(t).Groups[0].Rules {
		if firing, err := w.instantQuery(r.Expr); err != nil || len(firing) > 0 && !ignored[r.Alert] {
			t.Errorf("%s: %v, %v", r.Alert, firing, err)
		}
	}
	for _, reason := range pb.Reason_name { // a busy machine causes OVERLOADED, for example
		query := fmt.Sprintf("sum by (verb) (starling_requests_total{result=%q})", strings.TrimPrefix(reason, "REASON_"))
		if counts, _ := w.instantQuery(query); len(counts) > 0 { // the queries above report errors
			t.Logf("%s: %v", query, counts)
		}
	}
	w.checkLabelsExist()
}

var groupingClauseRE = regexp.MustCompile(`\b(?:by|on) \(([a-z_, ]+)\)`)

// checkLabelsExist checks that the labels in "by" and "on" clauses exist, because PromQL silently
// ignores missing ones.
func (w *prometheusServer) checkLabelsExist() {
	// A healthy cluster has no hints (label target) and no storage failures (label member).
	// One datacenter has no replication lag, whose labels (source, bucket) the simulation checks.
	// A cluster without TLS has no users (label user), and so no rate quotas (label limit).
	known := map[string]bool{
		"job": true, "instance": true, "name": true, "target": true, "member": true, "source": true, "bucket": true,
		"user": true, "limit": true,
	}
	for _, label := range []string{"le", "verb", "state", "version", "reason", "action"} {
		values, err := w.instantQuery(fmt.Sprintf(`count({job="starling",%s!=""})`, label))
		known[label] = err == nil && len(values) == 1
	}
	var queries []string
	for _, p := range panels {
		for _, l := range p.queries {
			queries = append(queries, l.query)
		}
	}
	for _, r := range loadAlertRules(w.t).Groups[0].Rules {
		queries = append(queries, r.Expr)
	}
	for _, q := range queries {
		for _, group := range groupingClauseRE.FindAllStringSubmatch(q, -1) {
			for label := range strings.SplitSeq(group[1], ",") {
				if !known[strings.TrimSpace(label)] {
					w.t.Errorf("%s: no metric has the label %s; known labels: %v", q, label, slices.Sorted(maps.Keys(known)))
				}
			}
		}
	}
}
