package paxos

import (
	"reflect"
	"testing"

	"github.com/starling-db/starling/ring"
)

// safetyRules lists the safety rules of Paxos. The production code always enforces all of them. To
// disable one, the test harness between acceptors and proposers undoes its effect.
type safetyRules struct {
	PersistFirst      bool // a reply is sent only after its record is durable
	PromiseDurable    bool // a promise survives a restart
	AcceptanceDurable bool // an accepted value survives a restart
	PromiseKept       bool // nothing is accepted below the promise
	AdoptAccepted     bool // a proposer adopts an accepted value reported in its promises
	AdoptHighest      bool // the adopted value is the one with the highest ballot
	CountOnce         bool // duplicate replies from an acceptor count once
	FullMajority      bool // a quorum is more than half of the acceptors
	NodeInBallot      bool // ballots of different proposers differ
	OwnBallotOnce     bool // an acceptor promises a ballot of its own node once
	SelfFirst         bool // a ballot is durable on the local acceptor before it is sent to others
}

func allRules() safetyRules {
	var r safetyRules
	for v, i := reflect.ValueOf(&r).Elem(), 0; i < v.NumField(); i++ {
		v.Field(i).SetBool(true)
	}
	return r
}

func ruleNames() []string {
	var names []string
	for t, i := reflect.TypeFor[safetyRules](), 0; i < t.NumField(); i++ {
		names = append(names, t.Field(i).Name)
	}
	return names
}

func rulesWithout(name string) safetyRules {
	r := allRules()
	reflect.ValueOf(&r).Elem().FieldByName(name).SetBool(false)
	return r
}

// request is what a proposer sends to one acceptor.
type request struct {
	action   Action // Prepare or Accept
	instance uint64
	ballot   Ballot
	value    string
	to       int
}

// startAttempt calls p.Start, and undoes the effects of FullMajority and SelfFirst if they are
// disabled.
func (r safetyRules) startAttempt(p *Proposer) Step {
	s := p.Start()
	if !r.FullMajority {
		p.promiseVotes.count, p.acceptVotes.count = 1, 1
	}
	if !r.SelfFirst {
		p.phase, s.To = phasePreparing, p.instance.acceptors
	}
	return s
}

// wireBallot returns b as acceptors receive it. If NodeInBallot is disabled, all ballots get the
// same node ID.
func (r safetyRules) wireBallot(p *Proposer, b Ballot) Ballot {
	if !r.NodeInBallot {
		b.Node = p.instance.acceptors[len(p.instance.acceptors)-1]
	}
	return b
}

// request returns the request that step s sends to the acceptor with index to.
func (r safetyRules) request(p *Proposer, s Step, to int) request {
	return request{action: s.Action, instance: p.instance.number, ballot: r.wireBallot(p, s.Ballot), value: string(s.Value), to: to}
}

// deliverToAcceptor delivers m to a, bypassing the acceptor's checks for disabled rules.
func (r safetyRules) deliverToAcceptor(a *Acceptor, m request) (Reply, *Record, error) {
	promised := a.record.Promised
	if m.action == Prepare {
		if again := m.ballot == promised && m.ballot.Node == a.self; again && !r.OwnBallotOnce {
			a.record.Promised = Ballot{}
		}
		return a.Prepare(m.instance, m.ballot)
	}
	if !r.PromiseKept {
		a.record.Promised = Ballot{}
	}
	reply, record, err := a.Accept(m.instance, m.ballot, []byte(m.value))
	if promised.Compare(a.record.Promised) > 0 {
		a.record.Promised = promised
		if record != nil {
			record.Promised = promised
		}
	}
	return reply, record, err
}

// deliverToProposer delivers reply to p, bypassing the proposer's checks for disabled rules.
func (r safetyRules) deliverToProposer(p *Proposer, from ring.NodeID, reply Reply) Step {
	if !r.NodeInBallot && reply.Kind != Rejected {
		reply.Ballot.Node = p.self
	}
	votes := p.promiseVotes
	switch {
	case reply.Kind == Accepted:
		votes = p.acceptVotes
	case reply.Kind != Promised:
	case !r.AdoptAccepted:
		reply.AcceptedBallot, reply.Value = Ballot{}, nil
	case !r.AdoptHighest && !reply.AcceptedBallot.IsZero():
		p.highestAccepted = Ballot{}
	}
	if !r.CountOnce && votes.voted != nil && votes.voted[p.instance.index(from)] {
		for i, yes := range votes.voted {
			if !yes {
				from = p.instance.acceptors[i]
			}
		}
	}
	// The proposer retries immediately if its local acceptor rejects a counter. The disabled rules
	// must apply to that attempt too.
	if before := p.ballot; !r.FullMajority || !r.SelfFirst {
		if s := p.Handle(from, reply); p.phase != phaseLocalPrepare || p.ballot == before {
			return s
		}
		p.phase = phaseIdle
		return r.startAttempt(p)
	}
	return p.Handle(from, reply)
}

// recoveredRecord returns the record that an acceptor recovers after a restart.
func (r safetyRules) recoveredRecord(disk Record) Record {
	if !r.PromiseDurable {
		disk.Promised = disk.Accepted
	}
	if !r.AcceptanceDurable {
		disk.Accepted, disk.Value = Ballot{}, nil
	}
	if disk.Promised.IsZero() {
		return Record{}
	}
	return disk
}

// testNode returns the ID of node i, counting from 0.
func testNode(i int) ring.NodeID { return ring.NodeID{byte(i + 1)} }

// testInstance returns an instance whose acceptors are the first n nodes.
func testInstance(t testing.TB, number uint64, n int) Instance {
	t.Helper()
	var acceptors []ring.NodeID
	for i := range n {
		acceptors = append(acceptors, testNode(i))
	}
	in, err := NewInstance(number, acceptors)
	if err != nil {
		t.Fatal(err)
	}
	return in
}
