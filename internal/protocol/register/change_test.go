package register

import "testing"

// TestPreparedBallotIsBoundToEpoch checks that a promise binds only the owners that made it, so a
// change must prepare again after the owners change.
func TestPreparedBallotIsBoundToEpoch(t *testing.T) {
	fresh := Ballot{Number: 9, Actor: 1}
	for epoch, want := range map[uint64]Message[int]{
		1: {Kind: Accept, Ballot: Ballot{Number: 5, Actor: 1}, Value: 8},
		2: {Kind: Prepare, Ballot: fresh},
	} {
		c := NewProposer(func(base int, _, _ bool) (Decision, int) { return Apply, base + 1 }, false)
		step := c.Begin(epoch, nil, &PreparedBallot[int]{Epoch: 1, Ballot: Ballot{Number: 5, Actor: 1}, Value: 7}, func() Ballot { return fresh })
		if step.Send != want {
			t.Errorf("epoch %d: sent %+v, want %+v", epoch, step.Send, want)
		}
	}
}
