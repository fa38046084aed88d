package benchcmd

import (
	"bytes"
	"context"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/bench"
	"github.com/starling-db/starling/internal/transport/nodehttp"
)

// maxMetricsBytes limits the size of one node's metrics page, in bytes.
const maxMetricsBytes = 16 << 20

// scrapeTimeout is the time limit for fetching one metrics page.
const scrapeTimeout = 5 * time.Second

// metricsScraper fetches the metrics of the nodes under test.
type metricsScraper struct {
	nodes []client.NodeStatus
	// err is set if the nodes could not be listed.
	err  error
	http *cmdenv.HTTPClient
}

// newMetricsScraper returns a scraper for the nodes that are alive or suspect.
func newMetricsScraper(ctx context.Context, c *client.Client, env *cmdenv.Env) *metricsScraper {
	b := &metricsScraper{}
	s, err := c.Status(ctx)
	if err != nil {
		b.err = err
		return b
	}
	if b.http, b.err = env.NewHTTPClient(scrapeTimeout); b.err != nil {
		return b
	}
	for _, n := range s.Nodes {
		if n.Liveness == client.Alive || n.Liveness == client.Suspect {
			b.nodes = append(b.nodes, n)
		}
	}
	return b
}

// scrapeAllNodes scrapes the metrics of all nodes in order, and then again in the same order.
// Package bench compares the two passes to detect nodes that run in the same OS process.
func (b *metricsScraper) scrapeAllNodes(ctx context.Context) []bench.NodeSample {
	out := make([]bench.NodeSample, len(b.nodes))
	for i, n := range b.nodes {
		out[i].Node = n.Name
		out[i].Host = nodehttp.Host(nodehttp.DialAddr(n.HTTPAddr, n.ClientAddr, n.PeerAddr))
		out[i].FirstScrape, out[i].Err = b.fetchMetrics(ctx, n)
	}
	for i, n := range b.nodes {
		if out[i].Err == nil {
			out[i].SecondScrape, out[i].Err = b.fetchMetrics(ctx, n)
		}
	}
	return out
}

func (b *metricsScraper) fetchMetrics(ctx context.Context, n client.NodeStatus) (bench.Metrics, error) {
	page, err := b.http.Get(ctx, n, "/metrics", maxMetricsBytes)
	if err != nil {
		return nil, err
	}
	return bench.ParseMetrics(bytes.NewReader(page))
}
