package bench

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
)

const sampleMetricsPage = `# HELP process_cpu_seconds_total Total user and system CPU time spent in seconds.
# TYPE process_cpu_seconds_total counter
process_cpu_seconds_total 12.5
# TYPE process_resident_memory_bytes gauge
process_resident_memory_bytes 1.048576e+06
# TYPE starling_requests_total counter
starling_requests_total{level="quorum",result="ok",verb="get"} 10
starling_requests_total{level="quorum",result="ok",verb="put"} 5
# TYPE starling_request_duration_seconds histogram
starling_request_duration_seconds_bucket{le="1"} 3
starling_request_duration_seconds_bucket{le="+Inf"} 3
starling_request_duration_seconds_sum 1
starling_request_duration_seconds_count 3
`

func TestParseMetrics(t *testing.T) {
	m, err := ParseMetrics(strings.NewReader(sampleMetricsPage))
	if err != nil {
		t.Fatal(err)
	}
	want := Metrics{metricCPU: 12.5, metricMemory: 1 << 20, "starling_requests_total": 15}
	for name, v := range want {
		if m[name] != v {
			t.Errorf("%s = %v, want %v", name, m[name], v)
		}
	}
	if _, err := ParseMetrics(strings.NewReader("process_cpu_seconds_total twelve\n")); err == nil {
		t.Error("an invalid metrics page was accepted")
	}
}

func TestSelfMetrics(t *testing.T) {
	before := SelfMetrics()
	if _, ok := before[metricCPU]; !ok {
		t.Skip("this system does not report process CPU time")
	}
	if seconds, ok := SelfMetrics().CPUSince(before); !ok || seconds < 0 || seconds > 60 {
		t.Errorf("%v CPU-seconds, %v", seconds, ok)
	}
	if _, ok := SelfMetrics().CPUSince(Metrics{}); ok {
		t.Error("CPUSince succeeded without an earlier sample")
	}
}

// newSample returns a node's sample with the given process start time and CPU time. The last two
// arguments are the allocated bytes at the first and second scrape.
func newSample(node string, start, cpu, first, again float64) NodeSample {
	at := func(allocated float64) Metrics {
		return Metrics{
			metricStartTime: start, metricCPU: cpu, metricAllocatedBytes: allocated, metricMemory: 1000,
			metricFsyncs: 2 * cpu, metricPeerRequests: 30 * cpu, metricPeerFrames: 10 * cpu,
		}
	}
	return NodeSample{Node: node, Host: "127.0.0.1", FirstScrape: at(first), SecondScrape: at(again)}
}

func TestUsageOfProcesses(t *testing.T) {
	// n1 and n2 have the same start time, as when a script launches them, but must count as
	// separate processes.
	u := NewClusterUsage(
		[]NodeSample{
			newSample("n1", 100, 10, 500, 501), newSample("n2", 100, 11, 700, 701),
			newSample("n3", 101, 12, 500.5, 502),
		},
		[]NodeSample{
			newSample("n1", 100, 13, 900, 901), newSample("n2", 100, 15, 800, 801),
			newSample("n3", 101, 17, 900.5, 902),
		},
	)
	if !u.CoversAllNodes || len(u.Processes) != 3 || u.CPUSeconds != 3+4+5 || len(u.Notes) != 0 {
		t.Fatalf("%+v", u)
	}
	p := u.Processes[1]
	if p.Nodes[0] != "n2" || p.CPUSeconds != 4 || p.ResidentBytes != 1000 ||
		p.Fsyncs != 8 || p.PeerRequests/p.PeerFrames != 3 {
		t.Errorf("%+v", p)
	}
}

