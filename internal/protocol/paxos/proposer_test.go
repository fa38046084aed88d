package paxos

import (
	"errors"
	"fmt"
	"testing"
)

func testProposer(t *testing.T, nodes int) *Proposer {
	t.Helper()
	p, err := NewProposer(testNode(0), testInstance(t, 3, nodes), []byte("mine"))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// wantStep compares a step with a summary of its action, recipients, ballot counter and value.
func wantStep(t *testing.T, s Step, summary string) {
	t.Helper()
	to := ""
	for _, id := range s.To {
		to += fmt.Sprint(id[0] - 1)
	}
	if got := fmt.Sprintf("%v to %q at %d: %q, own %v",
		s.Action, to, s.Ballot.Counter, s.Value, s.IsOwnValue); got != summary {
		t.Errorf("got  %s\nwant %s", got, summary)
	}
}

const waitStep = `wait to "" at 0: "", own false`

func promisedReply(counter uint64, accepted Ballot, value string) Reply {
	return Reply{Kind: Promised, Instance: 3, Ballot: Ballot{counter, testNode(0)}, AcceptedBallot: accepted,
		Value: []byte(value)}
}

func acceptedReply(counter uint64) Reply {
	return Reply{Kind: Accepted, Instance: 3, Ballot: Ballot{counter, testNode(0)}}
}

func rejectedReply(b Ballot) Reply { return Reply{Kind: Rejected, Instance: 3, Ballot: b} }

func TestProposerDecides(t *testing.T) {
	p := testProposer(t, 3)
	wantStep(t, p.Start(), `prepare to "0" at 1: "", own false`)
	wantStep(t, p.Handle(testNode(1), promisedReply(1, Ballot{}, "")), waitStep)
	wantStep(t, p.Handle(testNode(0), promisedReply(1, Ballot{}, "")), `prepare to "12" at 1: "", own false`)
	wantStep(t, p.Handle(testNode(0), promisedReply(1, Ballot{}, "")), waitStep)
	wantStep(t, p.Handle(testNode(0), rejectedReply(Ballot{1, testNode(0)})), waitStep)
	wantStep(t, p.Handle(testNode(3), promisedReply(1, Ballot{}, "")), waitStep)
	wantStep(t, p.Handle(testNode(2), promisedReply(1, Ballot{}, "")), `accept to "012" at 1: "mine", own false`)
	wantStep(t, p.Handle(testNode(1), promisedReply(1, Ballot{}, "")), waitStep)
	wantStep(t, p.Handle(testNode(1), acceptedReply(1)), waitStep)
	wantStep(t, p.Handle(testNode(1), acceptedReply(1)), waitStep)
	wantStep(t, p.Handle(testNode(0), acceptedReply(1)), `chosen to "" at 0: "mine", own true`)
	wantStep(t, p.Handle(testNode(2), acceptedReply(1)), waitStep)
	wantStep(t, p.OnTimeout(), waitStep)
	wantStep(t, p.Start(), waitStep)
}

// TestProposerAdoptsHighestAcceptedValue checks that a proposer adopts the value with the highest
// accepted ballot among its promises, and reports that its own value was not chosen.
func TestProposerAdoptsHighestAcceptedValue(t *testing.T) {
	p := testProposer(t, 5)
	p.Start()
	p.Handle(testNode(0), promisedReply(1, Ballot{}, ""))
	p.Handle(testNode(1), promisedReply(1, Ballot{8, testNode(2)}, "high"))
	wantStep(t, p.Handle(testNode(2), promisedReply(1, Ballot{7, testNode(3)}, "low")),
		`accept to "01234" at 1: "high", own false`)
	p.Handle(testNode(3), acceptedReply(1))
	p.Handle(testNode(1), acceptedReply(1))
	wantStep(t, p.Handle(testNode(2), acceptedReply(1)), `chosen to "" at 0: "high", own false`)
}

// TestRetryForgetsAdoptedValue checks that a value that one attempt found on a minority does not
// bind the next attempt, unless that attempt finds it too.
func TestRetryForgetsAdoptedValue(t *testing.T) {
	p := testProposer(t, 3)
	p.Start()
	p.Handle(testNode(0), promisedReply(1, Ballot{}, ""))
	p.Handle(testNode(1), promisedReply(1, Ballot{8, testNode(2)}, "theirs"))
	p.Start()
	p.Handle(testNode(0), promisedReply(2, Ballot{}, ""))
	wantStep(t, p.Handle(testNode(2), promisedReply(2, Ballot{}, "")), `accept to "012" at 2: "mine", own false`)
}

// TestProposerIsPreempted checks that a preempted proposer reports the competing ballot once, still
// counts late replies, and then retries with a higher ballot.
func TestProposerIsPreempted(t *testing.T) {
	p := testProposer(t, 3)
	p.Start()
	p.Handle(testNode(0), promisedReply(1, Ballot{}, ""))
	p.Handle(testNode(1), promisedReply(1, Ballot{}, ""))
	wantStep(t, p.Handle(testNode(2), rejectedReply(Ballot{5, testNode(1)})), `back off to "" at 5: "", own false`)
	wantStep(t, p.Handle(testNode(1), rejectedReply(Ballot{4, testNode(1)})), waitStep)
	wantStep(t, p.OnTimeout(), waitStep)
	late := *p
	late.acceptVotes = newVoteCounter(p.instance)
	late.Handle(testNode(0), acceptedReply(1))
	wantStep(t, late.Handle(testNode(1), acceptedReply(1)), `chosen to "" at 0: "mine", own true`)
	wantStep(t, p.Start(), `prepare to "0" at 6: "", own false`)
	wantStep(t, p.Handle(testNode(0), acceptedReply(1)), waitStep)
	wantStep(t, p.Handle(testNode(1), acceptedReply(1)), waitStep)
	wantStep(t, p.OnTimeout(), `back off to "" at 0: "", own false`)
	wantStep(t, p.Start(), `prepare to "0" at 7: "", own false`)
}

// TestProposerReservesItsBallot checks that a proposer retries with higher counters until its local
// acceptor promises one, and only then contacts the other acceptors.
func TestProposerReservesItsBallot(t *testing.T) {
	p := testProposer(t, 3)
	p.Start()
	wantStep(t, p.Handle(testNode(0), rejectedReply(Ballot{1, testNode(0)})), `prepare to "0" at 2: "", own false`)
	wantStep(t, p.Handle(testNode(0), rejectedReply(Ballot{9, testNode(1)})), `prepare to "0" at 10: "", own false`)
	wantStep(t, p.Handle(testNode(0), promisedReply(10, Ballot{}, "")), `prepare to "12" at 10: "", own false`)
}

func TestProposerHandlesInstanceMismatch(t *testing.T) {
	p := testProposer(t, 3)
	p.Start()
	wantStep(t, p.Handle(testNode(2), Reply{Kind: AcceptorBehind, Instance: 3, OpenInstance: 2}),
		`teach to "2" at 0: "", own false`)
	wantStep(t, p.Handle(testNode(1), Reply{Kind: Decided, Instance: 2, Value: []byte("another instance")}), waitStep)
	past := *p
	wantStep(t, past.Handle(testNode(1), Reply{Kind: InstanceObsolete, Instance: 3, OpenInstance: 9}),
		`outdated to "" at 0: "", own false`)
	wantStep(t, past.Start(), waitStep)
	wantStep(t, p.Handle(testNode(1), Reply{Kind: Decided, Instance: 3, Value: []byte("theirs")}),
		`chosen to "" at 0: "theirs", own false`)
}

func TestSingleNodeProposer(t *testing.T) {
	p := testProposer(t, 1)
	p.Start()
	wantStep(t, p.Handle(testNode(0), promisedReply(1, Ballot{}, "")), `accept to "0" at 1: "mine", own false`)
	wantStep(t, p.Handle(testNode(0), acceptedReply(1)), `chosen to "" at 0: "mine", own true`)
}

func TestProposerNeedsAnAcceptorAndAValue(t *testing.T) {
	in := testInstance(t, 3, 3)
	if _, err := NewProposer(testNode(3), in, []byte("v")); !errors.Is(err, ErrInvalidConfig) {
		t.Errorf("no acceptor: %v", err)
	}
	for _, size := range []int{0, MaxValueBytes + 1} {
		if _, err := NewProposer(testNode(0), in, make([]byte, size)); !errors.Is(err, ErrInvalidConfig) {
			t.Errorf("a value of %d bytes: %v", size, err)
		}
	}
}
