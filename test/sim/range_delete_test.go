package sim

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

var numRangeSeedsFlag = flag.Int("range-seeds", 5, "how many seeds TestRangeDeleteSeeds runs")

// TestRangeDeleteSeeds deletes ranges on nodes with skewed clocks, while nodes crash and links fail.
// Exactly the items outside a range and the later writes must remain. Seeds cycle through the policies.
func TestRangeDeleteSeeds(t *testing.T) {
	long.Test(t)
	runScriptedSeeds(t, *numRangeSeedsFlag, "range deletes", 2, runRangeDeletes)
}

type rangeDeleteRun struct {
	*scriptedCluster
	rng *rand.Rand
	db  *client.Client
	// numItems fills more than one page.
	numItems int
}

func runRangeDeletes(t *testing.T, seed uint64, tally history.Tally) {
	r := &rangeDeleteRun{rng: rand.New(rand.NewPCG(seed, 0)), numItems: 1200}
	r.scriptedCluster = newScriptedClusterOfSize(t, 4, 0, nil, func(c *cluster) {
		for _, m := range c.members {
			m.clock.jump(time.Duration(r.rng.IntN(400)) * time.Millisecond)
		}
	})
	var err error
	r.db, err = client.Open(t.Context(), []string{r.c.members[0].cfg.ClientAddr}, client.DialWith(r.c.dialClient))
	r.must(err)
	defer r.db.Close()
	policy := client.ConflictSiblings + client.Conflict(seed%5)
	if policy == client.ConflictLinearizable || policy == client.ConflictCounter {
		r.numItems = 300
	}
	_, _, err = r.db.CreateBucket(t.Context(), client.Bucket{Name: "ranges", Conflict: policy})
	r.must(err)
	for round := range 2 {
		time.Sleep(15 * time.Second) // lets the cluster recover
		r.round(fmt.Sprint("p", round))
		tally.Judge(1)
	}
}

func (r *rangeDeleteRun) round(partition string) {
	key := func(i int) client.Key { return client.NewKey(partition, fmt.Sprintf("%04d", i)) }
	var items []client.PutItem
	for i := range r.numItems {
		items = append(items, client.PutItem{Key: key(i), Value: []byte("1")})
	}
	for _, o := range r.db.BatchPut(r.Context(), "ranges", items, client.Strict()) {
		r.must(o.Err)
	}
	last := r.numItems - 1
	var faults sync.WaitGroup
	var writeLater sync.Once
	request := client.RangeDelete{From: key(1).Sort, To: key(last - 1).Sort}
	request.Progress = func(d client.Deleted) error {
		if d.Items > 0 {
			writeLater.Do(func() {
				r.overwrite(key(1)) // behind the delete
				r.overwrite(key(last - 1))
				faults.Go(r.injectFault)
			})
		}
		return nil
	}
	r.await("the delete finishes", 2*time.Minute, func() error {
		d, err := r.db.DeleteRange(r.Context(), "ranges", []byte(partition), request, client.Strict())
		request.Resume = d.Resume
		return err
	})
	faults.Wait()
	time.Sleep(15 * time.Second)
	var got []string
	for item, err := range client.Items(r.db.Query(r.Context(), "ranges", []byte(partition), client.Range{}, client.Strict())) {
		r.must(err)
		value, _ := (&client.Result{Versions: item.Versions}).Value()
		got = append(got, fmt.Sprintf("%s=%s", item.Key.Sort, value))
	}
	want := []string{"0000=1", "0001=2", fmt.Sprintf("%04d=2", last-1), fmt.Sprintf("%04d=1", last)}
	if !slices.Equal(got, want) {
		r.Errorf("%d items remain, beginning with %q; want %q", len(got), got[:min(len(got), 8)], want)
	}
}

func (r *rangeDeleteRun) overwrite(key client.Key) {
	_, err := r.db.Set(context.Background(), "ranges", key, []byte("2"), client.Strict())
	r.must(err)
}

// injectFault crashes or isolates up to three nodes while the next page is read or deleted.
func (r *rangeDeleteRun) injectFault() {
	time.Sleep(time.Duration(r.rng.IntN(4000)) * time.Microsecond)
	nodes := r.rng.Perm(4)[:1+r.rng.IntN(3)]
	outage := time.Duration(1+r.rng.IntN(8)) * time.Second
	if oneIn(r.rng, 2) {
		for _, cut := range []bool{true, false} {
			for _, node := range nodes {
				for _, l := range linksBetween([]int{node}, nodesExcept(4, []int{node})) {
					r.c.setLinkState(l, memnet.LinkState{Cut: cut})
				}
			}
			time.Sleep(outage)
		}
		return
	}
	for _, node := range nodes {
		r.c.crash(node, 0)
	}
	time.Sleep(outage)
	for _, node := range nodes {
		if err := r.c.start(node); err != nil {
			r.Error(err)
		}
	}
}
