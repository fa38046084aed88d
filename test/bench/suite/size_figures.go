//go:build unix

package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// Keys of report.Figures.
const (
	// recordsRead is per operation, or per item that was scanned, moved or rebuilt.
	recordsRead = "records_read"

	// transferRateShare is the streaming rate after rampUpTime, divided by defaultTransferRate.
	transferRateShare = "transfer_rate_share"
	meanTransferRate  = "mean_mb_per_second"
	failedRequests    = "failed_requests"
	p99Before         = "p99_before_ms"
	p99During         = "p99_during_ms"

	// diskFreedShare is the minimum over the old nodes. Each node's own key has its name as a suffix.
	diskFreedShare = "disk_freed_share"
	reclaimSeconds = "reclaim_seconds"
)

func figure(key string) func(report) float64 {
	return func(r report) float64 { return r.Figures[key] }
}

// nodeMetrics returns the metrics of one of a cluster's nodes. With --production, the keys omit labels.
func (s *suite) nodeMetrics(ctx context.Context, c *spawn.Cluster, n *spawn.Server) (map[string]float64, error) {
	if s.opts.production {
		return productionCluster{c}.scrape(ctx, n)
	}
	return scrape(ctx, n)
}

// sumMetrics adds up the metrics of the nodes that have been started.
func (s *suite) sumMetrics(ctx context.Context, c *spawn.Cluster) (map[string]float64, error) {
	sum := map[string]float64{}
	for _, n := range c.Servers {
		if n.PID() == 0 {
			continue
		}
		metrics, err := s.nodeMetrics(ctx, c, n)
		if err != nil {
			return nil, err
		}
		for name, value := range metrics {
			sum[name] += value
		}
	}
	return sum, nil
}

// countRecords calls measure. For Starling, it adds the records read and other counts for each operation to the report.
func (s *suite) countRecords(ctx context.Context, store string, measure func() (report, error)) (report, error) {
	if !isStarling(store) {
		return measure()
	}
	before, err := s.sumMetrics(ctx, s.clusters[store])
	if err != nil {
		return report{}, err
	}
	rep, err := measure()
	if err != nil {
		return report{}, err
	}
	after, err := s.sumMetrics(ctx, s.clusters[store])
	rep.Figures = map[string]float64{}
	for figure, metric := range map[string]string{
		recordsRead: "starling_storage_records_examined_total", "peer_requests": "starling_peer_requests_sent_total",
		"allocations": "go_memstats_mallocs_total", "allocated_bytes": "go_memstats_alloc_bytes_total",
	} {
		if total, counted := after[metric]; counted {
			rep.Figures[figure] = (total - before[metric]) / float64(rep.Result.Total.Succeeded)
		}
	}
	return rep, err
}

// evaluateFigureTargets evaluates the absolute targets for the figures of the current build.
func evaluateFigureTargets(rounds []round) []targetResult {
	rows := evaluateTargets(rounds, figureUpperBounds, targetResult{})
	rows = append(rows, evaluateTargets(rounds, figureLowerBounds, targetResult{IsLowerBound: true})...)
	if failed := figuresOf(rounds, storeStarling, loadedJoin)[failedRequests]; len(failed) > 0 {
		rows = append(rows, evaluateSingleValue(loadedJoin, "failed requests, the worst run", 0, false, new(slices.Max(failed))))
	}
	return rows
}

// figuresOf returns the values of each figure of a measurement, in the order of the runs.
func figuresOf(rounds []round, store, name string) map[string][]float64 {
	runs := map[string][]float64{}
	for _, r := range rounds {
		rep, _ := r.findReport(store, name)
		for key, value := range rep.Figures {
			runs[key] = append(runs[key], value)
		}
	}
	return runs
}

// renderFigures formats the figures of all stores as a table.
func renderFigures(rounds []round) string {
	var lines strings.Builder
	for _, name := range allSizeMeasurements {
		for _, store := range storeNames {
			runs := figuresOf(rounds, store, name)
			for _, key := range slices.Sorted(maps.Keys(runs)) {
				fmt.Fprintf(&lines, "%s\t%s\t%s\t%s\t%s\n",
					strings.ToUpper(name), store, key, formatValue(median(runs[key])), formatValues(runs[key]))
			}
		}
	}
	if lines.Len() == 0 {
		return ""
	}
	return tabulate(func(w *tabwriter.Writer) {
		fmt.Fprint(w, "\nWORKLOAD\tSTORE\tFIGURE\tMEDIAN\tRUNS\n", lines.String())
	})
}
