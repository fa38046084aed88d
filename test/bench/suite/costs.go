//go:build unix

package main

import (
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/starling-db/starling/internal/tools/bench"
)

// workloadCost is the server-side cost of one operation of a workload.
type workloadCost struct {
	Workload string `json:"workload"`
	bench.Cost
}

// metricFields returns pointers to the fields of the cost, in print order.
func (c *workloadCost) metricFields() []**float64 {
	return []**float64{
		&c.Allocations, &c.AllocatedBytes, &c.Fsyncs, &c.PeerRequests, &c.WALBytes, &c.FlushedBytes, &c.CompactedBytes,
	}
}

// meanCosts returns the mean cost over all runs. A median would hide flushes and compactions, which are
// intermittent. A metric is nil if any run lacks it.
func meanCosts(rounds []round) []workloadCost {
	out := []workloadCost{}
	for _, workload := range allMeasurements {
		c, runs := workloadCost{Workload: workload}, 0.0
		for _, r := range rounds {
			found, _ := r.findReport(storeStarling, workload)
			if found.PerOperation == nil {
				continue
			}
			if runs++; runs == 1 {
				c.Cost = *found.PerOperation
				continue
			}
			mean := c.metricFields()
			for i, metric := range (&workloadCost{Cost: *found.PerOperation}).metricFields() {
				if *mean[i] == nil || *metric == nil {
					*mean[i] = nil
					continue
				}
				updated := **mean[i] + (**metric-**mean[i])/runs
				*mean[i] = &updated
			}
		}
		if runs > 0 {
			out = append(out, c)
		}
	}
	return out
}

// renderCosts formats the costs as a table.
func renderCosts(all []workloadCost) string {
	if len(all) == 0 {
		return ""
	}
	return tabulate(func(w *tabwriter.Writer) {
		fmt.Fprintln(w, "\nSTARLING, PER OPERATION\tALLOCATIONS\tBYTES\tFSYNCS\tMESSAGES\tLOG BYTES\tFLUSHED\tCOMPACTED")
		for _, c := range all {
			fmt.Fprint(w, strings.ToUpper(c.Workload))
			for _, metric := range c.metricFields() {
				text := "-"
				if *metric != nil && **metric >= 1000 {
					text = fmt.Sprintf("%.0f", **metric)
				} else if *metric != nil {
					text = formatValue(**metric)
				}
				fmt.Fprint(w, "\t", text)
			}
			fmt.Fprintln(w)
		}
	})
}
