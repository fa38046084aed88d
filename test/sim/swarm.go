package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/check/transactions"
	"github.com/starling-db/starling/test/history"
)

// chartMemoryLimit is the memory limit that the Helm chart sets by default.
const chartMemoryLimit config.Bytes = 1 << 30

// NewSwarmPlan generates a plan in which the seed also chooses the features, the consistency levels
// and the faults that surround topology changes. Any two features therefore meet in some seeds,
// and no seed pays for all of them.
func NewSwarmPlan(seed uint64) *Plan {
	rng := (&Plan{Seed: seed}).rng("swarm")
	shape := planShape{
		scenario: pick(rng, fixedRing, fixedRing, fixedRing, repeatedPartition,
			changingRing, changingRing, changingRing, ringDetour),
		linearizable: oneIn(rng, 2),
		batches:      oneIn(rng, 4),
	}
	if hasScarcity(seed) {
		shape.scenario = fixedRing
	}
	p := newPlan(seed, shape)
	p.chooseFeatures(p.rng("features"))
	if shape.scenario != repeatedPartition { // that scenario needs its own sloppy levels
		p.chooseLevels(p.rng("levels"))
	}
	if shape.scenario == changingRing {
		p.disturbTopologyChanges(p.rng("disturbances"))
	}
	if oneIn(rng, 2) {
		p.addTouchSessions(p.rng("touches"))
	}
	if oneIn(rng, 8) && p.hasSyncedBucket() {
		p.addTransactions()
	}
	if p.hasBucket(linearBucket) && oneIn(rng, 4) {
		p.addClone(p.rng("clone"))
	}
	if hasScarcity(seed) {
		p.addScarcity(p.rng("scarcity"))
	} else if shape.scenario == fixedRing {
		p.maybeAddLongOutage(p.rng("long outage"))
	}
	p.addFrameSessions(p.rng("frames"))
	p.maybeAddReuse(p.rng("reuse"))
	p.chooseSessionsWithoutAttempt()
	p.chooseClientClocks(p.rng("client clocks"))
	p.addLateAttempts(p.rng("late attempts"))
	p.chooseFirstDataKeys(p.rng("first data keys"))
	return p
}

// chooseClientClocks gives each session its own clock in half of the plans. With exact clocks, the checkers can
// order more writes.
func (p *Plan) chooseClientClocks(rng *rand.Rand) {
	if oneIn(rng, 2) {
		return
	}
	for i := range p.Sessions {
		p.Sessions[i].ClockOffset = between(rng, -maxInitialClockOffset, maxInitialClockOffset)
	}
}

func oneIn(rng *rand.Rand, n int) bool { return rng.IntN(n) == 0 }

// between returns a whole number of milliseconds from low up to, but excluding, high.
func between(rng *rand.Rand, low, high time.Duration) time.Duration {
	return (low + time.Duration(rng.Int64N(int64(high-low)))).Truncate(time.Millisecond)
}

func (p *Plan) hasSyncedBucket() bool {
	return slices.ContainsFunc(p.Buckets, func(b Bucket) bool { return !b.MemoryDurability })
}

func (p *Plan) chooseFeatures(rng *rand.Rand) {
	if p.Seed%2 == 0 {
		p.MemoryLimit = chartMemoryLimit
	}
	p.FillsCache = p.hasLargeItemCache() && p.hasBucket("last")
	p.MaxLatchesPerPart = int(p.Seed % 3)
	if p.Seed%7 == 3 {
		p.HintBytesPerTarget = 2 << 10
	}
	p.NoBackups = oneIn(rng, 3)
	if oneIn(rng, 2) {
		p.addTokenSessions()
	}
	if p.Seed%4 < 2 { // the frequent scrubs that corruption requires are expensive
		p.Faults = slices.DeleteFunc(p.Faults, Fault.isCorruption)
	}
	if !p.hasSyncedBucket() {
		return // the syncs of another workload would persist the writes to the memory bucket
	}
	p.Indexes = oneIn(rng, 3)
	// Runs with a pause are few and expensive, and only they purge counters.
	p.DataTypes = oneIn(rng, 2) || p.ClientPause > 0
	p.FrequentCounterDeletes = oneIn(rng, 3) || p.ClientPause > 0
}

