package sim

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/check/indexcheck"
	"github.com/starling-db/starling/test/long"
)

// TestIndexQueryRules runs index queries on diverged replicas while some owners do not answer. A
// query must return each current value once, or fail if a partition lacks a quorum.
func TestIndexQueryRules(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, ctx := new(switchableTap), t.Context()
		p := &rebalanceScenario{
			scriptedCluster: newScriptedCluster(t, 1, w.dispatch, useLongRequestTimeout), switchableTap: w, newOwner: 4,
		}
		newInjector(p.scriptedCluster.c, p.plan, p.scriptedCluster.c.trace, p.itemPlacement).activate(p.newOwner)
		owners := p.owners(p.key("item"))
		p.oldOwner, p.b, p.c, p.nonOwner = owners[0], owners[1], owners[2], nodesExcept(4, owners)[0]
		x := client.Through(p.scriptedCluster.c.members[p.nonOwner].conn).Indexes("default")
		_, err := x.Create(ctx, "n", indexcheck.NumericValueFields)
		p.must(errors.Join(err, x.Wait(ctx, "n", nil)))
		write := func(name, value string, ttl time.Duration, nodes ...int) {
			k := p.key(name)
			put := causal.Write{Value: []byte(value), TTL: ttl, Context: p.state(nodes[0], k).Context()}
			h := causal.NewHLC(time.Now().UnixMilli(), 0)
			state, _ := causal.Mint(causal.Siblings, p.state(nodes[0], k), 1, h, put)
			for _, i := range nodes {
				p.must(p.store(i).Merge(ctx, []storage.MergeRequest{{Key: k, State: state}})[0])
			}
			time.Sleep(10 * time.Millisecond)
		}
		p.dropRequests(matchRequests(-1, p.c, "ReadIndex"))
		for i := range 8 { // expired items fill each node's first page
			write(fmt.Sprint("low", i), "1", time.Millisecond, owners...)
			write(fmt.Sprint("high", i), "9", time.Millisecond, p.nonOwner)
		}
		write("item", "2", 0, owners...)
		write("item", "3", 0, p.oldOwner, p.c)
		if got, err := queryFrom(ctx, x, "n", "0"); err != nil || len(got) != 1 || got["item"] != "3" {
			t.Errorf("got %v, %v; want the current value once", got, err)
		}
		wantNoQuorum := func(where string) {
			if _, err := queryFrom(ctx, x, "n", "10"); !errors.Is(err, client.ErrQuorum) {
				t.Errorf("query with one owner %s: %v", where, err)
			}
		}
		p.dropRequests(matchRequests(-1, p.c, "ReadIndex"), matchRequests(-1, p.oldOwner, "ReadIndex"))
		wantNoQuorum("of a partition")
		p.startReplacement(matchRequests(-1, -1, "PullRange"),
			matchRequests(-1, p.c, "ReadIndex"), matchRequests(-1, p.newOwner, "ReadIndex"))
		wantNoQuorum("in the next layout")
	})
}

// TestIndexEntryRules checks that a store's index entries match its records after a write during
// the index build, a repair write and a crash. A transaction's pending value must also be indexed.
func TestIndexEntryRules(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, fs, id, must := t.Context(), vfs.NewCrashableMem(), storage.IndexID{Bucket: 1}, (&scriptedCluster{T: t}).must
		open := func(fs vfs.FS) *storage.Store {
			s, err := storage.Open(storage.Options{Dir: "/data", FS: fs, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
			must(err)
			t.Cleanup(func() { must(s.Close()) })
			return s
		}
		s := open(fs)
		write := func(n int, repair bool) {
			m := storage.MergeRequest{
				Key: storage.Key{Bucket: 1, Partition: []byte("k")}, Policy: causal.LastWriteWins,
				Background: repair, Sync: repair,
			}
			m.State, _ = causal.Mint(m.Policy, m.State, 1, causal.HLC(n), causal.Write{Value: fmt.Append(nil, n)})
			must(s.Merge(ctx, []storage.MergeRequest{m})[0])
		}
		write(1, false)
		d, _ := index.Compile(index.Field{Type: index.Number})
		must(s.Indexes().Add(ctx, id, d))
		if _, _, err := s.Indexes().Entries(ctx, id, index.Range{}, 1); err == nil {
			t.Error("the index answers before it is built")
		}
		built := make(chan error)
		go func() { _, _, err := s.Indexes().BuildStep(ctx, id); built <- err }()
		synctest.Wait()
		write(2, false)
		must(<-built)
		write(3, true)
		write(4, false)
		_, err := indexcheck.Verify(open(fs.CrashClone(vfs.CrashCloneCfg{})))
		must(err)

		lock := &causal.Lock{Attempt: causal.RequestID{1}, Pending: &causal.PendingWrite{Value: []byte("5")}}
		locked := causal.AcquireLock(causal.State{}, causal.Dot{Actor: 1, HLC: 5}, lock)
		locked.Versions[0].Paxos.Ballot = causal.Ballot{Number: 5, Actor: 1}
		k := storage.Key{Bucket: 1, Partition: []byte("locked")}
		must(s.Merge(ctx, []storage.MergeRequest{{Key: k, Policy: causal.Linear, State: locked}})[0])
		if got, _, err := s.Indexes().Entries(ctx, id, index.Range{}, 9); len(got) != 2 {
			t.Errorf("got %d entries for one value and one pending value: %v", len(got), err)
		}
	})
}

// TestArrayIndexSeeds runs the first seeds of TestSeeds that have an array index.
func TestArrayIndexSeeds(t *testing.T) {
	long.Test(t)
	var plans []*Plan
	for seed := *firstSeedFlag; len(plans) < 6; seed++ {
		if p := withRepairFlag(NewSwarmPlan(seed)); indexesArrays(p) {
			plans = append(plans, p)
		}
	}
	runPlans(t, plans)
}
