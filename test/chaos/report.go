package chaos

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/starling-db/starling/test/history"
)

// slowOpThreshold is the latency above which an operation counts as slow.
const slowOpThreshold = time.Second

// faultImpact counts the outcomes of the operations that overlapped a fault.
type faultImpact struct {
	numOps, refused, unknown, slow int
	slowest                        time.Duration
}

func (t *faultImpact) add(op *history.Op) {
	t.numOps++
	switch op.Outcome {
	case history.Refused:
		t.refused++
	case history.Unknown:
		t.unknown++
	}
	took := op.End - op.Start
	if took > slowOpThreshold {
		t.slow++
	}
	t.slowest = max(t.slowest, took)
}

// markFaulted notes on each operation whether it overlapped a fault.
func markFaulted(ops []history.Op, faults []InjectedFault) {
	for i := range ops {
		ops[i].DuringFault = slices.ContainsFunc(faults, func(f InjectedFault) bool { return overlaps(&ops[i], f) })
	}
}

func overlaps(op *history.Op, f InjectedFault) bool {
	return op.Start <= f.end() && op.End >= f.BeganAt
}

// faultImpacts returns the impact of each fault.
func faultImpacts(ops []history.Op, faults []InjectedFault) []faultImpact {
	all := make([]faultImpact, len(faults))
	for i := range ops {
		for k, f := range faults {
			if overlaps(&ops[i], f) {
				all[k].add(&ops[i])
			}
		}
	}
	return all
}

// writeReport writes the injected faults, their impact, and statistics for each kind of operation.
func writeReport(w io.Writer, ops []history.Op, faults []InjectedFault) error {
	faults = slices.Clone(faults)
	slices.SortFunc(faults, func(a, b InjectedFault) int { return cmp.Compare(a.BeganAt, b.BeganAt) })
	all := faultImpacts(ops, faults)
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	row := func(format string, args ...any) { _, _ = fmt.Fprintf(table, format, args...) } // Flush reports errors

	row("\nfault at\tlasted\tready after\toperations\trefused\tunknown\tslow\tslowest\t  what\n")
	for i, f := range faults {
		note := ""
		if f.Note != "" {
			note = " (" + f.Note + ")"
		}
		after := "-"
		if f.ReadyAt > 0 {
			after = formatSeconds(f.ReadyAt - f.HealedAt)
		}
		row("%s\t%s\t%s\t%s\t  %v%s\n",
			formatSeconds(f.BeganAt), formatSeconds(f.HealedAt-f.BeganAt), after, all[i], f.Event, note)
	}

	row("\nkind\tfaults\toperations\trefused\tunknown\tslow\tslowest\t\n")
	byKind := make(map[FaultKind]faultImpact)
	count := make(map[FaultKind]int)
	var kinds []FaultKind
	for i, f := range faults {
		if count[f.Kind]++; count[f.Kind] == 1 {
			kinds = append(kinds, f.Kind)
		}
		t := byKind[f.Kind]
		t.merge(all[i])
		byKind[f.Kind] = t
	}
	slices.Sort(kinds)
	for _, k := range kinds {
		row("%s\t%d\t%s\t\n", k, count[k], byKind[k])
	}
	row("(faults overlap: an operation counts for each; slow is above %v)\n", slowOpThreshold)

	row("\noperation\tdone\trefused\tunknown\tunder faults\tp50\tp99\tslowest\t\n")
	for _, kind := range []history.Kind{history.Put, history.Delete, history.Read} {
		row("%s\n", formatOpStats(kind, ops))
	}
	return table.Flush()
}

func (t *faultImpact) merge(o faultImpact) {
	t.numOps += o.numOps
	t.refused += o.refused
	t.unknown += o.unknown
	t.slow += o.slow
	t.slowest = max(t.slowest, o.slowest)
}

func (t faultImpact) String() string {
	return fmt.Sprintf("%d\t%d\t%d\t%d\t%s", t.numOps, t.refused, t.unknown, t.slow, formatSeconds(t.slowest))
}

func formatSeconds(d time.Duration) string { return fmt.Sprintf("%.1fs", d.Seconds()) }

// formatOpStats returns the report row for one kind of operation. Latencies cover only successful
// operations.
func formatOpStats(kind history.Kind, ops []history.Op) string {
	var took []time.Duration
	count := make(map[history.Outcome]int)
	faulted := 0
	for i := range ops {
		op := &ops[i]
		if op.Kind != kind {
			continue
		}
		count[op.Outcome]++
		if op.DuringFault {
			faulted++
		}
		if op.Outcome == history.Done {
			took = append(took, op.End-op.Start)
		}
	}
	slices.Sort(took)
	at := func(share float64) time.Duration {
		if len(took) == 0 {
			return 0
		}
		return took[min(int(share*float64(len(took))), len(took)-1)].Round(100 * time.Microsecond)
	}
	return fmt.Sprintf("%s\t%d\t%d\t%d\t%d\t%v\t%v\t%v\t", kind, count[history.Done], count[history.Refused], count[history.Unknown],
		faulted, at(0.5), at(0.99), at(1))
}
