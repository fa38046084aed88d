package check_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/linear"
	"github.com/starling-db/starling/test/check/lww"
	"github.com/starling-db/starling/test/history"
)

func TestEveryCheckerIsListed(t *testing.T) {
	run := &history.Run{Coverage: new(history.Coverage)}
	check.All(run)
	want := map[string]int{}
	for _, name := range check.Names {
		want[name] = 0
	}
	if !maps.Equal(run.Coverage.Judged, want) {
		t.Errorf("judged %v, want %v", run.Coverage.Judged, want)
	}
}

// overwriteAndDelete builds a valid history of three writes, each of which is followed by a read.
func overwriteAndDelete(s *historytest.Builder) {
	s.Put("a")
	s.Read("a")
	s.Put("b", "a")
	s.Read("b")
	s.Delete("d", "b")
	s.Read()
	s.SetFinalState("d").Copies = nil
}

// editOps returns an edit that applies f to every operation.
func editOps(f func(*history.Op)) func(*history.Run) {
	return func(run *history.Run) {
		for i := range run.Ops {
			f(&run.Ops[i])
		}
	}
}

var (
	withTokens  = editOps(func(op *history.Op) { op.HasToken, op.Session = true, 0 })
	sloppy      = editOps(func(op *history.Op) { op.Strict = false })
	inMemory    = editOps(func(op *history.Op) { op.MemoryDurability = op.Kind != history.Read })
	asRegister  = editOps(func(op *history.Op) { op.Key.Partition = "register" })
	readsAtOne  = editOps(func(op *history.Op) { op.Quorum = map[bool]int{true: 1, false: 3}[op.Kind == history.Read] })
	withCrash   = func(run *history.Run) { run.Crashes = 1 }
	loseTwo     = func(run *history.Run) { run.DisksLost = 2 }
	rebalance   = func(run *history.Run) { run.HasUntimedRebalance = true }
	omitFinals  = func(run *history.Run) { run.Finals = nil }
	removeANode = func(run *history.Run) { run.RemovedNodes = []string{"n5"} }
)

type edits = []func(*history.Run)

