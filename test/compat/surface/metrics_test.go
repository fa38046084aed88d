package surface

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// metricPattern matches the name and labels of a Starling metric at the start of a line.
var (
	metricPattern = regexp.MustCompile(`(?m)^(starling_\w+)(?:\{([^}]*)\})? `)
	labelPattern  = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
)

// readRepairMetric is a metric that a node exports only after a read repair, so tests cannot rely on it.
const readRepairMetric = "starling_read_repairs_total when"

// metricsOf returns one line for each metric that any node exports, with its name and label names.
func metricsOf(t *testing.T, c *testcluster.Cluster) []string {
	t.Helper()
	var lines []string
	for i := range nodes {
		reply, err := http.Get("http://" + c.HTTPAddr(i) + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		page, err := io.ReadAll(reply.Body)
		if err := errors.Join(err, reply.Body.Close()); err != nil {
			t.Fatal(err)
		}
		for _, found := range metricPattern.FindAllStringSubmatch(string(page), -1) {
			line := found[1]
			for _, l := range labelPattern.FindAllStringSubmatch(found[2], -1) {
				line += " " + l[1]
			}
			lines = append(lines, line)
		}
	}
	slices.Sort(lines)
	return slices.DeleteFunc(slices.Compact(lines), func(line string) bool { return line == readRepairMetric })
}

const nodes = 3

// TestEarlierMetricsStillExist checks that every metric that the previous release exports after a few
// requests still exists, with the same labels.
func TestEarlierMetricsStillExist(t *testing.T) {
	c := testcluster.New(t, testcluster.Options{Nodes: nodes})
	sendRequests(t, c.Client())
	c.Eventually("nodes have chosen their anti-entropy peers", func() bool {
		return slices.Contains(metricsOf(t, c), "starling_repair_oldest_seconds")
	})
	current := metricsOf(t, c)
	if *writeFlag != "" {
		if err := os.WriteFile(*writeFlag, []byte(strings.Join(current, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	checkGolden(t, "metrics.txt", func(t *testing.T, golden string) {
		for line := range strings.Lines(golden) {
			if line = strings.TrimSpace(line); !slices.Contains(current, line) {
				t.Errorf("metric and labels are gone: %s", line)
			}
		}
	})
}

// sendRequests sends enough puts, gets and deletes that every node serves each kind of request.
func sendRequests(t *testing.T, cl *client.Client) {
	t.Helper()
	for i := range 30 {
		key := client.NewKey(fmt.Sprint(i), "")
		_, err := cl.Put(t.Context(), "default", key, []byte("value"))
		if err == nil {
			_, err = cl.Get(t.Context(), "default", key)
		}
		if err == nil {
			_, err = cl.Delete(t.Context(), "default", key)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
