package membership

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/ring"
)

// fakeClock is a manually advanced clock.
type fakeClock struct{ unixNanos atomic.Int64 }

func (c *fakeClock) now() time.Time          { return time.Unix(0, c.unixNanos.Load()) }
func (c *fakeClock) advance(d time.Duration) { c.unixNanos.Add(int64(d)) }

// advanceWithTicks advances the clock in steps small enough not to be detected as a stall.
func (c *fakeClock) advanceWithTicks(d *Detector, by time.Duration) {
	for by > 0 {
		step := min(by, 100*time.Millisecond)
		c.advance(step)
		d.Tick()
		by -= step
	}
}

func newTestDetector() (*Detector, *fakeClock) {
	clock := &fakeClock{}
	clock.advance(time.Hour)
	d := NewDetector(DetectorOptions{Self: nodeID(0), Now: clock.now, Rand: rand.New(rand.NewPCG(3, 4))})
	clock.advanceWithTicks(d, time.Second)
	return d, clock
}

func wantState(t *testing.T, d *Detector, id ring.NodeID, state State, when string) {
	t.Helper()
	if got := d.State(id); got != state {
		t.Fatalf("%s: %s, want %s", when, got, state)
	}
}

func TestUnknownNodesAreDeadAndSelfIsAlive(t *testing.T) {
	d, _ := newTestDetector()
	wantState(t, d, nodeID(0), Alive, "self")
	wantState(t, d, nodeID(9), Dead, "an unknown node")
	d.Report(nodeID(9), OK, 0)
	wantState(t, d, nodeID(9), Dead, "a responding node that is unknown to gossip")
}

func TestRefusedConnectionSuspectsAtOnce(t *testing.T) {
	d, clock := newTestDetector()
	id := nodeID(1)
	var seen []StateChange
	d.Subscribe(func(c StateChange) { seen = append(seen, c) })
	d.OnGossipAlive(id)
	d.Report(id, Unreachable, 0)
	wantState(t, d, id, Suspect, "after a refused connection")
	d.OnGossipAlive(id)
	wantState(t, d, id, Suspect, "gossip must not clear a local suspicion")
	if len(d.ClaimDueProbes()) != 0 {
		t.Error("a probe was due without a backoff")
	}
	clock.advanceWithTicks(d, 250*time.Millisecond)
	if got := d.ClaimDueProbes(); !slices.Equal(got, []ring.NodeID{id}) {
		t.Fatalf("probes after the backoff: %v", got)
	}
	if len(d.ClaimDueProbes()) != 0 {
		t.Error("two concurrent probes of one node")
	}
	d.Report(id, OK, time.Millisecond)
	wantState(t, d, id, Alive, "after a successful probe")
	if len(seen) != 3 || !seen[0].BecameAlive() || seen[1].BecameAlive() || !seen[2].BecameAlive() {
		t.Errorf("changes: %+v", seen)
	}
}

func TestSecondTimeoutRaisesSuspicion(t *testing.T) {
	d, _ := newTestDetector()
	id := nodeID(1)
	d.OnGossipAlive(id)
	d.Report(id, Timeout, 0)
	d.Report(id, OK, 0)
	d.Report(id, Timeout, 0)
	wantState(t, d, id, Alive, "after timeouts that were not in a row")
	d.Report(id, Timeout, 0)
	wantState(t, d, id, Suspect, "after two timeouts in a row")
}

func TestProbesBackOff(t *testing.T) {
	d, clock := newTestDetector()
	id := nodeID(1)
	d.OnGossipAlive(id)
	d.Report(id, Unreachable, 0)
	last := clock.now()
	for i, base := range []time.Duration{200, 400, 800, 1600, 2000, 2000} {
		base *= time.Millisecond
		for len(d.ClaimDueProbes()) == 0 {
			clock.advanceWithTicks(d, 10*time.Millisecond)
		}
		if pause := clock.now().Sub(last); pause < base*3/4 || pause > base*5/4+10*time.Millisecond {
			t.Errorf("probe %d after %s, want about %s", i, pause, base)
		}
		last = clock.now()
		d.Report(id, Unreachable, 0)
	}
}

func TestGossipStateTakesPrecedence(t *testing.T) {
	d, _ := newTestDetector()
	id := nodeID(1)
	d.OnGossipAlive(id)
	d.OnGossipDead(id)
	wantState(t, d, id, Dead, "lost by gossip")
	d.Report(id, OK, 0)
	wantState(t, d, id, Dead, "a late answer")
	d.OnGossipAlive(id)
	wantState(t, d, id, Alive, "found again")
	d.Report(id, Unreachable, 0)
	d.OnGossipDead(id)
	wantState(t, d, id, Dead, "a suspect that died")
	d.OnGossipAlive(id)
	wantState(t, d, id, Alive, "a restart clears the suspicion")
	d.OnGossipLeft(id)
	wantState(t, d, id, Left, "after a graceful leave")
}

