package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/starling-db/starling/test/history"
)

const (
	// healingDelay is the shortest delay that self-healing accepts.
	healingDelay = 10 * time.Second
	// maxHealingsPerDay is the highest daily limit.
	maxHealingsPerDay = 24
	// maxHealingDuration only bounds the workload, which ends with the last incident.
	maxHealingDuration = 20 * time.Minute
)

// Healing describes a run with self-healing on.
type Healing struct {
	// W is the default W of the plan's buckets: a majority, or all three replicas.
	W         int
	MaxPerDay int
	// EphemeralDisks lets any number of empty nodes replace members.
	EphemeralDisks bool
	// WeakLevel is "R" or "W" if a further bucket has a default level of one, which forbids all removals.
	WeakLevel string
	// Headroom holds, for the nodes with nearly full disks, how many bytes they can stream. It may be
	// negative.
	Headroom map[int]int64
	// Incidents happen in turn. Each begins once the cluster has recovered from the previous one.
	Incidents []Incident
}

// IncidentKind is a way in which members fail.
type IncidentKind string

// The kinds of incidents.
const (
	Destroyed        IncidentKind = "destroyed"         // a node and its disk are lost
	Wiped            IncidentKind = "wiped"             // a node is lost, and returns with an empty disk
	Unmounted        IncidentKind = "unmounted"         // a node runs on an empty disk until its own reappears
	PoweredOff       IncidentKind = "powered-off"       // a node crashes, and returns with its data
	Partitioned      IncidentKind = "partitioned"       // only clients can reach a node
	Paused           IncidentKind = "paused"            // see Pause
	PairPartitioned  IncidentKind = "pair-partitioned"  // two nodes reach each other and the clients
	ZoneOutage       IncidentKind = "zone-outage"       // a zone is partitioned or loses power
	DatacenterOutage IncidentKind = "datacenter-outage" // as is a datacenter
	Decommissioned   IncidentKind = "decommissioned"    // an operator removes a node that is down
)

// Moment is a point in the course of an incident.
type Moment string

// The moments at which failed nodes return. If self-healing does not act, they return after blockedTime.
const (
	WithinDelay     Moment = "within the delay"
	BeforeProposal  Moment = "around the end of the delay"
	AtProposal      Moment = "at the proposal"
	DuringRebalance Moment = "during the rebalance"
	AfterCommit     Moment = "at the commit"
	AfterRecovery   Moment = "well after the commit"
)

// Complication is a second event during an incident.
type Complication string

// The complications.
const (
	NoComplication Complication = ""
	SecondDeath    Complication = "a second death" // another node crashes at the proposal
	ProposerCrash  Complication = "a crash of the proposer"
	Suspension     Complication = "a suspension"
)

// Incident is a failure that self-healing may react to. Its nodes are chosen at run time among the members.
type Incident struct {
	Kind         IncidentKind
	Return       Moment
	Complication Complication
	// Stall holds up streaming for this long after the proposal.
	Stall time.Duration
}

func (i Incident) String() string {
	text := string(i.Kind)
	if i.Kind != Destroyed && i.Kind != Decommissioned && i.Return != "" {
		text += fmt.Sprintf(", returning %s", i.Return)
	}
	if i.Complication != NoComplication {
		text += fmt.Sprintf(", with %s", i.Complication)
	}
	if i.Stall > 0 {
		text += fmt.Sprintf(", streaming stalled for %v", i.Stall)
	}
	return text
}

// NewHealingPlan generates a plan in which members fail for long, and self-healing takes the place of the
// operator. Package planted relies on the plans of specific seeds.
func NewHealingPlan(seed uint64) *Plan {
	p := &Plan{
		Seed: seed, Partitions: 8, NumPartitionKeys: 6, MaxSiblings: 100, MemTableBytes: 1 << 20,
		KeyRotationInterval: 8 * time.Second, RepairInterval: 10 * time.Second, Duration: maxHealingDuration,
		Healing: &Healing{W: 2, MaxPerDay: maxHealingsPerDay},
	}
	rng := p.rng("healing")
	p.GossipLoss = pick(rng, 0, 0, 0.02)
	p.NoBackups = !oneIn(rng, 10)
	p.chooseHealingCluster(p.rng("cluster"))
	p.addHealingSessions(p.rng("sessions"))
	p.chooseObstacle(p.rng("obstacle"))
	p.addIncidents(p.rng("incidents"))
	if rng := p.rng("sickness"); oneIn(rng, 2) {
		p.Healing.Incidents = append(p.Healing.Incidents, Incident{Kind: pick(rng, sicknessKinds...)})
	} else if oneIn(rng, 2) {
		p.Healing.Incidents = append(p.Healing.Incidents, Incident{Kind: pick(rng, sharedKinds...)})
	}
	p.Healing.EphemeralDisks = oneIn(p.rng("disks"), 5)
	if oneIn(rng, 3) {
		p.addBriefFaults(p.rng("brief faults"))
	}
	p.chooseEncryption()
	return p
}

