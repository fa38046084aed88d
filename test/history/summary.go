package history

import (
	"fmt"
	"strings"
)

// Summary holds the operation counts of a run.
type Summary struct {
	Ops            int
	OpsDuringFault int // operations that overlapped a fault
	Counts         map[Kind]map[Outcome]int
	Items          int
	// AckedWrites is the number of successful writes, including memory-only writes.
	AckedWrites int
}

// Summarize counts the operations of a run.
func Summarize(run *Run) Summary {
	s := Summary{Ops: len(run.Ops), Counts: map[Kind]map[Outcome]int{Put: {}, Delete: {}, Add: {}, Read: {}}}
	items := map[Key]bool{}
	for i := range run.Ops {
		op := &run.Ops[i]
		items[op.Key] = true
		s.Counts[op.Kind][op.Outcome]++
		if op.DuringFault {
			s.OpsDuringFault++
		}
		if op.Kind != Read && op.Outcome == Done {
			s.AckedWrites++
		}
	}
	s.Items = len(items)
	return s
}

// FractionDuringFault returns the fraction of operations that overlapped a fault, from 0 to 1.
func (s Summary) FractionDuringFault() float64 {
	if s.Ops == 0 {
		return 0
	}
	return float64(s.OpsDuringFault) / float64(s.Ops)
}

// CountByOutcome returns the number of operations with outcome o.
func (s Summary) CountByOutcome(o Outcome) (n int) {
	for _, counts := range s.Counts {
		n += counts[o]
	}
	return n
}

// String formats the summary as a short table.
func (s Summary) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d operations on %d items, %.1f %% of them during a fault; %d writes acknowledged\n",
		s.Ops, s.Items, 100*s.FractionDuringFault(), s.AckedWrites)
	for _, k := range []Kind{Put, Delete, Add, Read} {
		c := s.Counts[k]
		if k == Add && len(c) == 0 {
			continue // most runs have no linearizable bucket
		}
		fmt.Fprintf(&b, "  %-6s %8d done %8d refused %8d unknown\n", k, c[Done], c[Refused], c[Unknown])
	}
	return b.String()
}
