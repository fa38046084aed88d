package sim

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

const (
	numDefaultClients = 20
	updatesPerOutage  = 140
	// Ten clusters have five outages each.
	numOutageSeeds, outagesPerSeed = 10, 5
)

// TestItemsStayDeletedAfterOutages has twenty Go clients with default settings each update an item 140 times and
// delete it, while one of three nodes is partitioned, paused or down. No item may return in 50 such outages.
func TestItemsStayDeletedAfterOutages(t *testing.T) {
	long.Test(t)
	runScriptedSeeds(t, numOutageSeeds, "deleted items", outagesPerSeed*numDefaultClients, runOutages)
}

type outageRun struct {
	*scriptedCluster
	in      *injector
	clients []*client.Client
}

func runOutages(t *testing.T, seed uint64, tally history.Tally) {
	r := &outageRun{scriptedCluster: newScriptedClusterOfSize(t, 3, 0, nil, func(c *cluster) {
		for _, m := range c.members {
			m.cfg.RepairInterval, m.cfg.ItemCacheBytes = 10*time.Minute, 32<<20 // saves CPU time
		}
	})}
	r.in = newInjector(r.c, r.plan, r.c.trace, r.itemPlacement)
	for range numDefaultClients {
		db, err := client.Open(t.Context(), []string{r.c.members[0].cfg.ClientAddr}, client.DialWith(r.c.dialClient))
		r.must(err)
		defer db.Close()
		r.clients = append(r.clients, db)
	}
	rng, numRetried := (&Plan{Seed: seed}).rng("outages"), 0
	for i := range uint64(outagesPerSeed) {
		prefix := fmt.Sprintf("%d-%d-", seed, i)
		r.updateAndDeleteDuring(prefix, Fault{
			Kind: []FaultKind{Isolate, Pause, Crash}[(seed+i)%3], Nodes: []int{rng.IntN(3)},
			At: between(rng, 2*time.Millisecond, 8*time.Millisecond),
		})
		numRetried += r.checkDeleted(prefix)
		tally.Judge(numDefaultClients)
	}
	if numRetried < outagesPerSeed {
		t.Errorf("%d items had a retried write, want at least %d", numRetried, outagesPerSeed)
	}
}

// updateAndDeleteDuring injects a fault during the clients' first updates, and ends it after their deletes.
func (r *outageRun) updateAndDeleteDuring(prefix string, f Fault) {
	var working sync.WaitGroup
	for i, db := range r.clients {
		working.Go(func() {
			if err := r.updateAndDelete(db, client.NewKey(fmt.Sprint(prefix, i), "")); err != nil {
				r.Errorf("client %d, during %v: %v", i, f, err)
			}
		})
	}
	time.Sleep(f.At)
	// A simulated node stores and sends a write in one instant. A real one can stop in between.
	restore := r.in.cutLinks(oneWayLinks(f.Nodes, nodesExcept(3, f.Nodes)))
	time.Sleep(3 * time.Millisecond)
	heal := r.in.startFault(r.Context(), f)
	working.Wait()
	restore()
	heal()
	r.must(r.c.awaitReady(healTimeout, r.activeNodes()))
	time.Sleep(10 * time.Second) // hints are delivered, and the clients return to the node
}

// updateAndDelete reads before every tenth update. The others save the read by using the last write's context.
func (r *outageRun) updateAndDelete(db *client.Client, key client.Key) error {
	var seen client.Context
	for i := range updatesPerOutage {
		if seen.IsZero() || i%10 == 0 {
			got, err := db.Get(r.Context(), "default", key)
			if err != nil {
				return err
			}
			seen = got.Context
		}
		written, err := db.Put(r.Context(), "default", key, fmt.Append(nil, i), client.WithContext(seen))
		if err != nil {
			return err
		}
		seen = written.Context
	}
	_, err := db.Delete(r.Context(), "default", key)
	return err
}

// checkDeleted reads each client's item from all owners, and returns the number of items that have marks.
func (r *outageRun) checkDeleted(prefix string) (numRetried int) {
	var returned []string
	for i, db := range r.clients {
		name := fmt.Sprint(prefix, i)
		got, err := db.Get(r.Context(), "default", client.NewKey(name, ""), client.R(client.All), client.Strict())
		if r.must(err); got.Found() {
			returned = append(returned, name)
		}
		numRetried += min(1, len(r.state(0, r.key(name)).Marks))
	}
	if len(returned) > 0 {
		r.Fatalf("the deleted items %q have returned", returned)
	}
	return numRetried
}