func TestLocalPauseSuspendsFailureDetection(t *testing.T) {
	d, clock := newTestDetector()
	heard, silent := nodeID(1), nodeID(2)
	d.OnGossipAlive(heard)
	d.OnGossipAlive(silent)
	clock.advance(30 * time.Second) // as under SIGSTOP, Tick is not called
	for range 3 {
		d.Report(heard, Timeout, 0)
		d.Report(heard, Unreachable, 0)
	}
	d.OnGossipDead(heard)
	d.OnGossipDead(silent)
	wantState(t, d, heard, Alive, "right after the stall")
	wantState(t, d, silent, Alive, "right after the stall")
	if d.NumStalls() != 1 {
		t.Errorf("%d stalls counted", d.NumStalls())
	}
	clock.advanceWithTicks(d, time.Second)
	d.OnGossipAlive(heard)
	clock.advanceWithTicks(d, 5*time.Second)
	wantState(t, d, heard, Alive, "heard of in the grace period")
	wantState(t, d, silent, Dead, "not heard of in the grace period")
	d.OnGossipDead(heard)
	wantState(t, d, heard, Dead, "declared dead after the grace period")
}

func TestProbeDuringGraceIsRetried(t *testing.T) {
	d, clock := newTestDetector()
	id := nodeID(1)
	d.OnGossipAlive(id)
	d.Report(id, Unreachable, 0)
	clock.advance(10 * time.Second)
	d.Tick()
	if len(d.ClaimDueProbes()) != 1 {
		t.Fatal("no probe is due")
	}
	d.Report(id, Timeout, 0)
	clock.advanceWithTicks(d, time.Second)
	if len(d.ClaimDueProbes()) != 1 {
		t.Error("a probe that failed in the grace period was not retried")
	}
}

// detectorModel is a minimal reference implementation of the detector's state machine.
type detectorModel struct {
	gossipState State
	suspect     bool
	timeouts    int
}

func (m *detectorModel) state() State {
	if m.gossipState == Alive && m.suspect {
		return Suspect
	}
	return m.gossipState
}

func (m *detectorModel) applyEvent(event int) {
	switch event {
	case 0:
		if m.gossipState != Alive {
			m.suspect, m.timeouts = false, 0
		}
		m.gossipState = Alive
	case 1, 2:
		if m.gossipState != Dead || event == 1 {
			m.gossipState = map[int]State{1: Dead, 2: Left}[event]
		}
		m.suspect, m.timeouts = false, 0
	case 3:
		m.suspect, m.timeouts = false, 0
	case 4:
		m.suspect = m.suspect || m.gossipState == Alive
	case 5:
		if m.timeouts++; m.timeouts >= 2 {
			m.suspect = m.suspect || m.gossipState == Alive
		}
	}
}

func TestDetectorFollowsItsModel(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		d, clock := newTestDetector()
		var changes []StateChange
		d.Subscribe(func(c StateChange) { changes = append(changes, c) })
		models := make([]detectorModel, 4)
		for i := range models {
			d.OnGossipAlive(nodeID(i + 1))
			models[i].gossipState = Alive
		}
		for step := range 300 {
			i, event := rnd.IntN(len(models)), rnd.IntN(6)
			if event == 2 && models[i].gossipState == Dead {
				continue // gossip never reports that a dead node has left
			}
			id := nodeID(i + 1)
			models[i].applyEvent(event)
			[]func(){
				func() { d.OnGossipAlive(id) },
				func() { d.OnGossipDead(id) },
				func() { d.OnGossipLeft(id) },
				func() { d.Report(id, OK, time.Millisecond) },
				func() { d.Report(id, Unreachable, 0) },
				func() { d.Report(id, Timeout, 0) },
			}[event]()
			for j := range models {
				if got := d.State(nodeID(j + 1)); got != models[j].state() {
					t.Fatalf("seed %d step %d event %d: %s, model says %s", seed, step, event, got, models[j].state())
				}
			}
			clock.advanceWithTicks(d, time.Duration(rnd.IntN(300))*time.Millisecond)
			d.ClaimDueProbes()
		}
		checkStateTransitions(t, changes)
	}
}

// checkStateTransitions checks that each state change of a node starts from the node's previous state.
func checkStateTransitions(t *testing.T, changes []StateChange) {
	t.Helper()
	last := map[ring.NodeID]State{}
	for _, c := range changes {
		if c.From != last[c.Node] || c.To == c.From {
			t.Fatalf("%s went from %s to %s, was %s", c.Node, c.From, c.To, last[c.Node])
		}
		last[c.Node] = c.To
	}
}

func TestChangesAreDeliveredInOrder(t *testing.T) {
	d, _ := newTestDetector()
	id := nodeID(1)
	var changes []StateChange // the detector delivers one at a time
	d.Subscribe(func(c StateChange) {
		changes = append(changes, c)
		d.State(id)
		d.Report(id, OK, 0) // a subscriber may reenter the detector
	})
	d.OnGossipAlive(id)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for i := range 2000 {
				d.Report(id, Outcome(i%2), time.Millisecond)
			}
		})
	}
	wg.Wait()
	checkStateTransitions(t, changes)
	if len(changes) < 3 {
		t.Errorf("%d changes", len(changes))
	}
}

