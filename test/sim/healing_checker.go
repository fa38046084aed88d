package sim

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/node"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// This file checks each epoch that self-healing proposes against the simulation's own record of what
// happened. It shares no code with the rules in node/topology/healing.

const (
	observeTruthEvery = 100 * time.Millisecond
	// noticeTime is how long the cluster may take to notice that a node has returned or failed.
	noticeTime = 6 * time.Second
	// proposalTime is how long a decision may take to reach the acceptors. It also covers the clock skew.
	proposalTime = time.Second
	// recoveryTime is how long a node must run before its failures are forgotten.
	recoveryTime = time.Minute

	noHost = -1
)

// healingTruth records what has really happened to the nodes, and the rules that are in force.
type healingTruth struct {
	plan *Plan
	// These fields are constant after the setup.
	buckets    []*pb.Bucket
	bulkID     uint64
	bulkTokens []ring.Token
	bulkValues [][]byte

	mu    sync.Mutex
	nodes map[ring.NodeID]*nodeTruth
	// proposals holds each proposed epoch by its encoding.
	proposals map[string]*ring.Epoch
	// removals holds the numbers of the epochs for which self-healing has proposed a removal.
	removals                      map[uint64]bool
	hasWeakBucket, acceptedLoss   bool
	maxPerDay                     int
	suspendedFrom, suspendedUntil time.Time
	reserves                      map[int]int64 // by host

	// These fields describe an incident of the sicknessKinds.
	sick        ring.NodeID
	poweredOff  int
	filled      map[int]bool
	sharedUntil time.Time

	hasEphemeralDisks bool
	// renewed holds the hosts whose node has wiped itself, until the next one starts. emptied holds those on which a
	// member has lost its directory or set it aside.
	renewed, emptied map[int]bool
	// sharedCrashSince is the start of a SharedCrash, from the time when its nodes count as sick until it ends.
	sharedCrashSince time.Time
}

// nodeTruth is the record of one node ID.
type nodeTruth struct {
	host int
	// reachableAt is the last time at which the node was reachable, and overdueAt the last time at which it
	// had been unreachable or sick for the whole delay.
	reachableAt, overdueAt time.Time
	// headroom holds the bytes that the node could stream, at each observation of the last noticeTime.
	headroom                  []int64
	wasMember, decommissioned bool
	// givenUp is set if the operator removes the node because a remedy says so.
	givenUp bool
	// isEmpty is set if the node started without the directory of the member that ran on its host.
	isEmpty bool

	process      uint64
	changedAt    time.Time   // the last start or exit
	isRestarting bool        // gracefully
	exits        []time.Time // of the current series
}

func newHealingTruth(p *Plan) *healingTruth {
	return &healingTruth{
		plan: p, nodes: map[ring.NodeID]*nodeTruth{}, proposals: map[string]*ring.Epoch{}, removals: map[uint64]bool{},
		hasWeakBucket: p.Healing.WeakLevel != "", maxPerDay: p.Healing.MaxPerDay,
		reserves: map[int]int64{}, filled: map[int]bool{}, poweredOff: noHost,
		hasEphemeralDisks: p.Healing.EphemeralDisks, renewed: map[int]bool{}, emptied: map[int]bool{},
	}
}

func (t *healingTruth) hostOf(id ring.NodeID) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes[id].host
}

// wasMember reports whether any node on the host has been a member.
func (t *healingTruth) wasMember(host int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.hadMemberOn(host)
}

func (t *healingTruth) wasProposed(epoch uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Values(t.proposals)), func(e *ring.Epoch) bool { return e.Number == epoch })
}

func (t *healingTruth) decommission(id ring.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.nodes[id].decommissioned = true
}

func (t *healingTruth) isDecommissioned(id ring.NodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes[id] != nil && t.nodes[id].decommissioned
}

func (t *healingTruth) suspend(from, until time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.suspendedFrom, t.suspendedUntil = from, until
}

// update calls f with t.mu held.
func (t *healingTruth) update(f func(*healingTruth)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f(t)
}

