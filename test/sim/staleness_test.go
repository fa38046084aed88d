package sim

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

var stalenessSeedsFlag = flag.Int("staleness-seeds", 3, "how many seeds TestStalenessSeeds runs")

// TestStalenessSeeds judges bounded reads of writes with W = 1 and W = 2. Each seed has skewed clocks, and
// partitions, a restart and a rebalance in random order. Seeds with five or more nodes then lose one for good.
func TestStalenessSeeds(t *testing.T) {
	long.Test(t)
	runScriptedSeeds(t, *stalenessSeedsFlag, "bounded reads", 100, runStalenessSeed)
}

func runStalenessSeed(t *testing.T, seed uint64, tally history.Tally) {
	rng := rand.New(rand.NewPCG(seed, 0))
	regions := lagLayouts[seed%uint64(len(lagLayouts))]
	// Unlike the replication lag, the bound must hold even if all clocks are ahead.
	offset := pick(rng, 0, time.Minute)
	s := newStalenessChecker(newLagCluster(t, regions, uint32(pick(rng, 2, 3)), func(m *member) {
		m.clock.jump(offset + time.Duration(rng.IntN(300)-150)*time.Millisecond)
	}))
	s.tally = tally
	underLoad := func(seed uint64, f func()) {
		defer s.startLoad(seed, []string{"put", "relay", "batch", "linear", "counter"})()
		defer s.startReaders(seed)()
		time.Sleep(3 * time.Second)
		f()
	}
	events := []func(victim int){
		func(victim int) {
			s.c.members[victim].clock.jump(-4 * time.Second)
			time.Sleep(3 * time.Second)
			s.c.members[victim].clock.jump(4 * time.Second)
		},
		func(victim int) {
			s.c.crash(victim, 0)
			s.must(s.c.start(victim))
		},
		func(victim int) {
			s.cutOff("")
			s.blockWrites(func(m message) bool { return m.hasKind("Write") || m.kind == "Handoff" })
			operator := newOperator(newInjector(s.c, s.plan, s.c.trace, s.itemPlacement))
			s.must(operator.startRebalance(t.Context(),
				&pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: nodeName(victim), Weight: 4}))
		},
	}
	for _, i := range rng.Perm(len(events)) {
		underLoad(rng.Uint64(), func() {
			victim := rng.IntN(len(regions))
			s.partition(rng, victim)
			time.Sleep(time.Duration(1+rng.IntN(6)) * time.Second)
			s.writeMany("plain", 2, s.c.activeNodes())
			events[i](victim)
			time.Sleep(3 * time.Second)
			s.cutOff("")
			s.set(nil)
			time.Sleep(4 * time.Second)
		})
		s.awaitProofs(rng)
	}
	if len(regions) >= 5 {
		s.runOutage(rng)
	}
	t.Logf("reads: %v", s.outcomes)
	for _, proof := range []string{"replica", "all_nodes", "linearizable"} {
		if s.outcomes[proof] == 0 {
			t.Errorf("no read had the proof %s", proof)
		}
	}
}

func (s *stalenessChecker) partition(rng *rand.Rand, victim int) {
	switch rng.IntN(4) {
	case 0:
		s.cutOff(s.regions[victim])
	case 1:
		s.blockWrites(s.crossesRegions)
	case 2:
		s.blockWrites(func(m message) bool { return m.to == hostID(victim) })
	case 3:
		s.blockWrites(func(m message) bool { return m.from == hostID(victim) })
	}
}

// awaitProofs reads until single replicas answer again.
func (s *stalenessChecker) awaitProofs(rng *rand.Rand) {
	start := time.Now()
	for s.judge(rng.IntN(len(s.regions)), pick(rng, s.olderThan(healthyLag)...), healthyLag) != "replica" {
		if time.Since(start) > 3*time.Minute {
			s.Fatalf("no replica proves the bound after the faults have ended: %v", s.outcomes)
		}
		time.Sleep(500 * time.Millisecond)
	}
	s.Logf("replicas proved the bound after %v", time.Since(start))
}

