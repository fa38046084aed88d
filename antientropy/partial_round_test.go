package antientropy

import (
	"context"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// numberedWatermarks is a cluster in which the low watermarks of a node are the first byte of its ID.
type numberedWatermarks struct{ *fakeRoundCluster }

func (c numberedWatermarks) CloseTimestamp(
	ctx context.Context, id ring.NodeID, epoch uint64, at, through causal.HLC, parts []GroupPartition,
) (*peerpb.AttestReply, error) {
	reply, err := c.fakeRoundCluster.CloseTimestamp(ctx, id, epoch, at, through, parts)
	for i := range reply.Floors {
		reply.Floors[i] = uint64(id[0])
	}
	return reply, err
}

// Node 3 is silent, and node 4 fails during the round.
func TestPartialRoundReportsOnlySynchronizedPartitions(t *testing.T) {
	c := &fakeRoundCluster{rng: rand.New(rand.NewPCG(1, 1)), downNodes: map[ring.NodeID]bool{{3}: true, {4}: true}}
	for p, owners := range [][]ring.NodeID{{{1}, {2}, {3}}, {{1}, {3}, {4}}} {
		c.parts = append(c.parts, RoundParticipants{
			GroupPartition: GroupPartition{Group: 3, Partition: p}, Owners: owners, Coordinators: owners,
		})
	}
	got, err := c.startLeader(t, 0).RunPartialRound(t.Context(), numberedWatermarks{c}, c.Assignment(), []ring.NodeID{{3}})
	if want := (map[GroupPartition]causal.HLC{{Group: 3}: 2}); err != nil || !maps.Equal(got.Synchronized, want) || got.Failure == "" {
		t.Errorf("got %+v, %v; want the highest low watermark of the first partition, and a failure of the second", got, err)
	}
}