func (t *healingTruth) sickNode() (id ring.NodeID) {
	t.update(func(t *healingTruth) { id = t.sick })
	return id
}

func (t *healingTruth) poweredOffHost() (host int) {
	t.update(func(t *healingTruth) { host = t.poweredOff })
	return host
}

func (t *healingTruth) reserveOf(host int) (bytes int64) {
	t.update(func(t *healingTruth) { bytes = t.reserves[host] })
	return bytes
}

// observeProcess records which process runs the node, or 0 if it is down or has failed.
func (r *nodeTruth) observeProcess(process uint64, now time.Time) {
	if now.Sub(r.changedAt) > recoveryTime {
		r.exits = nil
	}
	if r.process == process {
		return
	}
	if r.process != 0 && !r.isRestarting {
		r.exits = append(r.exits, now)
	}
	r.process, r.changedAt = process, now
}

// hasFlappedForDelay ignores the time until sharedUntil, when a cause that several nodes share ended.
func (r *nodeTruth) hasFlappedForDelay(sharedUntil time.Time) bool {
	return len(r.exits) >= 3 && min(r.changedAt.Sub(r.exits[0]), r.changedAt.Sub(sharedUntil)) >= healingDelay-proposalTime
}

// checkStartOver checks a node that has set its data aside, which for a member amounts to its removal.
func (h *healingRun) checkStartOver(id ring.NodeID) {
	isMember := h.isMember(id)
	h.truth.update(func(t *healingTruth) {
		if isMember {
			t.emptied[t.nodes[id].host] = true
		}
		if id != t.sick || isMember && (t.hasWeakBucket || time.Since(t.nodes[id].overdueAt) > noticeTime) {
			h.violated(healingChecker, "%s started over, although self-healing may not give it up", nodeName(t.nodes[id].host))
		}
	})
}

