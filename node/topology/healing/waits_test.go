package healing

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func TestWorkTimer(t *testing.T) {
	for name, c := range map[string]struct {
		samples []Work
		want    time.Duration
	}{
		"no attempt":            {[]Work{{}, {}}, 2},
		"progress":              {[]Work{{}, {}, {Progress: 1}}, 0},
		"one slow page":         {[]Work{{InFlight: true}, {InFlight: true}}, 0},
		"slow failures":         {[]Work{{0, 1, true}, {0, 1, true}, {0, 2, true}}, 3},
		"slow after a recovery": {[]Work{{0, 1, true}, {1, 1, true}, {1, 1, true}}, 0},
		"attempts of no effect": {[]Work{{}, {InFlight: true}, {}}, 2},
	} {
		var timer WorkTimer
		for _, w := range c.samples {
			timer = timer.Advance(1, w)
		}
		if timer.Idle != c.want {
			t.Errorf("%s: idle for %d samples, want %d", name, timer.Idle, c.want)
		}
	}
}

func TestWaitTimersSurviveShortGaps(t *testing.T) {
	a, b := Decision{timer: "a", idle: unmeasured}, Decision{timer: "b", idle: unmeasured}
	var timers WaitTimers
	for _, d := range []Decision{b, a, b, a, a, a} {
		timers = timers.Advance(1, 3, d)
	}
	if got := timers.Waited(); got["a"] != 4 || got["b"] != 0 {
		t.Errorf("waited %v, want only a:4", got)
	}
}