func TestNodesOfOneProcessCountOnce(t *testing.T) {
	u := NewClusterUsage(
		[]NodeSample{
			newSample("n1", 100, 10, 500, 503), newSample("n2", 100, 10, 501, 504), newSample("n3", 100, 10, 502, 505),
		},
		[]NodeSample{
			newSample("n1", 100, 16, 900, 903), newSample("n2", 100, 16, 901, 904), newSample("n3", 100, 16, 902, 905),
		},
	)
	if !u.CoversAllNodes || len(u.Processes) != 1 || u.CPUSeconds != 6 {
		t.Fatalf("%+v", u)
	}
	if c := u.CostPerOp(1); u.Processes[0].Fsyncs != 3*12 || *c.Fsyncs != 3*12 || *c.AllocatedBytes != 900-503 {
		t.Errorf("totals of three nodes: %+v, %+v", u.Processes[0], c)
	}
	if !slices.Equal(u.Processes[0].Nodes, []string{"n1", "n2", "n3"}) || len(u.Notes) != 1 ||
		!strings.Contains(u.Notes[0], "3 nodes") {
		t.Errorf("%+v", u)
	}
}

func TestIncompleteUsage(t *testing.T) {
	failed := NodeSample{Node: "n2", Err: errors.New("connection refused")}
	for name, c := range map[string]struct {
		before, after []NodeSample
		note          string
	}{
		"unreachable": {
			[]NodeSample{newSample("n1", 100, 10, 1, 2), failed},
			[]NodeSample{newSample("n1", 100, 12, 3, 4), failed}, "Metrics of n2 are unavailable: connection refused.",
		},
		"restarted": {
			[]NodeSample{newSample("n1", 100, 10, 1, 2), newSample("n2", 101, 10, 1, 2)},
			[]NodeSample{newSample("n1", 100, 12, 3, 4), newSample("n2", 200, 1, 1, 2)},
			"Metrics of n2 are unavailable: the node restarted during the run.",
		},
	} {
		u := NewClusterUsage(c.before, c.after)
		if u.CoversAllNodes || u.CPUSeconds != 2 || len(u.Processes) != 1 || !slices.Contains(u.Notes, c.note) {
			t.Errorf("%s: %+v", name, u)
		}
	}
	if u := NewClusterUsage(nil, nil); u.CoversAllNodes || len(u.Processes) != 0 {
		t.Errorf("usage without nodes = %+v", u)
	}
}

func TestPerMillionOps(t *testing.T) {
	if got := PerMillionOps(3, 20_000); math.Abs(got-150) > 1e-9 {
		t.Error(got)
	}
	if got := PerMillionOps(3, 0); got != 0 {
		t.Error(got)
	}
	for k := range numKinds {
		if fmt.Sprint(k) == "" {
			t.Errorf("kind %d has no name", int(k))
		}
	}
}

func TestCostPerOp(t *testing.T) {
	samples := func(counters ...Metrics) (out []NodeSample) {
		for i, m := range counters {
			m[metricStartTime], m[metricCPU] = float64(i+1), 10+m[metricFsyncs]
			out = append(out, NodeSample{Node: fmt.Sprint("n", i), Host: "127.0.0.1", FirstScrape: m, SecondScrape: m})
		}
		return out
	}
	approxEqual := func(got *float64, want float64) bool { return got != nil && math.Abs(*got-want) < 1e-9 }
	// The second and third nodes lack the flushed bytes metric.
	u := NewClusterUsage(
		samples(Metrics{metricFsyncs: 5, metricFlushedBytes: 7, metricWALBytes: 0},
			Metrics{metricFsyncs: 6, metricWALBytes: 0}, Metrics{metricFsyncs: 0, metricWALBytes: 0}),
		samples(Metrics{metricFsyncs: 9, metricFlushedBytes: 9, metricWALBytes: 0},
			Metrics{metricFsyncs: 7, metricWALBytes: 0}, Metrics{metricFsyncs: 5, metricWALBytes: 0}),
	)
	c := u.CostPerOp(20)
	if !approxEqual(c.Fsyncs, 0.5) || !approxEqual(c.WALBytes, 0) {
		t.Errorf("%+v", c)
	}
	if c.FlushedBytes != nil || c.CompactedBytes != nil {
		t.Error("a cost was reported for a metric that some nodes lack")
	}
	if c := u.CostPerOp(0); c != (Cost{}) {
		t.Errorf("without operations: %+v", c)
	}
	u.CoversAllNodes = false
	if c := u.CostPerOp(20); c != (Cost{}) {
		t.Errorf("without a node: %+v", c)
	}
}
