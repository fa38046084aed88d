package integration

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// withUnrepairedFeed runs test on three nodes with backups and the bucket "feed", and without scheduled anti-entropy.
func withUnrepairedFeed(t *testing.T, configure func(*config.Config), test func(*testing.T, *cluster)) {
	testcluster.Test(t, func(t *testing.T) {
		withArchive := newArchiveConfigurer(t)
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
			withArchive(i, cfg)
			configure(cfg)
			if i > 0 { // the node that enables backups insists on anti-entropy
				cfg.RepairInterval = 0
			}
		}})
		_, _, err := c.through(0).CreateBucket(t.Context(), client.Bucket{Name: "feed"})
		must(t, err)
		c.setArchiving(true)
		c.Stop(0)
		c.Configure(0, func(cfg *config.Config) { cfg.RepairInterval = 0 })
		c.Start(0)
		c.awaitHandoff()
		test(t, c)
	})
}

// loseHints deletes the hints that a node holds for target.
func (c *cluster) loseHints(at, target int) {
	c.t.Helper()
	store := c.Node(at).Store().HintStore()
	hints, err := store.List(storage.NodeID(c.ID(target)), nil, 100)
	must(c.t, err)
	for _, h := range hints {
		state, _, err := store.ItemState(c.t.Context(), h)
		must(c.t, err)
		_, errs := store.Ack(c.t.Context(), []storage.HintAck{{Hint: h, SentDigest: state.Digest()}})
		must(c.t, errors.Join(errs...))
	}
}

// Two owners lack some writes during the scan of a feed, and no hint shows that.
func TestRepairedWritesReachAFeedFromBeginning(t *testing.T) {
	// Of two nodes, the one with the lower ID leads the anti-entropy session.
	for name, rank := range map[string]int{"anti-entropy pushes": 0, "anti-entropy fetches": 2} {
		t.Run(name, func(t *testing.T) {
			withUnrepairedFeed(t, func(*config.Config) {}, func(t *testing.T, c *cluster) {
				ctx, nodes := t.Context(), []int{0, 1, 2}
				slices.SortFunc(nodes, func(a, b int) int {
					x, y := c.ID(a), c.ID(b)
					return slices.Compare(x[:], y[:])
				})
				holder, others := nodes[rank], []int{nodes[1], nodes[2-rank]}
				c.split([]int{holder}, others)
				repairs := []string{"get", "query", "anti-entropy"}
				for _, k := range repairs {
					must(t, callError(c.through(holder).Put(ctx, "feed", client.NewKey(k, ""), []byte("7"), client.W(client.One))))
				}
				time.Sleep(5 * time.Second)
				c.loseHints(holder, others[0])
				c.loseHints(holder, others[1])
				c.Heal()
				time.Sleep(3 * time.Minute)

				c.split([]int{holder}, others) // keeps the scan from the owner that has the writes
				w := c.startWatch(c.through(others[0]), "feed", client.WatchOptions{Beginning: true})
				c.Heal()
				c.awaitHandoff()
				w.waitCheckpointAfter(time.Now())
				if got := w.values(); len(got) > 0 {
					t.Fatalf("the feed has delivered %v before a repair, so the test proves nothing", got)
				}

				all := client.R(client.All)
				must(t, callError(c.through(holder).Get(ctx, "feed", client.NewKey("get", ""), all)))
				must(t, firstPageError(c.through(holder).Query(ctx, "feed", []byte("query"), client.Range{}, all)))
				time.Sleep(time.Second)
				c.waitTask(holder, c.startRepair(holder, &pb.StartRepairRequest{}).GetId())
				w.waitCheckpointAfter(time.Now())
				for _, k := range repairs {
					if got := w.values()[k]; got != "7" {
						t.Errorf("after a repair by %s, the feed has delivered %q, want 7", k, got)
					}
				}
			})
		})
	}
}

// Anti-entropy delivers the writes of a simple outage that have exceeded the hint quota. No scan can have missed them.
func TestOverflowRepairOfOneOwnerCausesNoEvents(t *testing.T) {
	withUnrepairedFeed(t, func(cfg *config.Config) { cfg.HintBytesPerTarget = 1 }, func(t *testing.T, c *cluster) {
		c.crashAndDetect(2)
		for i := range 3 {
			must(t, callError(c.through(0).Set(t.Context(), "feed", client.NewKey(numberedName("k", i), ""), []byte("7"))))
		}
		time.Sleep(2 * time.Minute)
		if len(c.Node(0).Store().HintStore().Overflows()) == 0 {
			t.Fatal("no hint has exceeded the quota, so the test proves nothing")
		}
		from := time.Now()
		c.Start(2)
		c.awaitHandoff()
		w := c.startWatch(c.through(0), "feed", client.WatchOptions{From: from})
		w.waitCheckpointAfter(time.Now())
		if got := w.values(); len(got) > 0 {
			t.Errorf("the feed has delivered %v", got)
		}
	})
}
