package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// runningIncident is the state of an incident.
type runningIncident struct {
	Incident
	*healingRun
	rng     *rand.Rand // belongs to the goroutine of runIncident
	victims []int
	start   time.Time
	epoch   *ring.Epoch // at the start
	// patience is how long the incident waits for self-healing to act.
	patience time.Duration

	// proposed is closed when a node first asks for votes.
	proposed     chan struct{}
	markProposed func()
	// crashAt is the Paxos message at which the proposer crashes, if it does.
	crashAt      string
	crashOnce    sync.Once
	crashedNodes chan int
}

// tap passes the peer messages to the checker and to the current incident.
func (h *healingRun) tap(m message) tapAction {
	if m.kind != "PREPARE" && m.kind != "ACCEPT" {
		return h.c.stalls.tap(m)
	}
	if m.kind == "ACCEPT" && !m.isReply {
		h.checkProposal(m.request.GetDecide().GetValue())
	}
	if inc := h.incident.Load(); inc != nil {
		inc.observePaxos(m)
	}
	return deliver
}

func (inc *runningIncident) observePaxos(m message) {
	inc.markProposed()
	if m.String() != inc.crashAt {
		return
	}
	inc.crashOnce.Do(func() {
		proposer := int(m.from)
		if m.isReply {
			proposer = int(m.to)
		}
		inc.trace.add(hostID(proposer), "crashes at %v", m)
		inc.in.crash(proposer, 0)
		inc.crashedNodes <- proposer
	})
}

// runIncident makes members fail, brings them back as planned, and waits for the cluster to heal.
func (h *healingRun) runIncident(ctx context.Context, planned Incident, rng *rand.Rand) {
	inc := &runningIncident{
		Incident: planned, healingRun: h, rng: rng, start: time.Now(), epoch: h.newestEpoch(), patience: blockedTime,
		proposed: make(chan struct{}), crashedNodes: make(chan int, 1),
	}
	inc.markProposed = sync.OnceFunc(func() { close(inc.proposed) })
	inc.chooseVictims()
	h.trace.add(clientHost, "incident on %v: %v", nodeNames(inc.victims), planned)
	h.count("incident: " + string(inc.Kind))
	if slices.Contains(sicknessKinds, inc.Kind) {
		inc.runSickness(ctx)
		return
	}
	if slices.Contains(sharedKinds, inc.Kind) {
		inc.runShared(ctx)
		return
	}

	var others sync.WaitGroup
	others.Go(inc.planComplication(ctx))
	others.Go(func() { inc.stallStreaming(ctx) })
	h.incident.Store(inc)
	if restore := inc.fail(ctx); restore != nil {
		inc.awaitReturn(ctx)
		for n, i := range inc.victims {
			if n > 0 {
				_ = sleep(ctx, pick(rng, 0, 4*time.Second, 12*time.Second, 20*time.Second))
			}
			h.trace.add(hostID(i), "returns")
			restore(i)
		}
	}
	others.Wait()
	h.incident.Store(nil)
	h.awaitHealed(ctx)
}

func nodeNames(nodes []int) (names []string) {
	for _, i := range nodes {
		names = append(names, nodeName(i))
	}
	return names
}

// chooseVictims chooses the nodes that fail, in the order of their return.
func (inc *runningIncident) chooseVictims() {
	members := inc.shuffledMembers()
	zone := inc.plan.Zones[members[0]]
	var isHit func(zone string) bool
	switch inc.Kind {
	case PairPartitioned:
		inc.victims = members[:2]
		// Two nodes of a zone share no partition, so only fallbacks let them form a quorum.
		neighbor := slices.IndexFunc(members[1:], func(i int) bool { return inc.plan.Zones[i] == zone })
		if neighbor >= 0 && oneIn(inc.rng, 2) {
			inc.victims[1] = members[1+neighbor]
		}
		return
	case ZoneOutage:
		isHit = func(z string) bool { return z == zone }
	case DatacenterOutage:
		isHit = func(z string) bool { return ring.Datacenter(z) == ring.Datacenter(zone) }
	default:
		inc.victims = members[:1]
		return
	}
	for _, i := range inc.rng.Perm(inc.plan.maxNodes()) {
		if isHit(inc.plan.Zones[i]) && !inc.c.isInactive(i) {
			inc.victims = append(inc.victims, i)
		}
	}
}

