package paxos

import (
	"bytes"
	"errors"
	"testing"
)

func testAcceptor(t *testing.T, number uint64, last string, r Record) *Acceptor {
	t.Helper()
	a, err := NewAcceptor(testNode(0), testInstance(t, number, 3), []byte(last), r)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// TestAcceptorTakesPartInOneInstance checks that an acceptor votes only in its open instance.
// Earlier instances are decided, and later ones require it to catch up first. Neither case writes a
// record.
func TestAcceptorTakesPartInOneInstance(t *testing.T) {
	b := Ballot{1, testNode(1)}
	for instance, want := range map[uint64]Reply{
		2: {Kind: InstanceObsolete, Instance: 2, OpenInstance: 4},
		3: {Kind: Decided, Instance: 3, OpenInstance: 4, Value: []byte("three")},
		4: {Kind: Promised, Instance: 4, Ballot: b},
		5: {Kind: AcceptorBehind, Instance: 5, OpenInstance: 4},
		9: {Kind: AcceptorBehind, Instance: 9, OpenInstance: 4},
	} {
		for _, do := range []Action{Prepare, Accept} {
			reply, record, err := allRules().deliverToAcceptor(testAcceptor(t, 4, "three", Record{}), request{action: do, instance: instance, ballot: b, value: "v"})
			want := want
			if instance == 4 && do == Accept {
				want.Kind = Accepted
			}
			if err != nil || !equalReplies(reply, want) || (record != nil) != (instance == 4) {
				t.Errorf("%v in instance %d: %+v, %v, %v", do, instance, reply, record, err)
			}
		}
	}
}

func equalReplies(a, b Reply) bool {
	return a.Kind == b.Kind && a.Instance == b.Instance && a.Ballot == b.Ballot &&
		a.AcceptedBallot == b.AcceptedBallot && a.OpenInstance == b.OpenInstance && bytes.Equal(a.Value, b.Value)
}

// TestAcceptorRejectsInvalidRequests checks that a request that no correct proposer would send
// returns an error and changes no state.
func TestAcceptorRejectsInvalidRequests(t *testing.T) {
	accepted := Record{Instance: 4, Promised: Ballot{7, testNode(1)}, Accepted: Ballot{7, testNode(1)}, Value: []byte("v")}
	for name, m := range map[string]request{
		"instance 0":        {action: Prepare, ballot: Ballot{9, testNode(1)}},
		"no counter":        {action: Prepare, instance: 4, ballot: Ballot{0, testNode(1)}},
		"counter too high":  {action: Prepare, instance: 4, ballot: Ballot{maxBallotCounter + 1, testNode(1)}},
		"no node ID":        {action: Prepare, instance: 4, ballot: Ballot{Counter: 9}},
		"nonmember":         {action: Prepare, instance: 4, ballot: Ballot{9, testNode(3)}},
		"nonmember's value": {action: Accept, instance: 4, ballot: Ballot{9, testNode(3)}, value: "v"},
		"no value":          {action: Accept, instance: 4, ballot: Ballot{9, testNode(1)}},
		"too large a value": {action: Accept, instance: 4, ballot: Ballot{9, testNode(1)}, value: string(make([]byte, MaxValueBytes+1))},
		"two at one ballot": {action: Accept, instance: 4, ballot: Ballot{7, testNode(1)}, value: "w"},
	} {
		a := testAcceptor(t, 4, "three", accepted)
		reply, record, err := allRules().deliverToAcceptor(a, m)
		if !errors.Is(err, ErrInvalidRequest) || record != nil || reply.Kind != 0 {
			t.Errorf("%s: %+v, %v, %v", name, reply, record, err)
		}
		if a.record.Promised != accepted.Promised || string(a.record.Value) != "v" {
			t.Errorf("%s: left %+v", name, a.record)
		}
	}
	a, err := NewAcceptor(testNode(3), testInstance(t, 4, 3), []byte("three"), Record{})
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := a.Prepare(4, Ballot{1, testNode(0)}); !errors.Is(err, ErrInvalidRequest) {
		t.Errorf("a node that is not an acceptor: %v", err)
	}
	if reply, _, err := a.Prepare(3, Ballot{1, testNode(0)}); err != nil || reply.Kind != Decided {
		t.Errorf("Prepare for a decided instance: %+v, %v", reply, err)
	}
}

// TestAcceptorHandlesDuplicates checks that a duplicate request gets the same reply, and returns the record
// again because the first write may not be durable yet. A duplicate Prepare for the node's own
// ballot must be rejected instead, so that a restarted proposer cannot reuse the ballot.
func TestAcceptorHandlesDuplicates(t *testing.T) {
	a := testAcceptor(t, 1, "", Record{})
	for _, m := range []request{
		{action: Prepare, instance: 1, ballot: Ballot{1, testNode(0)}},
		{action: Prepare, instance: 1, ballot: Ballot{1, testNode(1)}},
		{action: Accept, instance: 1, ballot: Ballot{1, testNode(1)}, value: "v"},
		{action: Prepare, instance: 1, ballot: Ballot{2, testNode(0)}},
	} {
		first, written, err := allRules().deliverToAcceptor(a, m)
		if err != nil || written == nil || first.Kind == Rejected {
			t.Fatalf("%+v: %+v, %v", m, first, err)
		}
		second, again, err := allRules().deliverToAcceptor(a, m)
		if own := m.ballot.Node == testNode(0); own {
			if second.Kind != Rejected || second.Ballot != m.ballot || again != nil || err != nil {
				t.Errorf("%+v twice: %+v, %v, %v", m, second, again, err)
			}
		} else if !equalReplies(first, second) || again == nil || err != nil {
			t.Errorf("%+v twice: %+v, then %+v, %v, %v", m, first, second, again, err)
		}
	}
	if reply, _, _ := a.Accept(1, Ballot{1, testNode(1)}, []byte("v")); reply.Kind != Rejected || reply.Ballot != (Ballot{2, testNode(0)}) {
		t.Errorf("below the promise: %+v", reply)
	}
}

// TestRecordIsDiscardedAfterDecision checks that an acceptor discards the record of a decided
// instance, both in memory and after a restart.
func TestRecordIsDiscardedAfterDecision(t *testing.T) {
	old := Record{Instance: 4, Promised: Ballot{9, testNode(1)}, Accepted: Ballot{9, testNode(1)}, Value: []byte("v")}
	a := testAcceptor(t, 4, "three", old)
	a.RecordDecision(testInstance(t, 4, 3), []byte("stale"))
	if reply, _, _ := a.Prepare(3, Ballot{1, testNode(1)}); string(reply.Value) != "three" {
		t.Errorf("after a repeated decision: %+v", reply)
	}
	a.RecordDecision(testInstance(t, 6, 3), []byte("five"))
	for name, a := range map[string]*Acceptor{"running": a, "restarted": testAcceptor(t, 6, "five", old)} {
		reply, record, err := a.Prepare(6, Ballot{1, testNode(1)})
		if err != nil || reply.Kind != Promised || !reply.AcceptedBallot.IsZero() || record.Instance != 6 ||
			!record.Accepted.IsZero() || record.Value != nil {
			t.Errorf("%s: %+v, %+v, %v", name, reply, record, err)
		}
		if a.OpenInstance().Number() != 6 {
			t.Errorf("%s: open instance = %d", name, a.OpenInstance().Number())
		}
	}
	if _, err := NewAcceptor(testNode(0), testInstance(t, 3, 3), nil, old); !errors.Is(err, ErrInvalidConfig) {
		t.Errorf("a record of the future: %v", err)
	}
}

func TestInstancesNeedDistinctAcceptors(t *testing.T) {
	ids := testInstance(t, 1, 3).Acceptors()
	if _, err := NewInstance(0, ids); !errors.Is(err, ErrInvalidConfig) {
		t.Errorf("instance 0: %v", err)
	}
	for name, in := range map[string][]int{"none": nil, "zero": {-1, 0}, "twice": {0, 1, 0}} {
		list := ids[:0:0]
		for _, i := range in {
			list = append(list, testNode(i))
		}
		if _, err := NewInstance(1, list); !errors.Is(err, ErrInvalidConfig) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for n, want := range []int{1: 1, 2: 2, 3: 2, 4: 3, 5: 3, 7: 4} {
		if n > 0 && n != 6 && testInstance(t, 1, n).Majority() != want {
			t.Errorf("majority of %d: %d", n, testInstance(t, 1, n).Majority())
		}
	}
}