// chooseLevels gives all ordinary sessions the same consistency levels in half of the plans. In a
// mix, the read repairs of strong sessions hide the writes that weak sessions lose.
func (p *Plan) chooseLevels(rng *rand.Rand) {
	if oneIn(rng, 2) {
		return
	}
	one := func(int) int { return 1 }
	majority := func(n int) int { return n/2 + 1 }
	all := func(n int) int { return n }
	type levels struct{ r, w func(n int) int }
	chosen := pick(rng, levels{one, one}, levels{majority, majority}, levels{all, one}, levels{one, all})
	strict := oneIn(rng, 2)
	for i := range p.Sessions {
		s := &p.Sessions[i]
		b := p.bucket(s.Bucket)
		if s.SingleWriter || s.UseSessionToken || b.Policy == history.Linear {
			continue
		}
		s.Strict = strict
		s.R = chosen.r(b.N)
		s.W = chosen.w(b.N)
	}
}

// disturbTopologyChanges combines the topology changes with changes of N, slow streaming and nodes
// that are down.
func (p *Plan) disturbTopologyChanges(rng *rand.Rand) {
	if oneIn(rng, 4) {
		p.AddReplicationChanges()
		p.resizeOneBucket(rng)
	}
	if oneIn(rng, 3) {
		p.TransferRate = 16 << 10
	}
	if oneIn(rng, 3) {
		change := pick(rng, p.TopologyChanges...)
		p.Faults = append(p.Faults, Fault{
			Kind: StalledTransfer, At: change.At, Duration: between(rng, time.Second, 6*time.Second),
		})
	}
	if !oneIn(rng, 3) {
		p.addOutages(rng)
	}
}

// resizeOneBucket applies all changes of N to the same bucket, so that its N both rises and falls.
func (p *Plan) resizeOneBucket(rng *rand.Rand) {
	name := pick(rng, p.Buckets...).Name
	for i := range p.TopologyChanges {
		if change := &p.TopologyChanges[i]; change.Kind == Resize {
			change.Bucket = name
		}
	}
}

// addOutages makes topology changes start while a node is down. The node loses its peers shortly
// before it crashes, so it holds writes that it has neither replicated nor recorded as hints.
func (p *Plan) addOutages(rng *rand.Rand) {
	var previousEnd time.Duration
	for i := range p.TopologyChanges {
		change := &p.TopologyChanges[i]
		isolation := between(rng, 500*time.Millisecond, 2*time.Second)
		start := change.At - isolation
		if start < previousEnd || slices.Contains(lossyChanges, change.Kind) {
			continue
		}
		node := []int{rng.IntN(p.Nodes)}
		downtime := between(rng, 4*time.Second, 12*time.Second)
		p.Faults = append(p.Faults,
			Fault{Kind: pick(rng, Isolate, DropOutbound), At: start, Duration: isolation + time.Second, Nodes: node},
			Fault{Kind: Crash, At: change.At, Duration: downtime, Nodes: node},
		)
		if change.Kind == Leave && oneIn(rng, 2) {
			change.Node = nodeName(node[0])
		}
		previousEnd = change.At + downtime
		p.addUnreplicatedWrites(node, start, change.At)
	}
	p.reverseLargeClockJumps()
}

// addUnreplicatedWrites adds sessions that write at W = 1 through the given nodes for a period. They
// create new items, so that no later write or read repair can make up for a loss.
func (p *Plan) addUnreplicatedWrites(nodes []int, from, until time.Duration) {
	for _, b := range p.Buckets {
		if b.Policy == history.Linear || b.MemoryDurability {
			continue
		}
		p.Sessions = append(p.Sessions, Session{
			Bucket: b.Name, R: 1, W: 1, Nodes: nodes, From: from, Until: until,
			ThinkTime: 50 * time.Millisecond, Timeout: 50 * time.Millisecond, MaxAttempts: 1,
			ActionWeights: [numActions]int{freshPut: 1},
		})
	}
}

// addTransactions adds the transaction workload and its buckets.
func (p *Plan) addTransactions() {
	p.Transactions = true
	for _, name := range transactions.Buckets {
		p.Buckets = append(p.Buckets, Bucket{Name: name, Policy: history.Linear, N: transactions.Replicas})
	}
	p.reverseLargeClockJumps()
}

// reverseLargeClockJumps prepares a plan for further faults that can isolate a node. See
// maxIsolatedClockJump.
func (p *Plan) reverseLargeClockJumps() {
	for i, f := range p.Faults {
		if f.Kind == ClockJump && f.Amount > maxIsolatedClockJump {
			p.Faults[i].Amount = -f.Amount
		}
	}
}