// TestWaitsBecomeBlocked lets n2 observe each wait for twice the delay.
func TestWaitsBecomeBlocked(t *testing.T) {
	const bypass = "start n1; or run starling cluster remove n1 && starling cluster apply"
	const orAbort = "; or run starling cluster abort"
	stuck := func(work string) map[string]time.Duration { return map[string]time.Duration{work: 3 * delay} }
	moving := func(work string) map[string]time.Duration { return map[string]time.Duration{work: time.Minute} }
	survivor := func(change func(*Report)) func(*world) Decision {
		return func(w *world) Decision { w.kill(delay, 1); w.edit(change, 3); return Decide(&w.Input) }
	}
	other := func(reports ...Report) func(*world) Decision {
		return func(w *world) Decision {
			w.remove(9, 2)
			w.Returned, w.OtherReports = []ring.NodeID{id(9)}, make(map[ring.NodeID]Report)
			for i, r := range reports {
				w.OtherReports[id(9+i)] = r
			}
			return CheckRebalance(&w.Input, nil)
		}
	}
	removal := func(automatic bool, down map[ring.NodeID]planner.Remedy) func(*world) Decision {
		return func(w *world) Decision {
			if w.kill(delay, 1); !w.View.Epoch.Joint() {
				joint, err := w.Plan(Decide(&w.Input).Options[0])
				if err != nil {
					t.Fatal(err)
				}
				w.View.Epoch, w.Automatic = joint, automatic
				w.edit(func(r *Report) { r.Epoch = joint.Number }, 2, 3, 4, 5)
			}
			return CheckRebalance(&w.Input, down)
		}
	}
	needs := func(r planner.Remedy) map[ring.NodeID]planner.Remedy { return map[ring.NodeID]planner.Remedy{id(1): r} }
	paused := Report{Streaming: true, PausedForSpace: true, Idle: stuck(WorkStreaming)}
	for name, c := range map[string]struct {
		decide func(*world) Decision
		reason Reason // empty if the wait must not become blocked
		remedy string
	}{
		"other epoch":   {survivor(func(r *Report) { r.Epoch = 1 }), ReasonNodeNotReady, "restart n3; or " + bypass},
		"not ready":     {survivor(func(r *Report) { r.Impairment = "is ill" }), ReasonNodeNotReady, "restart n3; or " + bypass},
		"stuck rebuild": {survivor(func(r *Report) { r.Impairment, r.Idle = "rebuilds", stuck(WorkRebuild) }), ReasonNodeDown, bypass},
		"slow rebuild":  {survivor(func(r *Report) { r.Impairment, r.Idle = "rebuilds", moving(WorkRebuild) }), "", ""},
		"stuck hints": {survivor(func(r *Report) { r.OldestHint, r.Idle = delay, stuck(WorkHints) }),
			ReasonHandoff, "restart n3; or " + bypass},
		"slow hints": {survivor(func(r *Report) { r.OldestHint, r.Idle = delay, moving(WorkHints) }), "", ""},
		"flapping": {func(w *world) Decision {
			w.kill(delay, 1)
			w.edit(func(r *Report) { r.Settled = time.Minute }, 2, 3, 4, 5)
			return Decide(&w.Input)
		}, ReasonUnstable, "stop the member that keeps restarting (starling doctor); or " + bypass},
		"invitation": {func(w *world) Decision {
			if w.kill(delay, 1); len(w.Outsiders) == 0 {
				w.start("s1", "a", func(o *Outsider) { o.Ready = false })
			}
			return Decide(&w.Input)
		}, ReasonNodeNotReady, "restart s1"},
		"proposal": {func(w *world) Decision { return w.Proposing("add n9") }, ReasonConsensus, "check the logs of n1, n2, n3, n4, n5"},
		"commit":   {removal(false, nil), ReasonConsensus, "check the logs of n2, n3, n4, n5"},
		"abstention": {func(w *world) Decision {
			w.kill(delay, 1)
			w.edit(func(r *Report) { r.Abstains = true }, 4, 5)
			return Decide(&w.Input)
		}, ReasonNoMajority, "start n1; or stop n4, n5 and run starling cluster recover n2 n3"},
		"skip":                        {removal(false, needs(planner.RemedySkipNode)), ReasonNodeDown, "start n1; or run starling cluster skip n1"},
		"loss":                        {removal(false, needs(planner.RemedyAcceptLoss)), ReasonNodeDown, "start n1; or run starling cluster skip n1 --accept-loss"},
		"no automatic loss":           {removal(true, needs(planner.RemedyAcceptLoss)), ReasonNodeDown, "start n1" + orAbort},
		"stuck stream":                {other(Report{Streaming: true, Idle: stuck(WorkStreaming)}), ReasonStreaming, "restart n9"},
		"paused stream":               {other(paused), ReasonDiskSpace, "free disk space on n9"},
		"paused beside a slow stream": {other(paused, Report{Streaming: true, Idle: moving(WorkStreaming)}), "", ""},
		"stuck handoff":               {other(Report{Idle: stuck(WorkHandoff)}), ReasonHandoff, "restart n9"},
		"slow handoff":                {other(Report{Idle: moving(WorkHandoff)}), "", ""},
		"archive":                     {other(Report{Idle: stuck(WorkArchive)}), ReasonArchive, "make the archive writable for n9 (starling backup status)"},
		"silent returned node":        {other(), ReasonNodeNotReady, "restart n9"},
	} {
		w := newWorld(t, "a a b b c")
		var timers WaitTimers
		var d Decision
		for waited := time.Duration(0); waited < 2*delay; waited += time.Minute {
			if d = c.decide(w); d.State == pb.SelfHealingStatus_STATE_BLOCKED && waited <= delay {
				t.Fatalf("%s: blocked after only %v", name, waited)
			}
			timers = timers.Advance(time.Minute, delay, d)
			w.edit(func(r *Report) { r.Waited = timers.Waited() }, 2)
		}
		checkRemedy(t, name, d)
		if d.Reason != c.reason || d.Remedy != c.remedy {
			t.Errorf("%s: got %s: %q, want %s: %q", name, d.Reason, d.Remedy, c.reason, c.remedy)
		}
	}
}

// checkRemedy checks that a decision has a known reason and a remedy if and only if it is blocked.
func checkRemedy(t *testing.T, name string, d Decision) {
	t.Helper()
	if blocked := d.State == pb.SelfHealingStatus_STATE_BLOCKED; blocked != slices.Contains(Reasons, d.Reason) || blocked != (d.Remedy != "") {
		t.Errorf("%s: %v with the reason %q and the remedy %q", name, d.State, d.Reason, d.Remedy)
	}
}

// The planner refuses a removal that gives data to a full disk.
func TestRemovalRemedyFreesFullDisksFirst(t *testing.T) {
	w := newWorld(t, "a a b b c")
	w.setBucket(3, 3, 1)
	w.kill(delay, 1)
	w.edit(func(r *Report) { r.DiskFull = true }, 2)
	const want = "start n1; or free disk space on n2 and run starling cluster remove n1 && starling cluster apply"
	if got := Decide(&w.Input).Remedy; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
