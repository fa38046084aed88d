package coordinator

import (
	"testing"

	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// TestReadsUseSameFallbacksAsWrites checks that sloppy reads and writes choose the same fallback
// for each down owner, even in a cluster with several datacenters.
func TestReadsUseSameFallbacksAsWrites(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newFakeClusterIn(t, 7, "eu/1", "eu/2", "eu/3", "us/1", "us/2", "us/3", "eu/1", "eu/2", "eu/3")
		coord := c.nodes[c.ids[0]].coord
		far := 0
		for i := range 64 {
			item, places := c.item(string(rune('a'+i)), 3)
			for down := range 1 << 3 {
				for owner := range 3 {
					health := Up
					if down>>owner&1 != 0 {
						health = Down
					}
					c.setHealth(places[owner].id, health)
				}
				pl := coord.itemPlacement(item, 3, nil)
				pl.selfIndex = -1      // ignore the coordinator's priority as a fallback
				for owner := range 3 { // mark owners down even if one is the coordinator
					if down>>owner&1 != 0 {
						pl.health[owner] = Down
					}
				}
				wrote := make(map[ring.NodeID]ring.NodeID)
				for _, s := range quorum.NewPut(pl.putPlan(2, false)).Start() {
					if s.Replica != s.Owner {
						wrote[pl.nodes[s.Replica]] = pl.nodes[s.Owner]
					}
				}
				list, owners := coord.readCandidates(pl, false)
				for at, from := range list[owners:] {
					if wrote[from.node] != from.hintFor {
						t.Fatalf("item %d, owners %03b down: %v is asked for %v, but writes went to %v", i, down, from.node, from.hintFor, wrote)
					}
					if from.node != pl.nodes[pl.numOwners+at] {
						far++
					}
				}
				if len(list)-owners != len(wrote) {
					t.Fatalf("item %d, owners %03b down: reads use %d fallbacks, writes use %d", i, down, len(list)-owners, len(wrote))
				}
			}
			for _, n := range places {
				c.setHealth(n.id, Up)
			}
		}
		if far == 0 {
			t.Error("too little coverage: fallbacks were always chosen in preference order")
		}
	})
}