func (inc *runningIncident) shuffledMembers() (members []int) {
	for _, i := range inc.rng.Perm(inc.plan.maxNodes()) {
		if slices.ContainsFunc(inc.epoch.Base.Members(), func(m ring.Member) bool { return inc.truth.hostOf(m.ID) == i }) {
			members = append(members, i)
		}
	}
	return members
}

// fail makes the victims fail. It returns the function that brings one back, or nil if they never return.
func (inc *runningIncident) fail(ctx context.Context) (restore func(i int)) {
	in, first := inc.in, inc.victims[0]
	switch inc.Kind {
	case Destroyed:
		in.destroy(first)
		return nil
	case Wiped:
		in.destroy(first)
		return in.activate
	case Unmounted:
		return inc.unmount(first)
	case Paused:
		resume := in.startFault(ctx, Fault{Kind: Pause, Nodes: inc.victims})
		return func(int) { resume() }
	case Decommissioned:
		in.deactivate(first)
		inc.decommission(ctx, first)
		return in.activate
	case Partitioned, PairPartitioned:
		return inc.partition()
	}
	if inc.Kind != PoweredOff && oneIn(inc.rng, 2) {
		return inc.partition()
	}
	for _, i := range inc.victims {
		in.deactivate(i)
	}
	return in.activate
}

// partition cuts the victims off from the other nodes. A victim that returns loses its links to those
// that have not.
func (inc *runningIncident) partition() (restore func(i int)) {
	cut := func(nodes []int) func() {
		return inc.in.cutLinks(linksBetween(nodes, nodesExcept(inc.plan.maxNodes(), nodes)))
	}
	away := inc.victims
	reconnect := cut(away)
	return func(int) {
		previous := reconnect
		away = away[1:]
		reconnect = cut(away)
		previous()
	}
}

// unmount restarts a node on an empty disk. When its own disk reappears, the other one is lost.
func (inc *runningIncident) unmount(i int) (restore func(i int)) {
	in, m := inc.in, inc.c.members[i]
	in.deactivate(i)
	own := m.disk.rawFS()
	m.mu.Lock()
	id := m.id
	m.mu.Unlock()
	in.wipeDisk(i)
	in.activate(i)
	return func(int) {
		in.destroy(i)
		m.disk.replace(own.(*vfs.MemFS))
		m.mu.Lock()
		m.id = id
		m.mu.Unlock()
		in.activate(i)
	}
}

// decommission removes a node that is down, as an operator would.
func (inc *runningIncident) decommission(ctx context.Context, i int) {
	m := inc.c.members[i]
	m.mu.Lock()
	id := m.id
	m.mu.Unlock()
	if len(inc.epoch.Base.Members()) <= minMembers || !inc.isRemovable(inc.epoch, ring.Member{ID: id, Zone: inc.plan.Zones[i]}) {
		return
	}
	// Staging the change keeps self-healing from making its own.
	change := &pb.RingChange{Kind: pb.RingChange_KIND_REMOVE, NodeId: id[:]}
	inc.truth.decommission(id)
	for inc.newestEpoch().Number == inc.epoch.Number && sleep(ctx, time.Second) == nil {
		err := inc.callMember(ctx, func(ctx context.Context, admin pb.ClusterClient) error {
			_, err := admin.StageChanges(ctx, &pb.StageChangesRequest{Changes: []*pb.RingChange{change}})
			if err == nil {
				_, err = admin.ApplyChanges(ctx, &pb.ApplyChangesRequest{})
			}
			return err
		})
		if err != nil {
			inc.trace.add(clientHost, "the removal failed: %v", err)
			for host := range inc.c.members { // the planner refuses a removal that does not fit
				inc.freeDisk(host)
			}
		}
	}
	inc.count("an operator removed a node")
}