// coverageCases maps the checkers of each history to their counts, as Coverage.String formats them.
var coverageCases = []struct {
	name   string
	policy history.Policy
	build  func(*historytest.Builder) // defaults to overwriteAndDelete
	edits  edits
	check  func(*history.Run) []history.Violation // defaults to check.All
	want   map[string]string
}{
	{name: "no faults", edits: edits{withTokens}, want: map[string]string{
		"phantom": "2 judged", "durable": "3 judged", "siblings": "5 judged", "lww": "2 judged",
		"deleted": "2 judged", "session": "3 judged", "linear": "0 judged", "session tokens": "6 judged",
		"quorumcount": "3 judged, 3 excused (nodes not listed)",
		"causality":   "2 judged, 1 excused (replicas not inspected)",
		"converged":   "0 judged, 1 excused (hints not measured), 1 excused (replicas not inspected)",
		"placement":   "0 judged, 1 excused (no layouts)", "resources": "0 judged, 1 excused (no samples)",
	}},
	{name: "sloppy quorums", edits: edits{sloppy}, want: map[string]string{
		"siblings": "3 judged, 2 excused (no quorum of owners)", "deleted": "1 judged, 1 excused (no quorum of owners)",
		"session": "0 judged, 3 excused (no quorum of owners)", "session tokens": "0 judged",
	}},
	{name: "lost disks", edits: edits{withTokens, loseTwo}, want: map[string]string{
		"durable": "0 judged, 3 excused (lost disk)", "siblings": "2 judged, 3 excused (lost disk)",
		"deleted": "0 judged, 2 excused (lost disk)", "session": "0 judged, 3 excused (lost disk)",
		"session tokens": "2 judged, 4 excused (lost disk)",
	}},
	{name: "memory durability", edits: edits{withTokens, inMemory, withCrash}, want: map[string]string{
		"durable":        "0 judged, 3 excused (crash with memory durability)",
		"siblings":       "2 judged, 3 excused (crash with memory durability)",
		"deleted":        "0 judged, 2 excused (crash with memory durability)",
		"session":        "0 judged, 3 excused (crash with memory durability)",
		"session tokens": "2 judged, 4 excused (crash with memory durability)",
	}},
	{name: "tombstone GC", edits: edits{setGCThreshold}, want: map[string]string{
		"durable": "0 judged, 3 excused (purged tombstone)", "siblings": "2 judged, 3 excused (purged tombstone)",
		"deleted": "1 judged, 1 excused (purged tombstone)", "session": "0 judged, 3 excused (purged tombstone)",
	}},
	{name: "owner change", edits: edits{readsAtOne, rebalance}, want: map[string]string{
		"siblings": "3 judged, 2 excused (owner change)", "deleted": "1 judged, 1 excused (owner change)",
		"session": "0 judged, 3 excused (owner change)",
	}},
	{name: "no final state", edits: edits{omitFinals}, want: map[string]string{
		"durable": "0 judged, 3 excused (no final state)", "siblings": "4 judged, 1 excused (no final state)",
		"deleted": "1 judged, 1 excused (no final state)", "causality": "2 judged, 1 excused (no final state)",
	}},
	{name: "purged delete without a context", edits: edits{setGCThreshold}, build: func(s *historytest.Builder) {
		s.Put("a")
		s.Delete("d")
		s.SetFinalState()
	}, want: map[string]string{"deleted": "0 judged, 1 excused (purged tombstone)"}},
	{name: "sloppy delete without a context", edits: edits{sloppy}, build: func(s *historytest.Builder) {
		s.Put("a")
		s.Delete("d")
		s.SetFinalState("d")
	}, want: map[string]string{"durable": "1 judged, 1 excused (possibly deleted)", "deleted": "0 judged, 1 excused (no quorum of owners)"}},
	{name: "delete applied twice", build: deleteAroundPut, want: map[string]string{
		"durable":  "1 judged, 1 excused (delete applied twice), 1 excused (possibly deleted)",
		"siblings": "1 judged, 3 excused (delete applied twice)",
	}},
	{name: "stranded retry", build: strandedRetry{}.build, edits: edits{setGCThreshold}, want: map[string]string{
		"deleted": "1 judged, 4 excused (stranded retry outlived a delete)", "phantom": "4 judged",
	}},
	{name: "duplicate beside its successor", build: func(s *historytest.Builder) {
		s.Put("0")
		for i := range 64 {
			s.Put(fmt.Sprint(i+1), fmt.Sprint(i))
		}
		s.Read("0", "64").Versions[0].Dot.Actor++
	}, want: map[string]string{"siblings": "2 judged, 1 excused (duplicate on a hot key), 1 excused (no final state)"}},
	{name: "purged beside a sibling", edits: edits{withTokens, setGCThreshold}, build: func(s *historytest.Builder) {
		s.Put("a")
		s.Delete("d", "a")
		s.Put("b")
		s.Read("b", "d")
		read := s.Read("b")
		read.Start, read.End = time.Hour, time.Hour
	}, want: map[string]string{
		"session":        "1 judged, 1 excused (tombstone purged beside a sibling)",
		"session tokens": "5 judged, 2 excused (tombstone purged beside a sibling)",
		"causality":      "1 judged, 1 excused (no final state), 1 excused (purged tombstone)",
	}},
	{name: "purged dependency", edits: edits{withTokens, setGCThreshold}, build: func(s *historytest.Builder) {
		s.Delete("d")
		s.Put("b")
		s.Read("b")
	}, want: map[string]string{"session tokens": "1 judged, 2 excused (purged tombstone)"}},
	{name: "retried delete in a session", edits: edits{withTokens}, build: func(s *historytest.Builder) {
		s.Put("a")
		d := s.Delete("d")
		d.Attempts, d.Dot = 2, causal.Dot{}
		s.Read()
		s.Read()
	}, want: map[string]string{
		"session tokens": "2 judged, 1 excused (delete with several attempts), 1 excused (unknown dot)",
	}},
	{name: "many violations", build: func(s *historytest.Builder) {
		s.Put("a")
		s.Put("b", "a")
		s.Put("c")
		for range 12 {
			s.Read("a", "b")
		}
	}, want: map[string]string{
		"session":  "10 judged, 2 excused (violation limit)",
		"siblings": "22 judged, 1 excused (no final state), 2 excused (violation limit)",
	}},

	{name: "last-write-wins", policy: history.LWW, want: map[string]string{
		"lww": "8 judged", "deleted": "2 judged", "session": "3 judged",
		"durable": "0 judged", "siblings": "0 judged", "causality": "0 judged",
	}},
	{name: "last-write-wins with lost disks", policy: history.LWW, edits: edits{loseTwo},
		want: map[string]string{"lww": "5 judged, 3 excused (lost disk)"}},
	{name: "only final states", policy: history.LWW, check: lww.CheckFinalStates,
		want: map[string]string{"lww": "3 judged, 2 excused (reads not recorded)"}},
	{name: "delete without a dot", policy: history.LWW, build: func(s *historytest.Builder) {
		s.Put("a")
		s.Delete("d", "a").Dot = causal.Dot{}
		s.SetFinalState().Copies = nil
	}, want: map[string]string{
		"lww":     "3 judged, 1 excused (possibly deleted), 2 excused (unknown dot)",
		"deleted": "0 judged, 1 excused (unknown dot)",
	}},

	{name: "register", edits: edits{asRegister}, want: map[string]string{"linear": "3 judged"}},
	{name: "register with lost disks", edits: edits{asRegister, loseTwo},
		want: map[string]string{"linear": "0 judged, 3 excused (lost disk)"}},
	{name: "register in memory", edits: edits{asRegister, inMemory, withCrash},
		want: map[string]string{"linear": "0 judged, 3 excused (crash with memory durability)"}},
	{name: "register below the default R", edits: edits{asRegister, rebalance, func(run *history.Run) {
		run.Buckets["b"] = history.Bucket{Policy: history.Siblings, N: 3, R: 3}
	}}, want: map[string]string{"linear": "0 judged, 3 excused (owner change)"}},
	{name: "register with siblings", edits: edits{asRegister}, build: func(s *historytest.Builder) {
		s.Put("a")
		s.Read("a")
		s.Put("b")
		s.Read("a", "b")
	}, want: map[string]string{"linear": "1 judged, 1 excused (concurrent writes)"}},
	{name: "register with a retried delete", policy: history.LWW, edits: edits{
		asRegister, editOps(func(op *history.Op) { op.Attempts = 2 }),
	}, want: map[string]string{"linear": "2 judged, 1 excused (unknown dot)"}},
	{name: "register search that times out", policy: history.LWW, edits: edits{asRegister}, build: func(s *historytest.Builder) {
		for i := range 2000 { // all concurrent, so the search cannot finish in a nanosecond
			s.Put(fmt.Sprint(i)).End += time.Hour
			s.Read(fmt.Sprint(i)).Start = 0
		}
	}, check: func(run *history.Run) []history.Violation {
		violations, _ := linear.CheckWithTimeout(run, time.Nanosecond)
		return violations
	}, want: map[string]string{"linear": "0 judged, 2000 excused (search limit)"}},

	{name: "linearizable", policy: history.Linear, want: map[string]string{"linear": "7 judged"}},
	{name: "linearizable without a majority", policy: history.Linear, edits: edits{loseTwo},
		want: map[string]string{"linear": "0 judged, 7 excused (lost disk)"}},
	{name: "linearizable with unknown results", policy: history.Linear, build: func(s *historytest.Builder) {
		addIncrement(s, "a", 1, 0)
		failed := s.Put("b")
		failCondition(s, failed, history.Condition{Absent: true})
		failed.Repeated = true
		s.Read("a").Versions[0].Value = "1"
		s.SetFinalState().Copies[0].Versions = []history.Version{{Write: history.NoWrite, Tombstone: true}}
	}, want: map[string]string{
		"linear":  "2 judged, 1 excused (condition failed on an unknown state)",
		"phantom": "0 judged, 1 excused (tombstone of a rejected write), 1 excused (unknown sum)",
	}},
	{name: "linearizable and long", policy: history.Linear, check: linear.Check, build: func(s *historytest.Builder) {
		for range 2003 {
			s.Read()
		}
	}, want: map[string]string{"linear": "2000 judged, 3 excused (operation limit)"}},

	{name: "inspected cluster", build: inspectedCluster, edits: edits{measureCluster}, want: map[string]string{
		"converged": "6 judged", "placement": "1 judged", "quorumcount": "2 judged", "causality": "5 judged",
		"resources": "3 judged, 1 excused (no limit)",
	}},
	{name: "removed node", build: inspectedCluster, edits: edits{measureCluster, removeANode},
		want: map[string]string{"converged": "2 judged, 4 excused (removed node)"}},
	{name: "owner that has not purged", edits: edits{measureCluster, setGCThreshold}, build: func(s *historytest.Builder) {
		state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, 100, causal.Write{Tombstone: true})
		s.SetFinalState().Copies[1].State = causal.AppendState(nil, state)
	}, want: map[string]string{"converged": "4 judged, 1 excused (purged tombstone)"}},
}

