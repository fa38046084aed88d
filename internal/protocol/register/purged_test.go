package register

import (
	"testing"

	"github.com/starling-db/starling/causal"
)

// answerWith returns the answer of an owner that has accepted value at the given ballot. Ballot 0
// means an empty register.
func answerWith(value string, ballot uint64, lowWatermark, gcThreshold causal.HLC) Reply[string] {
	a := Reply[string]{Granted: true, LowWatermark: lowWatermark, GCThreshold: gcThreshold}
	if ballot > 0 {
		a.Accepted, a.Value = Ballot{Number: ballot, Actor: 1}, value
	}
	return a
}

func bothOwnersQuorum(counted func(int) bool) bool { return counted(0) && counted(1) }

// TestObsoleteValues checks when one owner's value is ignored because it is at or below the other
// owner's tombstone GC threshold. Reads and writes must choose the same value, whichever owner
// answers first.
func TestObsoleteValues(t *testing.T) {
	for _, c := range []struct {
		name    string
		answers [2]Reply[string]
		want    string
		agreed  bool
	}{
		{"deleted and purged", [2]Reply[string]{answerWith("old", 10, 15, 5), answerWith("", 0, 60, 50)}, "", true},
		{"at the threshold", [2]Reply[string]{answerWith("old", 50, 49, 0), answerWith("", 0, 60, 50)}, "", true},
		{"above the threshold", [2]Reply[string]{answerWith("new", 51, 0, 0), answerWith("", 0, 60, 50)}, "new", false},
		{
			"lost by the other", [2]Reply[string]{answerWith("live", 10, 50, 5), answerWith("", 0, 60, 50)},
			"live", false,
		},
		{"held by both", [2]Reply[string]{answerWith("live", 10, 0, 0), answerWith("live", 10, 60, 50)}, "live", true},
		{"never chosen", [2]Reply[string]{answerWith("lost", 20, 0, 0), answerWith("live", 10, 60, 50)}, "live", false},
		{"written again", [2]Reply[string]{answerWith("old", 10, 0, 0), answerWith("new", 70, 60, 50)}, "new", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, order := range [][2]int{{0, 1}, {1, 0}} {
				var read Read[string]
				read.Begin(bothOwnersQuorum)
				read.OnReply(order[0], c.answers[order[0]])
				step := read.OnReply(order[1], c.answers[order[1]])
				got := step.Value
				if !step.Done {
					got = read.WriteBack().Send.Value
				}
				if got != c.want || step.Done != c.agreed {
					t.Errorf("read: %q, agreed %t; want %q, %t", got, step.Done, c.want, c.agreed)
				}

				change := NewProposer(func(base string, isEmpty, _ bool) (Decision, string) {
					if isEmpty != (c.want == "") {
						t.Errorf("write: empty register = %t", isEmpty)
					}
					return Apply, base + "+"
				}, false)
				change.Begin(0, bothOwnersQuorum, nil, func() Ballot { return Ballot{Number: 100, Actor: 2} })
				change.OnReply(order[0], c.answers[order[0]])
				if got := change.OnReply(order[1], c.answers[order[1]]).Send.Value; got != c.want+"+" {
					t.Errorf("write proposes %q, want %q", got, c.want+"+")
				}
			}
		})
	}
}

// A read must keep the watermarks from an owner's first reply, because the reply to its write-back
// has none. Otherwise the only copy of a live value would look obsolete.
func TestReadKeepsWatermarks(t *testing.T) {
	var read Read[string]
	read.Begin(bothOwnersQuorum)
	read.OnReply(0, answerWith("live", 10, 50, 5))
	read.OnReply(1, answerWith("", 0, 60, 50))
	read.WriteBack()
	if step := read.OnReply(0, answerWith("live", 10, 0, 0)); step.Done {
		t.Errorf("the read returns %q", step.Value)
	}
}

func TestReadAgreedAmong(t *testing.T) {
	for older, want := range map[uint64]bool{10: true, 5: false} {
		var read Read[string]
		read.Begin(bothOwnersQuorum)
		read.OnReply(2, answerWith("unfinished", 20, 0, 0))
		read.OnReply(0, answerWith("chosen", 10, 0, 0))
		if read.OnReply(1, answerWith("chosen", older, 0, 0)).Done {
			t.Fatal("the read ignored the newest value")
		}
		if got, agreed := read.AgreedAmong(func(replica int) bool { return replica < 2 }); agreed != want || got != "chosen" {
			t.Errorf("with the ballots 10 and %d: got %q, %t", older, got, agreed)
		}
	}
}