// reachableNodes returns, by host, the running nodes that have working links to a majority of e's members.
func (in *injector) reachableNodes(e *ring.Epoch) map[int]*node.Node {
	running := map[int]*node.Node{}
	for i := range in.c.members {
		if n := in.c.runningNode(i); n != nil {
			running[i] = n
		}
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	reachable := map[int]*node.Node{}
	for i, n := range running {
		linked := 0
		for j, peer := range running {
			_, isMember := e.Base.Member(peer.ID())
			if isMember && in.cuts[link{hostID(i), hostID(j)}]+in.cuts[link{hostID(j), hostID(i)}] == 0 {
				linked++
			}
		}
		if 2*linked > len(e.Base.Members()) {
			reachable[i] = n
		}
	}
	return reachable
}

// streamingFloor returns the free space at which a node stops streaming new partitions.
func streamingFloor(n *node.Node) int64 { return int64(n.Store().SpaceStats().ReserveBytes) * 3 / 2 }

// startObserving keeps the record of the nodes up to date.
func (h *healingRun) startObserving() {
	h.observe()
	h.firstEpoch.Store(h.newestEpoch())
	ctx, cancel := context.WithCancel(context.Background())
	var observer sync.WaitGroup
	observer.Go(func() {
		for sleep(ctx, observeTruthEvery) == nil {
			h.observe()
		}
	})
	h.stopObserving = func() {
		cancel()
		observer.Wait()
	}
}

// observe updates the record of the nodes, and checks that no disk has reached its reserve.
func (h *healingRun) observe() {
	t, e, now := h.truth, h.newestEpoch(), time.Now()
	reachable, processes := h.in.reachableNodes(e), map[ring.NodeID]uint64{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, m := range h.c.members {
		n := h.c.runningNode(i)
		if n == nil {
			continue
		}
		record := t.nodes[n.ID()]
		if record == nil {
			record = &nodeTruth{host: i, reachableAt: now, isEmpty: t.hadMemberOn(i) && !t.renewed[i]}
			t.nodes[n.ID()], t.renewed[i] = record, false
			if record.isEmpty {
				t.emptied[i] = true
			}
		}
		if reachable[i] == n {
			record.reachableAt = now
		}
		if n.Store().Err() == nil {
			processes[n.ID()] = n.Store().ProcessID()
		}
		if n.Store().Stalls().Duration() >= healingDelay {
			record.overdueAt = now
		}
		t.reserves[i] = int64(n.Store().SpaceStats().ReserveBytes)
		record.headroom = append(record.headroom, m.disk.space.FreeBytes()-streamingFloor(n))
		record.headroom = record.headroom[max(0, len(record.headroom)-int(noticeTime/observeTruthEvery)):]
		if n.Store().SpaceStats().Full && !t.filled[i] && !h.hasFailed() {
			h.violated(healingChecker, "the disk of %s has reached its reserve: %v", nodeName(i), m.disk.space.Files())
		}
	}
	for id, record := range t.nodes {
		if _, isMember := e.Base.Member(id); isMember {
			record.wasMember = true
		}
		record.observeProcess(processes[id], now)
		if now.Sub(record.reachableAt) >= healingDelay || record.hasFlappedForDelay(t.sharedUntil) {
			record.overdueAt = now
		}
	}
}

// checkProposal checks an epoch when it is first sent to the acceptors. From then on, any node may have to
// complete the proposal, however the cluster changes.
func (h *healingRun) checkProposal(encoded []byte) {
	e, err := ring.DecodeEpoch(encoded)
	if err != nil {
		h.violated(healingChecker, "an invalid epoch was proposed: %v", err)
		return
	}
	if first := h.firstEpoch.Load(); first == nil || e.Number <= first.Number {
		return
	}
	h.observe() // a node may have started since the last observation
	current, t := h.newestEpoch(), h.truth
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.proposals[string(encoded)] != nil {
		return
	}
	t.proposals[string(encoded)] = e
	var problems []string
	switch {
	case t.isOperators(e):
		h.coverage.Excuse(healingChecker, "operator's proposal", 1)
	case e.Joint():
		h.coverage.Judge(healingChecker, 1)
		h.trace.add(clientHost, "proposal of epoch %d: remove %v, add %v", e.Number, t.names(e.Leaving()), t.names(e.Joining()))
		problems = t.checkRebalance(e, h.firstEpoch.Load())
		if slices.ContainsFunc(e.Leaving(), t.wasJustReachable) {
			h.count("proposed to remove a node that had just returned")
		}
	case e.Number == current.Number+1 && e.Base.Equal(current.Base): // an abort
		h.coverage.Judge(healingChecker, 1)
		problems = []string{t.checkSuspension()}
	}
	for _, problem := range problems {
		if problem != "" {
			h.violated(healingChecker, "epoch %d, which removes %v and adds %v: %s",
				e.Number, t.names(e.Leaving()), t.names(e.Joining()), problem)
		}
	}
}

// The remaining methods of healingTruth require t.mu. Each check returns its first problem, or "".

func (t *healingTruth) anyNode(matches func(*nodeTruth) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(t.nodes)), matches)
}

func (t *healingTruth) hadMemberOn(host int) bool {
	return t.anyNode(func(n *nodeTruth) bool { return n.host == host && n.wasMember })
}

func (t *healingTruth) isOperators(e *ring.Epoch) bool {
	return slices.ContainsFunc(e.Leaving(), func(id ring.NodeID) bool { return t.nodes[id].decommissioned || t.nodes[id].givenUp })
}

func (t *healingTruth) names(ids []ring.NodeID) (names []string) {
	for _, id := range ids {
		names = append(names, nodeName(t.nodes[id].host))
	}
	return names
}

func (t *healingTruth) wasJustReachable(id ring.NodeID) bool {
	return time.Since(t.nodes[id].reachableAt) <= noticeTime
}

func (t *healingTruth) checkRebalance(e, first *ring.Epoch) []string {
	problems := []string{t.checkSuspension(), t.checkMajority(e), t.checkJoiners(e), t.checkSpace(e), t.checkEmptyJoiners(e)}
	if len(e.Leaving()) == 0 {
		// A rejoin may restore the first layout's spread, even if the removal has improved on it.
		return append(problems, t.checkPlacement(e, e, first))
	}
	t.removals[e.Number] = true
	return append(problems, t.checkPlacement(e, e), t.checkDelay(e), t.checkOutage(e), t.checkLoss(e), t.checkDailyLimit(),
		t.checkSharedCrash(e))
}

