package register

import (
	"slices"

	"github.com/starling-db/starling/causal"
)

// This file models which copies of one item count as votes. Unlike the simulation in world_test.go, it has few
// proposals, which wait for any time, and watermark rounds that are not atomic. After every step, every quorum reads.

const (
	settledAtLowWatermark plantedBug = "the low watermark counts as settled"
	settledAtGCThreshold  plantedBug = "the GC threshold counts as settled"
	roundIgnoresLoss      plantedBug = "a round counts although an owner has just lost its data"
	roundIgnoresRemoved   plantedBug = "a round does not wait for the GC threshold"
	newOwnerKeepsVotes    plantedBug = "a new owner keeps its votes"
	shrinkingKeepsVotes   plantedBug = "the owners of a smaller quorum keep their votes"
)

// maxOffset is how far a proposer's clock may be ahead.
const maxOffset = 1

// link is a value, which derives from its parent.
type link struct{ parent *link }

func (l *link) derivesFrom(older *link) bool {
	for l != nil && l != older {
		l = l.parent
	}
	return l == older
}

type acceptor struct {
	Register[*link]
	Standing
	disk                           Register[*link]
	closed, low, threshold, lostAt causal.HLC
	isRebuilding                   bool
	numNeededSources               int
	sources                        map[int]acceptor // the owners that it has streamed, as they were then
}

func (a *acceptor) cutoff() uint64 { return uint64(max(a.closed, a.threshold, a.Void)) }

func (a *acceptor) sync() { a.disk = a.Register }

func (a *acceptor) reply(kind MessageKind, isGranted bool) Reply[*link] {
	return Reply[*link]{
		Granted: isGranted, Register: a.Register, LowWatermark: a.low, GCThreshold: min(a.threshold, a.low),
	}.Under(a.Standing, kind)
}

// merge applies the rule of causal.Merge for purged data, and does not sync.
func (a *acceptor) merge(from *acceptor) {
	isPurged := func(holder *acceptor, threshold causal.HLC) bool {
		return a.Accepted != from.Accepted && holder.Accepted.Number <= uint64(threshold) && holder.low < threshold
	}
	isObsolete := isPurged(from, a.threshold) && from.Accepted.Compare(a.Accepted) > 0
	if isPurged(a, min(from.threshold, from.low)) {
		a.Register = Register[*link]{Promised: a.Promised}
	}
	if !isObsolete && a.Learn(from.Register, a.cutoff()) && a.isRebuilding {
		a.StoredWithoutVote = true
	}
}

// proposal is a write and its latest message, which may reach an owner at any time in the epoch.
type proposal struct {
	*Proposer[*link]
	Message[*link]
	isDone bool
}

// modelRound is a watermark round in progress. Its steps run in order.
type modelRound struct {
	Round
	steps           []func()
	lowest, settled causal.HLC
}

type standingModel struct {
	bug          plantedBug
	now          causal.HLC
	nodes        [6]acceptor // former owners keep their data, and may hand it over at any time
	owners, next []int       // next is nil outside a rebalance
	epochAt      causal.HLC
	proposals    []*proposal
	prepared     *PreparedBallot[*link]
	lastBallot   Ballot // the highest one
	round        *modelRound
	settler      Settler

	lastRead        *link
	numSettledReads int // the reads that have counted a copy only because it is settled
	hasLostValue    bool
}

func newStandingModel(bug plantedBug, owners ...int) *standingModel {
	return &standingModel{bug: bug, now: 1, owners: owners}
}

func (m *standingModel) members() []int {
	if m.next == nil {
		return m.owners
	}
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.owners, m.next))))
}

func isMajority(side []int, counted func(int) bool) bool {
	n := 0
	for _, i := range side {
		if counted(i) {
			n++
		}
	}
	return n > len(side)/2
}

func (m *standingModel) isQuorum(counted func(int) bool) bool {
	return isMajority(m.owners, counted) && (m.next == nil || isMajority(m.next, counted))
}

// isSteady reports whether no rebalance is in progress, and all owners have their data.
func (m *standingModel) isSteady() bool {
	return m.next == nil && !slices.ContainsFunc(m.owners, func(i int) bool {
		return m.nodes[i].isRebuilding || m.nodes[i].numNeededSources > 0
	})
}

// propose starts a write whose condition gives the decision, on a node whose clock is ahead by skew.
func (m *standingModel) propose(decision Decision, skew causal.HLC) *proposal {
	p := &proposal{Proposer: NewProposer(func(base *link, _, _ bool) (Decision, *link) { return decision, &link{base} }, false)}
	p.Message = p.Begin(0, m.isQuorum, m.prepared, func() Ballot {
		return Ballot{Number: uint64(m.now + skew), Actor: m.lastBallot.Actor + 1}
	}).Send
	m.lastBallot = Ballot{Number: max(m.lastBallot.Number, p.Ballot.Number), Actor: m.lastBallot.Actor + 1}
	m.proposals, m.prepared = append(m.proposals, p), nil
	return p
}