func TestLatencies(t *testing.T) {
	d, _ := newTestDetector()
	id := nodeID(1)
	d.OnGossipAlive(id)
	if d.Latency(id) != 0 || d.LatencyP95(id) != 0 || d.Latency(nodeID(7)) != 0 || d.LatencyP95(nodeID(7)) != 0 {
		t.Error("nonzero latency without samples")
	}
	for i := range 640 {
		d.Report(id, OK, time.Duration(i%100+1)*time.Millisecond)
	}
	// The last 64 samples are 77..100 and 1..40 ms. The 61st smallest is 97 ms.
	if got := d.LatencyP95(id); got != 97*time.Millisecond {
		t.Errorf("p95 %s", got)
	}
	for range 100 {
		d.Report(id, OK, 10*time.Millisecond)
	}
	if got := d.Latency(id); got < 9900*time.Microsecond || got > 10100*time.Microsecond {
		t.Errorf("smoothed %s", got)
	}
	d.Report(id, OK, -time.Second)
	if d.Latency(id) <= 0 {
		t.Error("a clock set back made the latency unknown")
	}
}

func TestRunProbesSuspects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := NewDetector(DetectorOptions{Rand: rand.New(rand.NewPCG(1, 1))})
		id := nodeID(1)
		d.OnGossipAlive(id)
		var pings atomic.Int32
		var dead atomic.Bool
		dead.Store(true)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			d.Run(ctx, func(ctx context.Context, _ ring.NodeID) (Outcome, time.Duration) {
				pings.Add(1)
				if dead.Load() {
					<-ctx.Done()
					return Timeout, 0
				}
				return OK, time.Millisecond
			})
		}()
		d.Report(id, Unreachable, 0)
		time.Sleep(10 * time.Second)
		wantState(t, d, id, Suspect, "while its probes time out")
		if n := pings.Load(); n < 3 || n > 10 {
			t.Errorf("%d probes in 10 s", n)
		}
		dead.Store(false)
		time.Sleep(4 * time.Second)
		wantState(t, d, id, Alive, "once a probe succeeds")
		if d.NumStalls() != 0 {
			t.Errorf("%d stalls", d.NumStalls())
		}
		cancel()
		<-done
	})
}

func BenchmarkState(b *testing.B) {
	d, _ := newTestDetector()
	for i := range 100 {
		d.OnGossipAlive(nodeID(i + 1))
	}
	b.RunParallel(func(pb *testing.PB) {
		for i := 0; pb.Next(); i++ {
			_ = d.State(nodeID(i%100 + 1))
		}
	})
}

func TestSlowNodeIsAvoidedThoughItAnswers(t *testing.T) {
	d, clock := newTestDetector()
	id := nodeID(1)
	d.OnGossipAlive(id)
	late := func() {
		d.Report(id, Timeout, 0)
		clock.advanceWithTicks(d, 200*time.Millisecond)
		d.Report(id, OK, 300*time.Millisecond)
	}
	late()
	late()
	wantState(t, d, id, Suspect, "after two late answers")
	if !d.Responsive(id) {
		t.Error("a slow node is reported as unresponsive")
	}
	var avoided, used time.Duration
	for range 600 { // a minute of fast probes and slow writes
		for _, due := range d.ClaimDueProbes() {
			d.Report(due, OK, time.Millisecond)
		}
		if d.State(id) == Alive {
			used += 400 * time.Millisecond
			late()
			late()
			continue
		}
		avoided += 100 * time.Millisecond
		clock.advanceWithTicks(d, 100*time.Millisecond)
	}
	if avoided < 3*used {
		t.Errorf("used for %s, avoided for %s", used, avoided)
	}
}

func TestHighLatencyNodeRecovers(t *testing.T) {
	d, clock := newTestDetector()
	id := nodeID(1)
	d.OnGossipAlive(id)
	d.Report(id, Unreachable, 0)
	clock.advanceWithTicks(d, time.Second)
	for _, due := range d.ClaimDueProbes() {
		d.Report(due, OK, 250*time.Millisecond)
	}
	wantState(t, d, id, Alive, "after a slow probe")
}

func TestResponsive(t *testing.T) {
	d, clock := newTestDetector()
	id := nodeID(1)
	if d.Responsive(id) || !d.Responsive(nodeID(0)) {
		t.Error("an unknown node is responsive, or the local node is not")
	}
	d.OnGossipAlive(id)
	if d.Responsive(id) {
		t.Error("responsive before the first reply")
	}
	d.Report(id, OK, time.Millisecond)
	if !d.Responsive(id) {
		t.Error("unresponsive after a reply")
	}
	clock.advanceWithTicks(d, 3*time.Second)
	if d.Responsive(id) {
		t.Error("still responsive after 3 s of silence")
	}
	for _, end := range []func(){
		func() { d.Report(id, Unreachable, 0) },
		func() { d.OnGossipDead(id) },
	} {
		d.OnGossipAlive(id)
		d.Report(id, OK, time.Millisecond)
		end()
		if d.Responsive(id) {
			t.Error("responsive although unreachable or dead")
		}
	}
}
