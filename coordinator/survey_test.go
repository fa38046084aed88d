package coordinator

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// streamingOwners answers for owners that have received no data yet. All other nodes fail.
type streamingOwners []ring.NodeID

func (s streamingOwners) ReadIndex(_ context.Context, from ring.NodeID, _ uint64, _ IndexRequest) (IndexReply, error) {
	if !slices.Contains(s, from) {
		return IndexReply{}, errors.New("unreachable")
	}
	return IndexReply{IndexPage: IndexPage{Exhausted: true}, StreamingPartitions: []uint32{5}}, nil
}

// A survey must not report a partition as empty if Range would refuse to; see quorum.Witnesses.Confirm.
func TestSurveyOfIncompleteOwners(t *testing.T) {
	for _, tc := range []struct {
		policy  causal.Policy
		answers int
		wantErr error
	}{
		{causal.Counter, 1, ErrTooFewOwners},
		{causal.AddWins, 1, ErrTooFewOwners},
		{causal.Counter, 2, nil},
		{causal.LastWriteWins, 1, ErrTooFewOwners},
		{causal.LastWriteWins, 2, nil},
	} {
		c := newFakeCluster(t, 3)
		coord := c.nodes[c.ids[0]].coord
		coord.indexReplicas = streamingOwners(c.ids[:tc.answers])
		_, err := coord.Survey(t.Context(), PageRequest{Bucket: 1, Group: 3, R: 1, Policy: tc.policy}, 8)
		if !errors.Is(err, tc.wantErr) {
			t.Errorf("%v with %d incomplete owners: got error %v, want %v", tc.policy, tc.answers, err, tc.wantErr)
		}
	}
}