// TestStalenessPaths leaves writes where a replica, or even all owners, would miss them.
func TestStalenessPaths(t *testing.T) {
	long.Test(t)
	for name, scenario := range map[string]func(*stalenessChecker){
		"SilentRegion": func(s *stalenessChecker) {
			s.cutOff("us")
			s.writeSeveral("put")
			s.wantOutcome(1, "Unavailable")
		},
		"CrashBeforeHint": func(s *stalenessChecker) {
			lagScenarios["CrashBeforeHint"](s.lagCluster)
			s.blockWrites(s.crossesRegions)
			s.wantOutcome(1, "all_nodes")
		},
		"RecreatedBucket": readRecreatedBucket,
		"OnlyOnFallback": func(s *stalenessChecker) {
			isolate := func(cut bool) {
				for other := range hostID(3) {
					s.setPartitioned(0, other+1, cut)
				}
				time.Sleep(15 * time.Second)
			}
			isolate(true)
			s.writeSeveral("put")
			s.blockWrites(func(m message) bool { return m.from == 0 })
			isolate(false)
			s.wantOutcome(1, "all_nodes")
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				scenario(newStalenessChecker(newLagCluster(t, lagLayouts[0], 2, func(*member) {})))
			})
		})
	}
}

// readRecreatedBucket reads through a node that receives writes and polls, but no metadata, and so takes
// a bucket's name for that of a dropped bucket.
func readRecreatedBucket(s *stalenessChecker) {
	const outdated = 1
	s.set(func(m message) tapAction {
		if !m.isReply && (m.kind == "PushState" && m.to == outdated || m.kind == "PullState" && m.from == outdated) {
			return failRequest
		}
		return deliver
	})
	_, err := s.c.admin(0).DropBucket(s.Context(), &pb.DropBucketRequest{Name: "plain"})
	s.must(err)
	made, err := s.c.admin(0).CreateBucket(s.Context(), &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: "plain", N: 2}})
	s.must(err)
	s.buckets["plain"] = made.GetBucket()
	s.writeSeveral("put")
	s.wantOutcome(outdated, "Unavailable")
	s.set(nil)
	time.Sleep(30 * time.Second)
	s.wantOutcome(outdated, "replica")
}

// TestBoundedReadsStayInRegion counts the reads that cross regions on the network, with 3 + 3 + 3 replicas
// and writes through every node.
func TestBoundedReadsStayInRegion(t *testing.T) {
	long.Test(t)
	bubble.Test(t, func(t *testing.T) {
		const readsPerRegion = 500
		l := newLagCluster(t, strings.Fields("eu us ap eu us ap eu us ap"), 3, func(*member) {})
		_, err := l.c.admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{
			Bucket: &pb.Bucket{Name: "nine", Datacenters: map[string]uint32{"eu": 3, "us": 3, "ap": 3}},
		})
		l.must(err)
		time.Sleep(5 * time.Second)
		l.awaitHealthyLag()
		defer l.startLoad(1, []string{"put", "memory", "relay", "batch", "linear"})()
		var numRemote atomic.Int64
		l.set(func(m message) tapAction {
			if m.kind == "Read" && !m.isReply && l.crossesRegions(m) {
				numRemote.Add(1)
			}
			return deliver
		})
		var clients sync.WaitGroup
		for i, region := range l.regions[:3] {
			db, err := client.Open(t.Context(), []string{l.c.members[i].cfg.ClientAddr},
				client.InDatacenter(region), client.DialWith(l.c.dialClient))
			l.must(err)
			defer db.Close()
			local := []string{nodeName(i), nodeName(i + 3), nodeName(i + 6)}
			clients.Go(func() {
				for n := range readsPerRegion {
					time.Sleep(30 * time.Millisecond)
					key := client.NewKey(fmt.Sprint(region, n), "")
					_, putErr := db.Put(t.Context(), "nine", key, []byte("v"), client.W(client.LocalQuorum))
					got, err := db.Get(t.Context(), "nine", key, client.MaxStaleness(5*time.Second), client.WithExplain())
					if err = errors.Join(putErr, err); err != nil {
						t.Error(err)
						return
					}
					if !slices.Contains(local, got.Explain.Coordinator) {
						numRemote.Add(1)
					}
				}
			})
		}
		clients.Wait()
		t.Logf("%d reads made %d requests to other regions", 3*readsPerRegion, numRemote.Load())
		if numRemote.Load() > 3*readsPerRegion/100 {
			t.Error("over 1% of the reads left their region")
		}
	})
}