func (t *healingTruth) checkSuspension() string {
	if time.Since(t.suspendedFrom) > proposalTime && time.Until(t.suspendedUntil) > proposalTime {
		return fmt.Sprintf("self-healing is suspended for another %v", time.Until(t.suspendedUntil))
	}
	return ""
}

func (t *healingTruth) checkDailyLimit() string {
	if len(t.removals) > t.maxPerDay {
		return fmt.Sprintf("it is action %d of the day, and the limit is %d", len(t.removals), t.maxPerDay)
	}
	return ""
}

func (t *healingTruth) checkDelay(e *ring.Epoch) string {
	for _, id := range e.Leaving() {
		if n := t.nodes[id]; time.Since(n.overdueAt) > noticeTime {
			return fmt.Sprintf("%s has not been unreachable or sick for the delay; it was reachable %v ago",
				nodeName(n.host), time.Since(n.reachableAt))
		}
	}
	return ""
}

// checkMajority requires a reachable majority in both layouts, and a cluster that can lose another member.
func (t *healingTruth) checkMajority(e *ring.Epoch) string {
	for _, l := range []*ring.Layout{e.Base, e.Next} {
		reachable := 0
		for _, m := range l.Members() {
			if t.wasJustReachable(m.ID) {
				reachable++
			}
		}
		if 2*reachable <= len(l.Members()) || len(l.Members()) < 3 {
			return fmt.Sprintf("%d of the %d members of layout %d are reachable", reachable, len(l.Members()), l.Version())
		}
	}
	return ""
}

func (t *healingTruth) checkJoiners(e *ring.Epoch) string {
	for _, id := range e.Joining() {
		for _, former := range t.nodes {
			if former.decommissioned && former.host == t.nodes[id].host {
				return fmt.Sprintf("an operator has removed %s", nodeName(former.host))
			}
		}
	}
	return ""
}

// checkOutage requires a reachable node in the datacenter of each removed member, and in its zone unless it
// is the zone's only member.
func (t *healingTruth) checkOutage(e *ring.Epoch) string {
	zones, datacenters := map[string]bool{}, map[string]bool{}
	for id, n := range t.nodes {
		if zone := t.plan.Zones[n.host]; t.wasJustReachable(id) {
			zones[zone], datacenters[ring.Datacenter(zone)] = true, true
		}
	}
	for _, id := range e.Leaving() {
		zone := t.plan.Zones[t.nodes[id].host]
		isShared := slices.ContainsFunc(e.Base.Members(), func(m ring.Member) bool { return m.ID != id && m.Zone == zone })
		if !datacenters[ring.Datacenter(zone)] || isShared && !zones[zone] {
			return fmt.Sprintf("all of zone %s is unreachable", zone)
		}
	}
	return ""
}

// checkLoss requires that the members that are removed or unreachable are too few to form any quorum.
func (t *healingTruth) checkLoss(e *ring.Epoch) string {
	smallest := t.plan.Healing.W
	if t.hasWeakBucket {
		smallest = 1
	}
	missing := e.Leaving()
	for _, m := range e.Base.Members() {
		if !slices.Contains(missing, m.ID) && !t.wasJustReachable(m.ID) {
			missing = append(slices.Clip(missing), m.ID)
		}
	}
	if len(missing) >= smallest {
		return fmt.Sprintf("%v are missing, and a bucket has a quorum of %d", t.names(missing), smallest)
	}
	return ""
}

func replicationGroup(e *ring.Epoch, b *pb.Bucket) int {
	return e.Column(b.GetId(), int(cmp.Or(b.GetSharedGroup(), b.GetN())))
}

