package metadata

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// This model checks the bootstrap protocol exhaustively. Messages can be reordered, delayed,
// duplicated or lost. Proposers can crash between any two durable writes and abandon a proposal at
// any time.
//
// Voters use the real voter.handle. The proposer's rules are restated here: it counts votes only
// for its active proposal, durably abandons a proposal before canceling it, and commits once all
// nodes have voted.

// modelState is one state of the model. Messages form sets: once sent, a message can be delivered
// at any time and any number of times.
type modelState struct {
	votes        [3]int8  // per node: the proposal that it voted for, or 0
	decided      [3]int8  // per node: the proposal whose cluster it joined, or 0
	numProposed  [2]int8  // per proposer: proposals created; the last may be active
	numAbandoned [2]int8  // per proposer: proposals abandoned
	grantedVotes [2]uint8 // per proposer: bitmask of votes for its active proposal; lost in a crash
	voteSent     uint8    // bitmask of the proposals for which VOTE was sent
	cancelSent   uint8    // likewise for CANCEL
	decideSent   uint8    // likewise for DECIDE
}

// Proposals 1 and 2 belong to proposer 0, and proposals 3 and 4 to proposer 1.
const proposalsPerProposer = 2

func proposalNumber(proposer int, nth int8) int8 { return int8(proposer)*proposalsPerProposer + nth }

func (w modelState) activeProposal(f int) int8 {
	if w.numProposed[f] > w.numAbandoned[f] {
		return proposalNumber(f, w.numProposed[f])
	}
	return 0
}

// plantedBugs disables safety rules, so that tests can confirm that the model detects violations.
type plantedBugs struct {
	allowRevote     bool // a voter grants the latest proposal, ignoring its earlier vote
	commitAbandoned bool // a proposer may commit a proposal that it abandoned
}

type bootstrapModel struct {
	t          *testing.T
	nodes      int
	proposals  map[int8]*peerpb.Propose // templates with Step unset
	docs       map[int8]*Document
	bugs       plantedBugs
	replyCache map[modelRequest]modelReply // memoized, because requests recur in many states
}

type modelRequest struct {
	node          int
	step          peerpb.Propose_Step
	proposal      int8
	vote, decided int8
}

type modelReply struct {
	voteResult
	err error
}

func newModel(t *testing.T, nodes int, rules plantedBugs) *bootstrapModel {
	m := &bootstrapModel{
		t: t, nodes: nodes, proposals: make(map[int8]*peerpb.Propose), docs: make(map[int8]*Document),
		bugs: rules, replyCache: make(map[modelRequest]modelReply),
	}
	c := newCluster(t, nodes, func(o *Options) { o.ExpectedMembers = nodes })
	var members []Candidate
	for i := range nodes {
		members = append(members, Candidate{NodeAttributes: c.attributes(nodeID(i))})
	}
	for f := range 2 {
		for n := int8(1); n <= proposalsPerProposer; n++ {
			d, err := c.node(f).bootstrap.newCluster(members)
			if err != nil {
				t.Fatal(err)
			}
			p := proposalNumber(f, n)
			proposer, id := nodeID(f), make([]byte, proposalIDLen)
			id[0] = byte(p)
			m.docs[p] = d
			m.proposals[p] = &peerpb.Propose{ProposalId: id, FounderId: proposer[:], Document: d.Bytes()}
		}
	}
	return m
}

// cachedReply returns the real voter's reply when node i receives a message about a proposal. It memoizes
// the result.
func (m *bootstrapModel) cachedReply(w modelState, i int, step peerpb.Propose_Step, proposal int8) (voteResult, error) {
	q := modelRequest{i, step, proposal, w.votes[i], w.decided[i]}
	a, known := m.replyCache[q]
	if !known {
		a.voteResult, a.err = m.callVoter(w, i, step, proposal)
		m.replyCache[q] = a
	}
	return a.voteResult, a.err
}

func (m *bootstrapModel) callVoter(w modelState, i int, step peerpb.Propose_Step, proposal int8) (voteResult, error) {
	id := nodeID(i)
	own, err := emptyDocument("test")
	if err != nil {
		m.t.Fatal(err)
	}
	v := bootstrapVoter{self: id, cluster: "test", expectedMembers: m.nodes, doc: own}
	if d := w.decided[i]; d > 0 {
		v.doc = m.docs[d]
	}
	if p := w.votes[i]; p > 0 && !(m.bugs.allowRevote && step == peerpb.Propose_STEP_VOTE) {
		q := m.proposals[p]
		v.vote = &peerpb.Vote{ProposalId: q.GetProposalId(), FounderId: q.GetFounderId(), Document: q.GetDocument()}
	}
	q := m.proposals[proposal]
	return v.handle(ring.NodeID(q.GetFounderId()), &peerpb.Propose{
		Step: step, ProposalId: q.GetProposalId(), FounderId: q.GetFounderId(), Document: q.GetDocument(),
	})
}

