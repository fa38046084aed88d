//go:build unix

package chaos

import (
	"bytes"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/workload"
)

// TestChaosOnProcessCluster runs a short chaos test on real processes and checks the guarantees. It then
// verifies that the checkers detect the removal of an acknowledged write from the final state.
func TestChaosOnProcessCluster(t *testing.T) {
	long.Test(t)
	cluster, err := StartProcesses(t.TempDir(), 5)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	})
	run, violations, err := Run(t.Context(), cluster, Options{
		Seed: 1, Duration: 15 * time.Second, Sessions: 2 * len(workload.Profiles), ThinkTime: DefaultThinkTime,
		MinFaultGap: 2 * time.Second, MaxFaultGap: 4 * time.Second, Out: t.Output(),
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range violations {
		t.Error(v)
	}
	for i := range cluster.Size() {
		if cluster.Running(i) {
			t.Errorf("%s is still running after the run", nodeName(i))
		}
	}
	for _, f := range run.Finals {
		if owners := slices.DeleteFunc(slices.Clone(f.Copies), func(c history.ReplicaState) bool {
			return !c.Owner
		}); len(owners) != workload.Replicas {
			t.Errorf("%v: inspected %d owner replicas, want %d", f.Key, len(owners), workload.Replicas)
		}
	}
	file := filepath.Join(t.TempDir(), "history.gz")
	if err := WriteHistoryFile(file, run); err != nil {
		t.Fatal(err)
	}
	again, err := ReadHistoryFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if len(again.Ops) != len(run.Ops) || len(again.Finals) != len(run.Finals) {
		t.Errorf("%d operations and %d items were kept of %d and %d", len(again.Ops), len(again.Finals), len(run.Ops), len(run.Finals))
	}
	tried, detected := 0, 0
	for restore := range injectLostWrites(again) {
		if passed, err := PrintVerdict(io.Discard, check.All(again)); err != nil {
			t.Fatal(err)
		} else if !passed {
			detected++
		}
		restore()
		if tried++; tried == 10 {
			break
		}
	}
	if tried < 10 || detected < tried {
		t.Errorf("the loss of an acknowledged write was noticed %d times of %d", detected, tried)
	}
}

// injectLostWrites removes one acknowledged write at a time from the final reads, and yields a function that
// restores it. It skips items where such a write may legitimately disappear: through
// last-write-wins, or through a write whose outcome or causal context is unknown.
func injectLostWrites(run *history.Run) iter.Seq[func()] {
	ambiguous := make(map[history.Key]bool)
	for _, op := range run.Ops {
		if op.ReplacesAll || op.Kind != history.Read && op.Outcome == history.Unknown {
			ambiguous[op.Key] = true
		}
	}
	return func(yield func(func()) bool) {
		for i := range run.Finals {
			f := &run.Finals[i]
			if f.Key.Bucket != workload.SiblingsBucket || ambiguous[f.Key] {
				continue
			}
			for k, v := range f.Read {
				acknowledged := slices.ContainsFunc(run.Ops, func(op history.Op) bool {
					return op.Write == v.Write && op.Outcome == history.Done
				})
				if !acknowledged || v.Tombstone {
					continue
				}
				whole := f.Read
				f.Read = slices.Delete(slices.Clone(whole), k, k+1)
				if !yield(func() { f.Read = whole }) {
					return
				}
			}
		}
	}
}

func TestVerdict(t *testing.T) {
	for _, c := range []struct {
		name       string
		violations int
		passed     bool
		lines      int
		want       string
	}{
		{"nothing broken", 0, true, 1, "PASS"},
		{"one", 1, false, 2, "FAIL: 1 violation"},
		{"many", maxPrintedViolations + 3, false, maxPrintedViolations + 2, "and 3 more"},
	} {
		var out bytes.Buffer
		passed, err := PrintVerdict(&out, make([]history.Violation, c.violations))
		if err != nil || passed != c.passed {
			t.Errorf("%s: %t, %v", c.name, passed, err)
		}
		if lines := strings.Count(out.String(), "\n"); lines != c.lines || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: %d lines:\n%s", c.name, lines, &out)
		}
	}
}

func TestReport(t *testing.T) {
	second := time.Second
	ops := []history.Op{
		{Kind: history.Put, Start: 1 * second, End: 2 * second, Outcome: history.Done},
		{Kind: history.Put, Start: 3 * second, End: 6 * second, Outcome: history.Unknown},
		{Kind: history.Read, Start: 5 * second, End: 5 * second, Outcome: history.Refused},
		{Kind: history.Put, Start: 9 * second, End: 10 * second, Outcome: history.Done},
	}
	faults := []InjectedFault{
		{Event: Event{Kind: Kill, Nodes: []int{0}}, BeganAt: 4 * second, HealedAt: 5 * second, ReadyAt: 7 * second},
		{Event: Event{Kind: Pause, Nodes: []int{1}}, BeganAt: 8 * second, HealedAt: 9 * second},
	}
	markFaulted(ops, faults)
	for i, want := range []bool{false, true, true, true} {
		if ops[i].DuringFault != want {
			t.Errorf("operation %d is under a fault: %t", i, ops[i].DuringFault)
		}
	}
	want := []faultImpact{
		{numOps: 2, refused: 1, unknown: 1, slow: 1, slowest: 3 * second}, {numOps: 1, slowest: second},
	}
	if got := faultImpacts(ops, faults); !slices.Equal(got, want) {
		t.Errorf("impacts %+v, want %+v", got, want)
	}
	var out bytes.Buffer
	if err := writeReport(&out, ops, faults); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"kill -9 n1", "SIGSTOP n2"} {
		if !strings.Contains(out.String(), line) {
			t.Errorf("the report lacks %q:\n%s", line, &out)
		}
	}
}

func TestReadFileRejectsMissingOrInvalid(t *testing.T) {
	if _, err := ReadHistoryFile(filepath.Join(t.TempDir(), "none")); err == nil {
		t.Error("read a file that is not there")
	}
	path := filepath.Join(t.TempDir(), "garbage")
	if err := os.WriteFile(path, []byte("garbage"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadHistoryFile(path); err == nil {
		t.Error("read garbage")
	}
}
