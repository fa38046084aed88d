//go:build unix

package main

import (
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/starling-db/starling/internal/bench"
)

// cost is the server-side cost of one operation of a workload.
type cost struct {
	Workload string `json:"workload"`
	bench.Cost
}

// parts returns pointers to the fields of the cost, in print order.
func (c *cost) parts() []**float64 {
	return []**float64{&c.Allocations, &c.Allocated, &c.Fsyncs, &c.Messages, &c.Log, &c.Flushed, &c.Compacted}
}

// costs returns the mean cost over all runs. A median would hide flushes and compactions, which are
// intermittent. A metric is nil if any run lacks it.
func costs(rounds []round) []cost {
	out := []cost{}
	for _, workload := range allMeasurements {
		c, runs := cost{Workload: workload}, 0.0
		for _, r := range rounds {
			found, _ := r.report(starling, workload)
			if found.Each == nil {
				continue
			}
			if runs++; runs == 1 {
				c.Cost = *found.Each
				continue
			}
			mean := c.parts()
			for i, figure := range (&cost{Cost: *found.Each}).parts() {
				if *mean[i] == nil || *figure == nil {
					*mean[i] = nil
					continue
				}
				moved := **mean[i] + (**figure-**mean[i])/runs
				*mean[i] = &moved
			}
		}
		if runs > 0 {
			out = append(out, c)
		}
	}
	return out
}

// renderCosts formats the costs as a table.
func renderCosts(all []cost) string {
	if len(all) == 0 {
		return ""
	}
	return tabulate(func(w *tabwriter.Writer) {
		fmt.Fprintln(w, "\nSTARLING, PER OPERATION\tALLOCATIONS\tBYTES\tFSYNCS\tMESSAGES\tLOG BYTES\tFLUSHED\tCOMPACTED")
		for _, c := range all {
			fmt.Fprint(w, strings.ToUpper(c.Workload))
			for _, figure := range c.parts() {
				text := "-"
				if *figure != nil && **figure >= 1000 {
					text = fmt.Sprintf("%.0f", **figure)
				} else if *figure != nil {
					text = formatValue(**figure)
				}
				fmt.Fprint(w, "\t", text)
			}
			fmt.Fprintln(w)
		}
	})
}