// checkPlacement requires N replicas in the right datacenters, and that no partition spans fewer zones or
// datacenters than the worst one of the earlier epochs.
func (t *healingTruth) checkPlacement(e *ring.Epoch, earlier ...*ring.Epoch) string {
	zoneOf := func(id ring.NodeID) string { return t.plan.Zones[t.nodes[id].host] }
	datacenterOf := func(id ring.NodeID) string { return ring.Datacenter(zoneOf(id)) }
	for _, b := range t.buckets {
		group := replicationGroup(e, b)
		minZones, minDatacenters := ring.MaxPlacedReplicas, ring.MaxPlacedReplicas
		for _, before := range earlier {
			for p := range before.Partitions() {
				minZones = min(minZones, len(countBy(before.Owners(p, group), zoneOf)))
				minDatacenters = min(minDatacenters, len(countBy(before.Owners(p, group), datacenterOf)))
			}
		}
		for p := range e.Partitions() {
			owners := e.NextOwners(p, group)
			zones, datacenters := countBy(owners, zoneOf), countBy(owners, datacenterOf)
			misplaced := len(b.GetDatacenters()) > 0 && !maps.Equal(datacenters, b.GetDatacenters())
			if len(owners) < int(b.GetN()) || misplaced || len(zones) < minZones || len(datacenters) < minDatacenters {
				return fmt.Sprintf("partition %d of bucket %s gets the replicas %v; every partition had %d in %d zones and %d datacenters",
					p, b.GetName(), zones, b.GetN(), minZones, minDatacenters)
			}
		}
	}
	return ""
}

func countBy(ids []ring.NodeID, key func(ring.NodeID) string) map[string]uint32 {
	counts := map[string]uint32{}
	for _, id := range ids {
		counts[key(id)]++
	}
	return counts
}

// checkSpace requires that each node can stream the large items that it gains.
func (t *healingTruth) checkSpace(e *ring.Epoch) string {
	incoming := map[ring.NodeID]int64{}
	for _, token := range t.bulkTokens {
		p := e.PartitionOf(token)
		for _, id := range e.NextOwners(p, 3) {
			if !slices.Contains(e.Owners(p, 3), id) {
				incoming[id] += bulkItemSize
			}
		}
	}
	for id, size := range incoming {
		if n := t.nodes[id]; slices.Max(n.headroom) < size {
			return fmt.Sprintf("%s gains %d KiB, but has room for %d KiB", nodeName(n.host), size>>10, slices.Max(n.headroom)>>10)
		}
	}
	return ""
}

// checkRingHistory checks that the cluster has accepted no loss, and that its history attributes each
// rebalance correctly. It also counts the actions.
func (h *healingRun) checkRingHistory(ctx context.Context) {
	view, err := h.describeRing(ctx)
	if err != nil {
		h.violated(healingChecker, "describe the ring: %v", err)
		return
	}
	t := h.truth
	t.mu.Lock()
	defer t.mu.Unlock()
	if losses := view.GetLosses(); len(losses) > 0 && !t.acceptedLoss {
		h.violated(healingChecker, "the cluster has accepted a loss: %v", losses)
	}
	proposals := slices.Collect(maps.Values(t.proposals))
	var begun *pb.RingEvent
	for _, event := range view.GetHistory() {
		if event.GetEpoch() <= h.firstEpoch.Load().Number {
			continue
		}
		switch event.GetKind() {
		case pb.RingEvent_KIND_BEGUN:
			begun = event
			if !slices.ContainsFunc(proposals, func(e *ring.Epoch) bool {
				return e.Number == event.GetEpoch() && t.isOperators(e) != event.GetAutomatic()
			}) {
				h.violated(healingChecker, "no proposal matches the ring event %v", event)
			}
		case pb.RingEvent_KIND_ABORTED:
			h.count("action: abort")
		case pb.RingEvent_KIND_COMMITTED:
			if begun.GetAutomatic() {
				h.count("action: " + describeAction(begun))
				h.coverage.Reach(pathHealing, 1)
			}
		}
	}
}

func describeAction(begun *pb.RingEvent) string {
	switch added, removed := begun.GetAdded(), begun.GetRemoved(); {
	case len(removed) > 1:
		return "give up two nodes"
	case len(removed) == 0:
		return "rejoin"
	case len(added) == 0:
		return "remove"
	case slices.Equal(added, removed):
		return "replace by name"
	}
	return "replace by spare"
}