// awaitReturn waits for the moment at which the first victim returns.
func (inc *runningIncident) awaitReturn(ctx context.Context) {
	ctx, cancel := context.WithDeadline(ctx, inc.start.Add(inc.patience))
	defer cancel()
	awaitEpoch := func(steps uint64) {
		for inc.newestEpoch().Number < inc.epoch.Number+steps && sleep(ctx, 20*time.Millisecond) == nil {
		}
	}
	switch inc.Return {
	case WithinDelay:
		_ = sleep(ctx, between(inc.rng, time.Second, healingDelay))
	case BeforeProposal: // gossip takes some seconds to declare a node dead
		_ = sleep(ctx, between(inc.rng, healingDelay, healingDelay+7*time.Second))
	case AtProposal:
		inc.awaitProposal(ctx)
	case DuringRebalance:
		awaitEpoch(1)
		_ = sleep(ctx, between(inc.rng, 0, inc.Stall/2+time.Millisecond))
	case AfterCommit:
		awaitEpoch(2)
	case AfterRecovery:
		awaitEpoch(2)
		time.Sleep(between(inc.rng, 3*time.Second, 15*time.Second))
	}
}

// awaitProposal reports whether a node proposes an epoch before the incident's patience ends.
func (inc *runningIncident) awaitProposal(ctx context.Context) bool {
	ctx, cancel := context.WithDeadline(ctx, inc.start.Add(inc.patience))
	defer cancel()
	select {
	case <-inc.proposed:
		return true
	case <-ctx.Done():
		return false
	}
}

func (inc *runningIncident) stallStreaming(ctx context.Context) {
	if inc.Stall > 0 && inc.awaitProposal(ctx) {
		defer beginStall(&inc.c.stalls.transfers)()
		_ = sleep(ctx, inc.Stall)
	}
}

// planComplication makes the random choices of the complication, and returns the function that runs it.
func (inc *runningIncident) planComplication(ctx context.Context) func() {
	keepDown := func(i int, d time.Duration) {
		if restart := inc.in.holdDown([]int{i}, func(i int) bool { inc.in.crash(i, 0); return true }); restart != nil {
			inc.count("complication: " + string(inc.Complication))
			_ = sleep(ctx, d)
			restart()
		}
	}
	downtime := pick(inc.rng, 2*time.Second, 12*time.Second, 35*time.Second)
	switch inc.Complication {
	case SecondDeath:
		others := slices.DeleteFunc(inc.shuffledMembers(), func(i int) bool { return slices.Contains(inc.victims, i) })
		if spare := inc.findSpare(inc.epoch, inc.plan.Zones[inc.victims[0]]); spare >= 0 && oneIn(inc.rng, 2) {
			others = []int{spare}
		}
		lag := pick(inc.rng, 0, 5*time.Millisecond, 50*time.Millisecond)
		return func() {
			if len(others) > 0 && inc.awaitProposal(ctx) && sleep(ctx, lag) == nil {
				keepDown(others[0], max(downtime, 12*time.Second))
			}
		}
	case ProposerCrash:
		inc.crashAt = pick(inc.rng, "PREPARE", "ACCEPT", "the answer to ACCEPT", "the answer to ACCEPT")
		return func() {
			if inc.awaitProposal(ctx) && sleep(ctx, 100*time.Millisecond) == nil && len(inc.crashedNodes) > 0 {
				keepDown(<-inc.crashedNodes, downtime)
			}
		}
	case Suspension:
		at, duration := between(inc.rng, 0, healingDelay+5*time.Second), between(inc.rng, 15*time.Second, 25*time.Second)
		inc.patience = max(inc.patience, at+duration+5*time.Second)
		return func() {
			if sleep(ctx, at) == nil {
				inc.suspend(ctx, duration)
			}
		}
	}
	return func() {}
}

// suspend suspends self-healing, and returns when the suspension has ended.
func (h *healingRun) suspend(ctx context.Context, d time.Duration) {
	end := time.Now().Add(d)
	err := h.callMember(ctx, func(ctx context.Context, admin pb.ClusterClient) error {
		_, err := admin.SetSelfHealing(ctx, &pb.SetSelfHealingRequest{SuspendMs: proto.Int64(d.Milliseconds())})
		return err
	})
	h.trace.add(clientHost, "suspended self-healing for %v (error: %v)", d, err)
	if err == nil {
		h.count("complication: " + string(Suspension))
		h.truth.suspend(time.Now(), end)
	}
	_ = sleep(ctx, d)
}
