package backup

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

func atSecond(n int) causal.HLC { return causal.NewHLC(1_800_000_000_000+int64(n)*1000, 0).Boundary() }

// The log matches an unbounded record while it fits, and then errs only toward earlier times.
func TestAbsenceLogAgainstReference(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	l := absenceLog{frontier: atSecond(0)}
	var reference []absence
	absentSince := map[ring.NodeID]causal.HLC{}
	numAbsences := 0
	for second := 1; second < 400; second++ {
		if id := (ring.NodeID{byte(1 + random.IntN(8))}); absentSince[id] == 0 {
			absentSince[id] = l.frontier
			numAbsences++
		} else {
			delete(absentSince, id)
			reference = append(reference, absence{id, atSecond(second), atSecond(second)})
		}
		var absent []ring.NodeID
		for id, from := range absentSince {
			absent = append(absent, id)
			reference = append(reference, absence{id, from, atSecond(second)})
		}
		var err error
		if l, err = decodeAbsenceLog(l.merge(l.advance(atSecond(second), absent)).append(nil)); err != nil {
			t.Fatalf("second %d: %v", second, err)
		}
		for _, want := range reference {
			if got := l.rewind(want.node, want.until); got > want.from || got < want.from && numAbsences <= maxAbsences {
				t.Fatalf("second %d: %v rewinds to %v, want %v", second, want.until, got, want.from)
			}
		}
	}
	if numAbsences <= maxAbsences {
		t.Errorf("%d absences did not fill the log", numAbsences)
	}
}

func TestAbsenceExpiresADayAfterItsEnd(t *testing.T) {
	const day = 24 * 3600
	id := testNodeID(2)
	l := absenceLog{frontier: atSecond(0)}.advance(atSecond(7*day), []ring.NodeID{id}).advance(atSecond(8*day), nil)
	if got := l.rewind(id, atSecond(7*day)); got != atSecond(0) {
		t.Errorf("the oldest valid checkpoint rewinds to %v, want %v", got, atSecond(0))
	}
	if got := l.advance(atSecond(9*day), nil).absences; len(got) > 0 {
		t.Errorf("two days later, the log has %v", got)
	}
}

func TestCheckpointWaitsForSavedAbsences(t *testing.T) {
	members := []ring.NodeID{testNodeID(1), testNodeID(2), testNodeID(3)}
	until := func(second int) absenceLog {
		return absenceLog{frontier: atSecond(0)}.advance(atSecond(second), members[2:])
	}
	for name, c := range map[string]struct {
		own, peer, want int
		peerDead        bool
	}{
		"saved by all":   {own: 9, peer: 9, want: 9},
		"this node lags": {own: 4, peer: 9, want: 4},
		"the peer lags":  {own: 9, peer: 5, want: 5},
		"no majority":    {own: 9, peer: 9, peerDead: true},
	} {
		l := newProgressLedger(members[0], 1)
		l.absences, l.savedAbsences = until(9), until(c.own)
		l.members[members[1]] = &memberProgress{savedAbsences: until(c.peer), dead: c.peerDead}
		if got := l.limitToSavedAbsences(atSecond(9), members); got != atSecond(c.want) {
			t.Errorf("%s: got %v, want %v", name, got, atSecond(c.want))
		}
	}
}

func FuzzDecodeAbsenceLog(f *testing.F) {
	f.Add(absenceLog{frontier: atSecond(0)}.advance(atSecond(5), []ring.NodeID{{1}, {2}}).append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		l, err := decodeAbsenceLog(b)
		if got := l.append(nil); err == nil && !bytes.Equal(got, b) {
			t.Errorf("%x encodes as %x", b, got)
		}
	})
}