// hybridNow is the clock of a node that has received messages from all others.
func (m *standingModel) hybridNow() causal.HLC { return max(m.now, causal.HLC(m.lastBallot.Number)) }

func (m *standingModel) deliver(p *proposal, to ...int) {
	for _, i := range to {
		a := &m.nodes[i]
		if a.isRebuilding {
			continue
		}
		isGranted := p.Kind == Prepare && a.Prepare(p.Ballot, a.cutoff()) || p.Kind == Accept && a.Accept(p.Ballot, p.Value, a.cutoff())
		if a.sync(); p.isDone {
			continue
		}
		if step := p.OnReply(i, a.reply(p.Kind, isGranted)); step.Send.Kind != NoMessage {
			p.Message = step.Send
		} else if step.Done {
			if m.prepared, p.isDone = step.Prepared, true; !m.lastRead.derivesFrom(step.Value) {
				m.observe(step.Value)
			}
		}
	}
}

// writeBack is the second step of a read, which asks one owner to accept the value of another.
func (m *standingModel) writeBack(to, from int) {
	if a, newest := &m.nodes[to], &m.nodes[from]; !a.isRebuilding && newest.Accepted.Compare(a.Accepted) > 0 &&
		newest.Accepted.Number > uint64(m.highestThreshold()) {
		a.Accept(newest.Accepted, newest.Value, a.cutoff())
		a.sync()
		newest.sync()
	}
}

func (m *standingModel) highestThreshold() (threshold causal.HLC) {
	for _, i := range m.owners {
		threshold = max(threshold, m.nodes[i].threshold)
	}
	return threshold
}

// handOver sends the data of a former owner, which carries no watermarks.
func (m *standingModel) handOver(to, from int) {
	m.nodes[to].merge(&acceptor{Register: m.nodes[from].Register})
}

func (m *standingModel) restart(i int) {
	m.nodes[i].Register, m.nodes[i].lostAt = m.nodes[i].disk, m.now+maxOffset
	if m.round != nil && m.round.End == 0 {
		m.round = nil
	}
}

// loseDisk makes an owner forget everything. It does nothing unless the other owners can rebuild it. The writes that may
// have counted its vote time out, but their messages remain.
func (m *standingModel) loseDisk(i int) {
	if !m.isSteady() || len(m.owners) < 3 {
		return
	}
	for _, p := range m.proposals {
		p.isDone = p.isDone || p.Kind == Accept
	}
	m.nodes[i], m.round = acceptor{isRebuilding: true}, nil
}

func (m *standingModel) rebuild(i int) {
	a, low := &m.nodes[i], causal.HLC(0)
	if !a.isRebuilding {
		return
	}
	a.threshold = m.highestThreshold()
	for _, j := range m.owners {
		a.merge(&m.nodes[j])
		low = max(low, m.nodes[j].low)
	}
	a.sync()
	a.low, a.closed, a.lostAt, a.isRebuilding = low, m.hybridNow(), m.hybridNow(), false
}

// beginRound starts a round that closes the time t, if the ring allows that. An owner in uninformed misses the result.
func (m *standingModel) beginRound(t causal.HLC, uninformed ...int) {
	if m.round != nil || !m.isSteady() || t <= m.epochAt {
		return
	}
	r := &modelRound{Round: Round{Time: t, GCThreshold: causal.MaxHLC}, lowest: causal.MaxHLC}
	for _, i := range m.owners {
		r.steps = append(r.steps, func() {
			a := &m.nodes[i]
			a.closed, r.lowest, r.GCThreshold = max(a.closed, t), min(r.lowest, a.low), min(r.GCThreshold, a.threshold)
		})
	}
	for n, i := range m.owners {
		for _, j := range m.owners[n+1:] {
			r.steps = append(r.steps, func() { m.nodes[i].merge(&m.nodes[j]); m.nodes[j].merge(&m.nodes[i]) })
		}
	}
	r.steps = append(r.steps, func() { m.confirm(r) })
	for _, i := range m.owners {
		if !slices.Contains(uninformed, i) {
			r.steps = append(r.steps, func() { m.advance(&m.nodes[i], r) })
		}
	}
	m.round = r
}

func (m *standingModel) confirm(r *modelRound) {
	for _, i := range m.owners {
		m.nodes[i].sync()
		r.LastLoss = max(r.LastLoss, m.nodes[i].lostAt)
	}
	r.End = m.now + maxOffset
	facts := r.Round
	switch m.bug {
	case roundIgnoresLoss:
		facts.LastLoss = 0
	case roundIgnoresRemoved:
		facts.GCThreshold = causal.MaxHLC
	}
	r.settled = m.settler.OnRound(facts)
}

