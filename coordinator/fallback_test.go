package coordinator

import (
	"testing"

	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// TestReadsUseSameFallbacksAsWrites checks that sloppy reads and writes choose the same fallback
// for each down owner, even in a cluster with several datacenters.
func TestReadsUseSameFallbacksAsWrites(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeClusterInZones(t, 7, "eu/1", "eu/2", "eu/3", "us/1", "us/2", "us/3", "eu/1", "eu/2", "eu/3")
		coord := c.nodes[c.ids[0]].coord
		outOfOrder := 0
		for i := range 64 {
			item, nodes := c.itemAndNodes(string(rune('a'+i)), 3)
			for down := range 1 << 3 {
				for owner := range 3 {
					health := Up
					if down>>owner&1 != 0 {
						health = Down
					}
					c.setHealth(nodes[owner].id, health)
				}
				pl := coord.itemPlacement(item, 3, nil)
				pl.selfIndex = -1      // ignore the coordinator's priority as a fallback
				for owner := range 3 { // mark owners down even if one is the coordinator
					if down>>owner&1 != 0 {
						pl.health[owner] = Down
					}
				}
				ownerByFallback := make(map[ring.NodeID]ring.NodeID)
				for _, s := range quorum.NewPut(pl.putPlan(2, false)).Start() {
					if s.Replica != s.Owner {
						ownerByFallback[pl.nodes[s.Replica]] = pl.nodes[s.Owner]
					}
				}
				list, owners := coord.readCandidates(pl, false)
				for at, from := range list[owners:] {
					if ownerByFallback[from.node] != from.hintFor {
						t.Fatalf("item %d, owners %03b down: %v is asked for %v, but writes went to %v",
							i, down, from.node, from.hintFor, ownerByFallback)
					}
					if from.node != pl.nodes[pl.numOwners+at] {
						outOfOrder++
					}
				}
				if len(list)-owners != len(ownerByFallback) {
					t.Fatalf("item %d, owners %03b down: reads use %d fallbacks, writes use %d",
						i, down, len(list)-owners, len(ownerByFallback))
				}
			}
			for _, n := range nodes {
				c.setHealth(n.id, Up)
			}
		}
		if outOfOrder == 0 {
			t.Error("too little coverage: fallbacks were always chosen in preference order")
		}
	})
}
