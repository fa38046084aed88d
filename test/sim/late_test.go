package sim

import (
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/test/history"
)

// lateOutage keeps some nodes of five from learning of a call and of the write that follows it.
type lateOutage struct {
	nodes []int
	// lag is how far the clocks of those nodes are behind. It lengthens the promises that they receive.
	lag time.Duration
	// keepsLinks fails only reads and writes of replicas, so that forwards still reach those nodes.
	keepsLinks bool
}

// TestLateAttempts makes each kind of call with each caller, and delivers each kind of request just after the later
// write, to a node that knows of neither.
func TestLateAttempts(t *testing.T) {
	for name, outage := range map[string]lateOutage{
		"one node cut off":               {nodes: []int{0}},
		"two nodes cut off":              {nodes: []int{0, 1}},
		"slow clock without replication": {nodes: []int{0}, lag: 400 * time.Millisecond, keepsLinks: true},
	} {
		t.Run(name, func(t *testing.T) { bubble.Test(t, outage.run) })
	}
}

func (o lateOutage) run(t *testing.T) {
	peerTap := new(switchableTap)
	s := newScriptedClusterOfSize(t, 5, 0, peerTap.dispatch, func(c *cluster) {
		for _, m := range c.members {
			m.cfg.RepairInterval, m.cfg.PeerCompression = 0, false // see failRequest
		}
	})
	for _, node := range o.nodes {
		s.c.members[node].clock.jump(-o.lag)
		s.plan.Clocks[node].Offset = -o.lag
	}
	s.plan.LateAttempts = &LateAttempts{Overtime: time.Hour}
	r := &run{
		plan: s.plan, trace: s.c.trace, c: s.c, in: newInjector(s.c, s.plan, s.c.trace, s.itemPlacement),
		log: &historyLog{start: time.Now()}, result: new(Result), coverage: new(history.Coverage),
	}
	err := r.openLateAttempts()
	defer r.late.close()
	s.must(err)
	s.must(r.makeBuckets())

	heal := func() { peerTap.set(nil) }
	if o.keepsLinks {
		peerTap.set(rejecting(crossesBorderOf(o.nodes)))
	} else {
		heal = s.split(o.nodes...)
		time.Sleep(detectionTime)
	}
	r.in.faultSpans = []faultSpan{{kind: MinorityPartition, nodes: o.nodes}}
	o.runTrials(r.late)
	heal()
	r.late.check()

	for _, v := range r.result.Violations {
		t.Error(v)
	}
	minimums{
		seeds: 1, judged: map[string]int{lateChecker: len(r.late.trials) / 4}, reached: map[string]int{pathLateRefused: 10},
	}.check(t, Stats{Runs: 1, Coverage: r.coverage})
}

// runTrials runs each combination twice, and a forward more often: only its item decides which node receives it.
func (o lateOutage) runTrials(w *lateWorkload) {
	var running sync.WaitGroup
	for _, kind := range lateKinds {
		for _, caller := range lateCallers {
			for _, request := range lateRequests {
				n := 2
				if request == delayedCopy && caller != undeclaredCaller {
					n = 0
				} else if request == delayedForward && o.keepsLinks {
					n = 6
				}
				for range n {
					rng := w.plan.rng("late trial", len(w.trials))
					t := w.newTrial(rng, kind, o.nodes)
					t.caller, t.request, t.delay, t.patience = caller, request, untilLaterWrite, 0
					t.lateNode, t.clockOffset = pick(rng, o.nodes...), 0
					w.trials = append(w.trials, t)
					running.Go(func() { w.runTrial(t) })
					time.Sleep(20 * time.Millisecond)
				}
			}
		}
	}
	running.Wait()
	w.inFlight.Wait()
}