// deliver applies one message to node i. It returns the successor states for both a lost and a
// delivered reply.
func (m *bootstrapModel) deliver(w modelState, i int, step peerpb.Propose_Step, proposal int8) []modelState {
	r, err := m.cachedReply(w, i, step, proposal)
	if err != nil {
		return nil
	}
	if r.vote == nil {
		w.votes[i] = 0
	} else {
		w.votes[i] = int8(r.vote.GetProposalId()[0])
	}
	if r.docToAdopt != nil {
		w.decided[i] = proposal
	}
	out := []modelState{w}
	if f := int(proposal-1) / proposalsPerProposer; step == peerpb.Propose_STEP_VOTE && r.granted {
		if w.activeProposal(f) == proposal || m.bugs.commitAbandoned {
			w.grantedVotes[f] |= 1 << i
			out = append(out, w)
		}
	}
	return out
}

func (m *bootstrapModel) successors(w modelState) (out []modelState) {
	for f := range 2 {
		live := w.activeProposal(f)
		free := w.decided[f] == 0
		if free && live == 0 && w.numProposed[f] < proposalsPerProposer {
			v := w
			v.numProposed[f]++
			v.grantedVotes[f] = 0
			v.voteSent |= 1 << proposalNumber(f, v.numProposed[f])
			out = append(out, v)
		}
		if free && live > 0 {
			v := w // abandon durably; the cancellations may or may not follow
			v.numAbandoned[f]++
			if !m.bugs.commitAbandoned {
				v.grantedVotes[f] = 0
			}
			out = append(out, v)
		}
		if w.grantedVotes[f] != 0 {
			v := w // crash
			v.grantedVotes[f] = 0
			out = append(out, v)
		}
		last := proposalNumber(f, w.numProposed[f])
		if free && w.grantedVotes[f] == 1<<m.nodes-1 && (live > 0 || m.bugs.commitAbandoned) {
			v := w
			v.decided[f] = last
			v.decideSent |= 1 << last
			out = append(out, v)
		}
		for n := int8(1); n <= w.numAbandoned[f]; n++ {
			v := w
			v.cancelSent |= 1 << proposalNumber(f, n)
			out = append(out, v)
		}
	}
	for p := int8(1); p <= 2*proposalsPerProposer; p++ {
		for i := range m.nodes {
			if w.voteSent&(1<<p) != 0 {
				out = append(out, m.deliver(w, i, peerpb.Propose_STEP_VOTE, p)...)
			}
			if w.cancelSent&(1<<p) != 0 {
				out = append(out, m.deliver(w, i, peerpb.Propose_STEP_CANCEL, p)...)
			}
			if w.decideSent&(1<<p) != 0 {
				out = append(out, m.deliver(w, i, peerpb.Propose_STEP_DECIDE, p)...)
			}
		}
	}
	return out
}

func (w modelState) clusters() (ids []int8) {
	for _, d := range w.decided {
		if d > 0 && !slices.Contains(ids, d) {
			ids = append(ids, d)
		}
	}
	return ids
}

// explore searches all reachable states. It returns the number visited, a state with two clusters
// if it finds one, and whether any cluster was formed.
func (m *bootstrapModel) explore() (visited int, bad *modelState, bootstrapped bool) {
	seen := map[modelState]bool{{}: true}
	queue := []modelState{{}}
	for len(queue) > 0 {
		w := queue[len(queue)-1]
		queue = queue[:len(queue)-1]
		switch len(w.clusters()) {
		case 0:
		case 1:
			bootstrapped = true
		default:
			return len(seen), &w, bootstrapped
		}
		for _, v := range m.successors(w) {
			if !seen[v] {
				seen[v] = true
				queue = append(queue, v)
			}
		}
	}
	return len(seen), nil, bootstrapped
}

func TestBootstrapModel(t *testing.T) {
	m := newModel(t, 3, plantedBugs{})
	visited, bad, bootstrapped := m.explore()
	t.Logf("%d states", visited)
	if bad != nil {
		t.Errorf("two clusters: %s", bad.describe())
	}
	if !bootstrapped {
		t.Error("no state has a cluster: the model is vacuous")
	}
}

func TestBootstrapModelFailsWithoutRules(t *testing.T) {
	for name, rules := range map[string]plantedBugs{
		"votes that are not binding":     {allowRevote: true},
		"commits of abandoned proposals": {commitAbandoned: true},
	} {
		if _, bad, _ := newModel(t, 2, rules).explore(); bad == nil {
			t.Errorf("with %s the model still finds no two clusters", name)
		}
	}
}

func (w modelState) describe() string {
	var b strings.Builder
	fmt.Fprintf(&b, "votes %v decided %v proposed %v abandoned %v", w.votes, w.decided, w.numProposed, w.numAbandoned)
	return b.String()
}
