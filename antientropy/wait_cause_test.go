package antientropy

import (
	"context"
	"testing"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

func TestRoundFailureCauses(t *testing.T) {
	first := []uint32{0}
	for want, test := range map[WaitCause]struct {
		hinted, handingOver, rebuilding []uint32
		err                             error
	}{
		"":           {},
		WaitNodeDown: {err: errNodeDown},
		WaitRepair:   {err: context.DeadlineExceeded},
		WaitHints:    {hinted: first},
		WaitHandover: {hinted: first, handingOver: first},
		WaitRebuild:  {rebuilding: first},
	} {
		nodes := []ring.NodeID{{1}}
		r := NewRound(1, []RoundParticipants{{Owners: nodes, Coordinators: nodes}})
		parts := r.PartitionsToClose(nodes[0])
		r.OnTimestampClosed(nodes[0], "n1", &peerpb.AttestReply{
			Process: 1, Floors: []uint64{0}, Hinted: test.hinted, HandingOver: test.handingOver, Rebuilding: test.rebuilding,
		}, test.err)
		if got := r.failureCauses()[parts[0]]; got != want {
			t.Errorf("got cause %q, want %q", got, want)
		}
	}
}
