package sim

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/sim/replay"
)

var (
	faultsFlag = flag.String("faults", "",
		"comma-separated indexes of the only faults to keep of a seed's plan; \"none\" for none")
	liveTraceFlag  = flag.Bool("live", false, "write the trace to the standard error as it grows")
	traceDirFlag   = flag.String("traces", "", "directory for the traces of all runs; a failed run leaves one in any case")
	shrinkRunsFlag = flag.Int("shrink", 0, "spend up to this many runs on removing faults from a seed that fails")
)

// maxReportedViolations limits the violations in a test's log. The trace has all of them.
const maxReportedViolations = 20

// outcome is the part of a Result that a child process returns.
type outcome struct {
	Violations []history.Violation
	Stats      Stats
	Trace      []byte
}

// checkers returns the sorted names of the checkers that reported a violation.
func (o outcome) checkers() (names []string) {
	for _, v := range o.Violations {
		names = append(names, v.Checker)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// simulate runs a plan with the faults that have the given indexes. A test may simulate only one plan.
func simulate(t *testing.T, p *Plan, faults []int) outcome {
	t.Helper()
	return replay.Call(t, faults, func(t *testing.T, faults []int) (o outcome) {
		bubble.Test(t, func(*testing.T) {
			r := Run(p.WithFaults(faults))
			o = outcome{r.Violations, r.Stats, []byte(r.Trace())}
		})
		return o
	})
}

// checkPlan simulates a plan. If that finds violations, it fails the test and shows how to repeat the run.
func checkPlan(t *testing.T, p *Plan) outcome {
	if *shrinkRunsFlag > 0 && !replay.Enabled() {
		t.Fatal("-shrink needs runs that replay")
	}
	faults := selectedFaults(t, p)
	o := simulate(t, p, faults)
	for _, v := range o.Violations[:min(len(o.Violations), maxReportedViolations)] {
		t.Error(v)
	}
	saveTrace(t, fmt.Sprint("seed-", p.Seed), o.Trace)
	if len(o.Violations) == 0 {
		return o
	}
	t.Logf("seed %d has %d violations, reported by: %s", p.Seed, len(o.Violations), strings.Join(o.checkers(), ", "))
	if !replay.Enabled() {
		t.Logf("this run cannot be repeated exactly; to run its plan again: %s", replay.Command(t))
		return o
	}
	t.Logf("to repeat the failure: %s", replay.Command(t))
	if *shrinkRunsFlag > 0 && len(faults) == 0 {
		t.Log("the plan has no faults to remove")
	} else if *shrinkRunsFlag > 0 {
		shrink(t, p, faults, o.Violations[0].Checker)
	}
	return o
}

// shrink logs a small set of faults with which the checker still reports a violation.
func shrink(t *testing.T, p *Plan, faults []int, checker string) {
	needed := Shrink(faults, *shrinkRunsFlag, func(faults []int) bool {
		t.Logf("trying -faults=%s", formatFaults(faults)) // a panic in this run ends the test
		return slices.Contains(simulate(t, p, faults).checkers(), checker)
	})
	t.Logf("checker %s still fails with %d of the %d faults:", checker, len(needed), len(faults))
	for _, i := range needed {
		t.Logf("  %d: %v", i, p.Faults[i])
	}
	t.Logf("to repeat the smaller failure: %s -shrink=0 -faults=%s", replay.Command(t), formatFaults(needed))
}

// formatFaults returns the value of -faults that keeps the given faults.
func formatFaults(indexes []int) string {
	if len(indexes) == 0 {
		return "none"
	}
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(indexes), " ", ","), "[]")
}

// selectedFaults returns the indexes of the faults that -faults keeps.
func selectedFaults(t *testing.T, p *Plan) (indexes []int) {
	switch *faultsFlag {
	case "none":
	case "":
		for i := range p.Faults {
			indexes = append(indexes, i)
		}
	default:
		for text := range strings.SplitSeq(*faultsFlag, ",") {
			i, err := strconv.Atoi(text)
			if err != nil || i < 0 || i >= len(p.Faults) {
				t.Fatalf("-faults: got %q, want an index below %d", text, len(p.Faults))
			}
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// newTestTrace returns the trace of a scripted test, which saves it at the end.
func newTestTrace(t *testing.T) *trace {
	if *faultsFlag != "" || *shrinkRunsFlag > 0 {
		t.Fatal("-faults and -shrink need a plan, and this test is scripted")
	}
	tr := newTrace()
	t.Cleanup(func() { saveTrace(t, strings.ReplaceAll(replay.TestName(t), "/", "-"), []byte(tr.String())) })
	return tr
}

// saveTrace writes a trace to a file that outlives the test, if the test has failed or -traces is set.
func saveTrace(t *testing.T, name string, text []byte) {
	dir := *traceDirFlag
	if dir == "" {
		if !t.Failed() {
			return
		}
		family, _, _ := strings.Cut(t.Name(), "/")
		dir = filepath.Join(os.TempDir(), "starling-sim", family)
	}
	path := filepath.Join(dir, name+".trace")
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = os.WriteFile(path, text, 0o600)
	}
	if err != nil {
		t.Errorf("save the trace: %v", err)
		return
	}
	t.Logf("the trace is in %s", path)
}