// inspectedCluster builds one write, which ends up on three owners and not on a fourth node.
func inspectedCluster(s *historytest.Builder) {
	id := causal.RequestID{15: 1}
	put := s.Put(string(history.IDOf(id)))
	put.AckedBy = []history.Ack{{Node: "n1"}, {Node: "n2"}}
	state, _ := causal.Mint(causal.Siblings, causal.State{}, put.Dot.Actor, put.Dot.HLC, causal.Write{RequestID: id})
	f := s.SetFinalState(string(put.Write))
	for i := range f.Copies {
		f.Copies[i].State = causal.AppendState(nil, state)
	}
	f.Copies = append(f.Copies, history.ReplicaState{Node: "n4"})
}

func measureCluster(run *history.Run) {
	run.HintsLeft = map[string]int{"n1": 0, "n2": 0}
	run.Layouts = []history.LayoutView{{Node: "n1", N: 1, Nodes: []string{"n1"}, Owners: [][]string{{"n1"}}}}
	run.Samples = []history.Sample{{Goroutines: 5, HeapBytes: 1}, {Goroutines: 5}}
	run.Limits.Goroutines = 10
}

func TestCoverage(t *testing.T) {
	for _, c := range coverageCases {
		t.Run(c.name, func(t *testing.T) {
			s := historytest.New(cmp.Or(c.policy, history.Siblings))
			if c.build == nil {
				c.build = overwriteAndDelete
			}
			c.build(s)
			run := s.History()
			for _, edit := range c.edits {
				edit(run)
			}
			run.Coverage = new(history.Coverage)
			if c.check == nil {
				c.check = check.All
			}
			c.check(run)
			for _, checker := range slices.Sorted(maps.Keys(c.want)) {
				historytest.ExpectCounts(t, run.Coverage, checker, c.want[checker])
			}
		})
	}
}