func (m *standingModel) advance(a *acceptor, r *modelRound) {
	a.sync()
	a.threshold, a.low = max(a.threshold, min(r.lowest, a.low)), max(a.low, r.Time)
	switch a.Settled = max(a.Settled, r.settled); m.bug {
	case settledAtLowWatermark:
		a.Settled = a.low
	case settledAtGCThreshold:
		a.Settled = a.threshold
	}
}

// continueRound runs up to n steps of the round in progress.
func (m *standingModel) continueRound(n int) {
	for ; n > 0 && m.round != nil; n-- {
		r := m.round
		r.steps[0]()
		if r.steps = r.steps[1:]; len(r.steps) == 0 {
			m.round = nil
		}
	}
}

// changeEpoch makes the owners reject all messages of earlier epochs.
func (m *standingModel) changeEpoch() {
	m.epochAt, m.proposals, m.prepared, m.round, m.settler = m.hybridNow(), nil, nil, nil, Settler{}
	for _, i := range m.members() {
		if a := &m.nodes[i]; a.numNeededSources > 0 {
			a.numNeededSources, a.sources = len(m.owners)/2+1, map[int]acceptor{}
		}
	}
}

func (m *standingModel) beginRebalance(next ...int) {
	if !m.isSteady() {
		return
	}
	m.next = next
	for _, i := range next {
		m.nodes[i].numNeededSources = 1
	}
	m.changeEpoch()
}

// stream lets a new owner read current owners. It takes their watermarks once it has read enough of them.
func (m *standingModel) stream(i int, sources ...int) {
	a := &m.nodes[i]
	for _, source := range sources {
		from := &m.nodes[source]
		if _, isRead := a.sources[source]; isRead || a.numNeededSources == 0 {
			continue
		}
		if from.threshold > a.low {
			a.threshold = max(a.threshold, min(from.threshold, from.low))
		}
		a.merge(from)
		a.sync()
		from.sync()
		a.sources[source] = acceptor{low: from.low, Standing: from.Standing}
		if a.numNeededSources--; a.numNeededSources == 0 {
			for _, s := range a.sources {
				a.low, a.Settled = max(a.low, s.low), max(a.Settled, s.Settled)
			}
			a.closed = max(a.closed, a.low)
		}
	}
}

// commit ends the rebalance if a majority of the new owners have finished streaming.
func (m *standingModel) commit() {
	if m.next == nil || !isMajority(m.next, func(i int) bool { return m.nodes[i].numNeededSources == 0 }) {
		return
	}
	for _, i := range m.next {
		stays := slices.Contains(m.owners, i)
		keepsVotes := stays && (KeepsVotes(len(m.owners), len(m.next)) || m.bug == shrinkingKeepsVotes)
		if !keepsVotes && (stays || m.bug != newOwnerKeepsVotes) {
			m.nodes[i].Void = m.hybridNow()
		}
	}
	m.owners, m.next = m.next, nil
	m.changeEpoch()
}

func (m *standingModel) abort() {
	if m.next != nil {
		for _, i := range m.next {
			m.nodes[i].numNeededSources = 0
		}
		m.next = nil
		m.changeEpoch()
	}
}

// acceptLoss replaces all nodes but one owner, from which the new owners stream. The values that it lacks are lost.
func (m *standingModel) acceptLoss(survivor int) {
	if !m.isSteady() {
		return
	}
	if !m.nodes[survivor].Value.derivesFrom(m.lastRead) {
		m.lastRead = nil
	}
	next := m.owners
	for i := range m.nodes {
		if i != survivor {
			m.nodes[i] = acceptor{}
		}
	}
	m.owners = []int{survivor}
	m.beginRebalance(next...)
	for _, i := range next {
		m.stream(i, survivor)
	}
	m.commit()
}

// readAll reads from each set of members that hold the same ballot.
func (m *standingModel) readAll() {
	members := m.members()
	for _, i := range members {
		// A real read would sync the copy first, which is a step of its own.
		holds := func(j int) bool {
			a := &m.nodes[j]
			return a.Accepted == m.nodes[i].Accepted && a.Register == a.disk && !a.isRebuilding
		}
		if m.nodes[i].Value == m.lastRead || !m.isQuorum(holds) {
			continue
		}
		var read Read[*link]
		read.Begin(m.isQuorum)
		for _, j := range members {
			if holds(j) && read.OnReply(j, m.nodes[j].reply(Query, true)).Done {
				if !m.isQuorum(func(j int) bool { return holds(j) && !m.nodes[j].StoredWithoutVote }) {
					m.numSettledReads++
				}
				m.observe(m.nodes[j].Value)
				break
			}
		}
	}
}

// observe checks that a result derives from the previous one.
func (m *standingModel) observe(result *link) {
	m.hasLostValue, m.lastRead = m.hasLostValue || !result.derivesFrom(m.lastRead), result
}
