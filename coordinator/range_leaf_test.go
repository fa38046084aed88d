package coordinator

import (
	"context"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

func (c *leafCluster) RecordQueryLeafHash(confirmed bool) { c.RecordLeafHash(confirmed) }

func (c *leafCluster) scan(ctx context.Context, id ring.NodeID, req RangeRequest) (RangeReply, error) {
	isHashOnly := req.LeafHashOnly
	for i, o := range c.scenario.owners {
		if c.nodes[i].id == id && o.support == givesNoLeafHash {
			isHashOnly = false
		}
	}
	got, err := c.read(ctx, id, ReadRequest{Item: c.item, WantsLeafHash: req.WantsLeafHash, DigestOnly: isHashOnly})
	reply := RangeReply{LeafHash: got.LeafHash, IsLeafHashOnly: got.IsLeafHashOnly, Exhausted: !got.IsLeafHashOnly}
	if len(got.State.Versions) > 0 {
		reply.Items = []RangeItem{{Key: []byte(encodeItem(c.item)), State: got.State}}
	}
	return reply, err
}

func TestQueryLeafHashesUnderFaults(t *testing.T) {
	forLeafScenarios(t, 1000, true, func(t *testing.T, s leafScenario) (*leafCluster, error) {
		c := newLeafCluster(t, s)
		c.single.scan = c.scan
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		req := firstPageRequest(c.item, s.r)
		req.Group, req.Strict = len(s.owners), true
		page, err := c.coord.Range(ctx, req)
		switch {
		case err == nil && len(page.Items) == 0:
			return c, c.checkResult(causal.State{})
		case err == nil:
			return c, c.checkResult(page.Items[0].State)
		case s.mustSucceed():
			return c, err
		}
		return c, nil
	})
}

func TestConfirmedPageEqualsMergedPage(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	randomTime := func() causal.HLC { return causal.NewHLC(2+rng.Int64N(10), 0) }
	for range 2000 {
		reply := RangeReply{Exhausted: rng.IntN(2) == 0}
		for key := range byte(1 + rng.IntN(6)) {
			v := causal.Version{Dot: causal.Dot{Actor: 1, HLC: causal.NewHLC(1, 0)}, Tombstone: rng.IntN(4) == 0}
			if !v.Tombstone && rng.IntN(2) == 0 {
				v.ExpiresAt = randomTime()
			}
			reply.Items = append(reply.Items, RangeItem{Key: []byte{key}, State: causal.State{Versions: []causal.Version{v}}})
		}
		answers := make([]rangeAnswer, 2+rng.IntN(2))
		for i := range answers {
			floor := randomTime()
			reply.Watermarks = causal.State{Floor: floor, PurgeLevel: min(floor, randomTime())}
			answers[i] = rangeAnswer{replica: i, reply: reply}
		}
		limit, now := 1+rng.IntN(6), randomTime()
		want := mergeResponses(causal.Siblings, false, limit, now, answers)
		want.NumDead = len(want.allItems) - len(want.Items)
		if got := confirmedPage(limit, now, answers); !reflect.DeepEqual(got.Page, want.Page) {
			t.Fatalf("limit %d:\n got %+v\nwant %+v", limit, got.Page, want.Page)
		}
	}
}