// chooseHealingCluster chooses the nodes, their zones and the buckets.
func (p *Plan) chooseHealingCluster(rng *rand.Rand) {
	p.Nodes = pick(rng, 5, 5, 5, 6, 7)
	p.Buckets = []Bucket{
		{Name: "default", Policy: history.Siblings, N: 3, NumContendedItems: 6},
		{Name: "last", Policy: history.LWW, N: 3, NumContendedItems: 6},
	}
	zones := []string{"a", "b", "c", "a", "b", "c", "a"}
	switch rng.IntN(8) {
	case 0:
		zones = slices.Repeat([]string{"a"}, p.Nodes)
	case 1, 2:
		zones = []string{"eu/a", "us/a", "eu/b", "us/a", "eu/a", "us/b", "eu/b"}
		p.Buckets[1].Datacenters = map[string]uint32{"eu": 2, "us": 1}
	case 3: // only the rule on outages protects a zone of two: W is higher, and three zones remain
		zones = []string{"a", "b", "c", "d", "a", "b", "a"}
		p.Healing.W = 3
	}
	p.Zones = zones[:p.Nodes:p.Nodes]
	p.SpareNodes = pick(rng, 0, 0, 1, 1, 2)
	for range p.SpareNodes {
		p.Zones = append(p.Zones, pick(rng, p.Zones...))
	}
	for range p.maxNodes() {
		p.Clocks = append(p.Clocks, ClockSkew{Offset: between(rng, -maxInitialClockOffset, maxInitialClockOffset)})
	}
}

// addHealingSessions adds a light load. It resends no old writes, because a run outlasts the retry window.
func (p *Plan) addHealingSessions(rng *rand.Rand) {
	add := func(s Session) {
		s.R, s.ThinkTime = 2, between(rng, 600*time.Millisecond, 1200*time.Millisecond)
		s.Timeout, s.MaxAttempts = pick(rng, 300*time.Millisecond, time.Second), 1+rng.IntN(3)
		if p.Zones[0] == p.Zones[1] {
			s.Nodes = nodesExcept(p.maxNodes(), nil) // an outage of the only zone leaves no active node
		}
		p.Sessions = append(p.Sessions, s)
	}
	w := p.Healing.W
	mixed := [numActions]int{freshPut: 3, update: 3, chainedPut: 1, readThenDelete: 2, deleteBlind: 1, read: 3, set: 1}
	add(Session{Bucket: "default", W: w, ActionWeights: mixed})
	add(Session{Bucket: "default", W: w, ActionWeights: mixed, Strict: true, UseClientLibrary: oneIn(rng, 3)})
	add(Session{Bucket: "last", W: w, ActionWeights: mixed, Strict: oneIn(rng, 2)})
	// Nothing but handoff and streaming can save a write to an item that no session reads.
	add(Session{Bucket: "default", W: pick(rng, w, w, 1), ActionWeights: [numActions]int{freshPut: 1}})
	if w > 2 || oneIn(rng, 3) { // a majority acknowledges a linearizable write
		return
	}
	if oneIn(rng, 5) {
		p.addTransactions()
		return
	}
	p.Buckets = append(p.Buckets, Bucket{Name: linearBucket, Policy: history.Linear, N: 3, NumContendedItems: 2})
	for range 2 {
		add(Session{Bucket: linearBucket, W: 2, Strict: true, ActionWeights: linearizableActions})
	}
}

var linearizableActions = [numActions]int{compareAndSet: 3, putIfAbsent: 1, add: 2, read: 2}

// chooseObstacle gives some plans a lasting reason not to heal.
func (p *Plan) chooseObstacle(rng *rand.Rand) {
	switch h := p.Healing; rng.IntN(10) {
	case 0:
		h.WeakLevel = pick(rng, "R", "W")
	case 1:
		h.MaxPerDay = 1
	case 2, 3:
		h.Headroom = map[int]int64{}
		for _, i := range rng.Perm(p.maxNodes())[:pick(rng, 1, 2, p.maxNodes())] {
			h.Headroom[i] = pick[int64](rng, -1<<20, 256<<10, 1<<20, 4<<20)
		}
		p.NoBackups = true // the spool would take the headroom
	}
}

func (p *Plan) addIncidents(rng *rand.Rand) {
	kinds := []IncidentKind{
		Destroyed, Destroyed, Destroyed, Wiped, Wiped, Unmounted, Unmounted, PoweredOff, PoweredOff, Partitioned, Partitioned,
		Paused, PairPartitioned, PairPartitioned, ZoneOutage, Decommissioned,
	}
	if p.Buckets[1].Datacenters != nil {
		kinds = append(kinds, DatacenterOutage, DatacenterOutage)
	}
	if p.Healing.W > 2 {
		kinds = append(kinds, slices.Repeat([]IncidentKind{ZoneOutage, PairPartitioned}, 4)...)
	}
	count := pick(rng, 1, 2, 2)
	if p.Healing.MaxPerDay == 1 {
		count = 2
	}
	for range count {
		i := Incident{
			Kind:         pick(rng, kinds...),
			Return:       pick(rng, WithinDelay, BeforeProposal, BeforeProposal, AtProposal, DuringRebalance, AfterCommit, AfterRecovery),
			Complication: pick(rng, NoComplication, NoComplication, SecondDeath, ProposerCrash, Suspension),
		}
		if i.Return == DuringRebalance || oneIn(rng, 4) {
			i.Stall = between(rng, 2*time.Second, 8*time.Second)
		}
		if i.Kind == Decommissioned {
			i = Incident{Kind: i.Kind, Return: pick(rng, DuringRebalance, AfterCommit)}
		}
		p.Healing.Incidents = append(p.Healing.Incidents, i)
	}
}

// addBriefFaults adds faults that are too short for self-healing to react to.
func (p *Plan) addBriefFaults(rng *rand.Rand) {
	for at := time.Duration(0); at < time.Minute; {
		f := p.randomFault(rng, pick(rng, OneWay, Flap, SlowLink, LossyGossip, LostReplies, Isolate, Crash, Restart), 0)
		f.At = at + between(rng, 2*time.Second, 20*time.Second)
		f.Amount = min(f.Amount, 100*time.Millisecond)
		p.Faults = append(p.Faults, f)
		at = f.At + f.Duration
	}
}

// changesRing reports whether the operator or self-healing may change the ring.
func (p *Plan) changesRing() bool { return len(p.TopologyChanges) > 0 || p.Healing != nil }
