package sim

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/starling-db/starling/test/check/resources"
	"github.com/starling-db/starling/test/history"
)

const (
	// sampleEvery is the interval between resource usage samples.
	sampleEvery = 10 * time.Second
	// goroutinesPerNode and goroutinesPerLink bound the goroutines of an idle cluster after any
	// faults, including the test's own. Each node has a link to every other node, which has up to
	// three connections.
	goroutinesPerNode, goroutinesPerLink = 84, 50
	// maxMetricsBytes limits the size of a metrics response in bytes.
	maxMetricsBytes = 1 << 20
)

var errNoMetrics = errors.New("does not export in-flight request metrics")

// sampleLoop samples resource usage periodically until ctx is done.
func (r *run) sampleLoop(ctx context.Context) {
	for sleep(ctx, sampleEvery) == nil {
		r.sampleNodes(ctx)
	}
}

// sampleIdle records the goroutine count and resource usage of the idle cluster.
func (r *run) sampleIdle() {
	time.Sleep(quiescePeriod) // the cluster is not idle directly after the final checks
	r.samples = append(r.samples, history.Sample{At: r.trace.elapsed(), Goroutines: countGoroutines()})
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	r.sampleNodes(ctx)
	// Drop the samples of departed nodes: their last sample was taken under load.
	r.samples = slices.DeleteFunc(r.samples,
		func(s history.Sample) bool { return s.Node != "" && r.c.runningNode(nodeIndex(s.Node)) == nil })
}

// sampleNodes samples each running node, skipping nodes that do not respond.
func (r *run) sampleNodes(ctx context.Context) {
	for i := range r.c.members {
		if r.c.runningNode(i) == nil {
			continue
		}
		switch s, err := r.sampleNode(ctx, i); {
		case err == nil:
			r.samples = append(r.samples, s)
		case errors.Is(err, errNoMetrics):
			r.addViolation("%s %v", nodeName(i), err)
		default:
			r.coverage.Excuse(resources.Name, "node did not respond", 1)
		}
	}
}

func (r *run) sampleNode(ctx context.Context, i int) (history.Sample, error) {
	s := history.Sample{At: r.trace.elapsed(), Node: nodeName(i)}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.c.members[i].cfg.HTTPAddr+"/metrics", nil)
	if err != nil {
		return s, err
	}
	web := &http.Transport{DialContext: r.c.dialHTTP, DisableKeepAlives: true}
	defer web.CloseIdleConnections()
	resp, err := (&http.Client{Transport: web}).Do(req)
	if err != nil {
		return s, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return s, errors.New(resp.Status)
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(io.LimitReader(resp.Body, maxMetricsBytes))
	if err != nil {
		return s, err
	}
	sum := func(name string) (total float64) {
		for _, m := range families[name].GetMetric() {
			total += m.GetGauge().GetValue()
		}
		return total
	}
	s.InFlight, s.PeerCallsInFlight =
		int(sum("starling_requests_in_flight")), int(sum("starling_peer_requests_in_flight"))
	s.HintBytes = int64(sum("starling_hint_bytes"))
	if purged := families["starling_purged_items_removed_total"].GetMetric(); len(purged) > 0 {
		r.numPurged[i] = max(r.numPurged[i], int(purged[0].GetCounter().GetValue()))
	}
	if families["starling_requests_in_flight"] == nil || families["starling_peer_requests_in_flight"] == nil {
		return s, errNoMetrics
	}
	return s, nil
}

// resourceLimits returns the resource limits implied by the configuration.
func (r *run) resourceLimits() history.Limits {
	cfg, n := r.c.members[0].cfg, len(r.c.members)
	perLink := goroutinesPerLink
	if r.plan.Regions.RoundTrip > 0 {
		perLink++ // even an idle node often waits for the answers to its poll of the replication lag
	}
	return history.Limits{
		Goroutines: goroutinesPerNode*n + perLink*n*(n-1), InFlight: cfg.MaxInFlight,
		HintBytes: int64(cfg.HintBytes),
	}
}

// countGoroutines counts the goroutines in the current synctest bubble, excluding concurrent runs.
func countGoroutines() int {
	own := make([]byte, 256)
	own = own[:runtime.Stack(own, false)]
	_, bubble, found := bytes.Cut(own, []byte("synctest bubble "))
	if !found {
		return 0
	}
	mark := "synctest bubble " + string(bubble[:bytes.IndexByte(bubble, ']')]) + "]"
	for size := 4 << 20; ; size *= 2 {
		all := make([]byte, size)
		if n := runtime.Stack(all, true); n < size {
			return strings.Count(string(all[:n]), mark)
		}
	}
}
