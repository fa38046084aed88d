package sim

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/check/indexcheck"
)

// TestIndexQueryFindsLateTouch delivers a touch after all owners have cached the item as expired. Only
// one owner of the query's quorum receives it.
func TestIndexQueryFindsLateTouch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, ctx := new(switchableTap), t.Context()
		p := &rebalanceScenario{scriptedCluster: newScriptedCluster(t, 1, w.dispatch, useLongRequestTimeout), switchableTap: w}
		owners := p.owners(p.key("item"))
		x := client.Through(p.scriptedCluster.c.members[owners[0]].conn).Indexes("default")
		_, err := x.Create(ctx, "n", indexcheck.NumericValueFields)
		p.must(errors.Join(err, x.Wait(ctx, "n", nil)))
		merge := func(k storage.Key, state causal.State, nodes []int) {
			for _, i := range nodes {
				p.must(p.store(i).Merge(ctx, []storage.MergeRequest{{Key: k, State: state}})[0])
			}
		}
		h := causal.NewHLC(time.Now().UnixMilli(), 0)
		write := func(name, value string) causal.State {
			state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, h, causal.Write{Value: []byte(value), TTL: time.Second})
			merge(p.key(name), state, p.owners(p.key(name)))
			return state
		}
		for i := range 100 {
			write(fmt.Sprint("low", i), "1")
		}
		touched, _ := causal.Touch(write("item", "2"), nil, h+1, time.Hour)
		wantItems := func(want int) {
			got := 0
			for page, err := range x.Query(ctx, "n", client.IndexRange{Limit: 1}) {
				p.must(err)
				got += len(page.Items)
			}
			if got != want {
				t.Errorf("the query behind expired items returned %d items, want %d", got, want)
			}
		}
		time.Sleep(3 * time.Second)
		p.dropRequests(matchRequests(-1, owners[2], "ReadIndex"))
		wantItems(0)
		merge(p.key("item"), touched, owners[1:])
		wantItems(1)
	})
}
