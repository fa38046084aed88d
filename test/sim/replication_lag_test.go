package sim

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

var lagSeedsFlag = flag.Int("lag-seeds", 3, "how many seeds TestReplicationLagSeeds runs")

var lagLayouts = [][]string{
	{"eu", "us", "eu", "us"}, {"eu", "us", "eu", "us", "eu", "us"}, {"eu", "us", "eu", "us", "ap"},
}

// TestReplicationLagSeeds loses a region under load and after random faults. No lost write may be
// older than the reported bound. Each seed must also report a low lag while healthy, and lose writes.
func TestReplicationLagSeeds(t *testing.T) {
	long.Test(t)
	runScriptedSeeds(t, *lagSeedsFlag, "replication lag", 100, runLagSeed)
}

func runLagSeed(t *testing.T, seed uint64, tally history.Tally) {
	rng := rand.New(rand.NewPCG(seed, 0))
	regions := lagLayouts[seed%uint64(len(lagLayouts))]
	smallQuota := rng.IntN(4) == 0
	l := newLagCluster(t, regions, uint32(pick(rng, 3, len(regions))), func(m *member) {
		if smallQuota {
			m.cfg.HintBytesPerTarget = 330
		}
		if m.host > 0 { // the bound assumes that one clock is not ahead
			m.clock.jump(time.Duration(rng.IntN(200)-100) * time.Millisecond)
		}
	})
	l.tally = tally
	// A crash can destroy an unsynced write without the loss of a region.
	crashes := rng.IntN(2) == 0
	kinds := slices.DeleteFunc(slices.Clone(lagWriteKinds), func(k string) bool { return crashes && k == "memory" })
	defer l.startLoad(seed, kinds)()
	healthy := l.watch(4)
	if healthy >= healthyLag {
		t.Fatalf("a healthy cluster reports a lag of %v", healthy)
	}
	for range 1 + rng.IntN(2) {
		l.injectFault(rng, crashes)
	}
	lost := pick(rng, regions...)
	l.blockData(l.crossesRegions)
	l.watch(1 + rng.IntN(4))
	l.await("the region has unreplicated writes", time.Minute, func() error {
		l.write(slices.Index(regions, lost), "put")
		if _, numLost := l.check(lost); numLost == 0 {
			return fmt.Errorf("all writes survive the loss of %s", lost)
		}
		return nil
	})
	lag, _ := l.check(lost)
	numLost := l.lose(lost)
	if numLost == 0 {
		t.Error("no write was lost")
	}
	t.Logf("healthy lag %v; lost %d writes at a lag of %v", healthy, numLost, lag)
}

// startLoad writes through each node until the result is called.
func (l *lagCluster) startLoad(seed uint64, kinds []string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	for i := range l.regions {
		rng := rand.New(rand.NewPCG(seed, uint64(i+1)))
		writers.Go(func() {
			for sleep(ctx, time.Duration(rng.IntN(1000))*time.Millisecond) == nil {
				l.write(i, pick(rng, kinds...))
			}
		})
	}
	return func() {
		cancel()
		writers.Wait()
	}
}

// injectFault injects a random fault and heals it, and checks the bounds throughout.
func (l *lagCluster) injectFault(rng *rand.Rand, crashes bool) {
	victim := rng.IntN(len(l.regions))
	switch rng.IntN(4) {
	case 0:
		l.cutOff(l.regions[victim])
	case 1:
		l.blockData(l.crossesRegions)
	case 2:
		l.blockData(func(m message) bool { return m.to == hostID(victim) })
	case 3:
		l.blockData(func(m message) bool { return m.from == hostID(victim) })
	}
	l.watch(1 + rng.IntN(5))
	if crashes && rng.IntN(3) > 0 {
		l.c.crash(victim, 0)
		l.watch(rng.IntN(3))
		l.must(l.c.start(victim))
	}
	l.cutOff("")
	l.set(nil)
	l.watch(pick(rng, 1, 4, 8, 8, 30))
}

// lagScenarios each leave writes only in eu, in one way. Except in SilentRegion, all nodes keep
// answering polls.
var lagScenarios = map[string]func(*lagCluster){
	"Relay":   func(l *lagCluster) { l.writeWhileBlocked("relay") },
	"Batch":   func(l *lagCluster) { l.writeWhileBlocked("batch") },
	"Linear":  func(l *lagCluster) { l.writeWhileBlocked("linear") },
	"Counter": func(l *lagCluster) { l.writeWhileBlocked("counter") },
	"Fallback": func(l *lagCluster) {
		l.blockData(func(m message) bool { return m.to == 1 })
		l.writeSeveral("put")
	},
	"SkippedHints": func(l *lagCluster) {
		l.writeWhileBlocked("put")
		time.Sleep(time.Second)
		l.blockData(func(m message) bool { return l.crossesRegions(m) && !strings.HasPrefix(m.kind, "Handoff") })
	},
	"SilentRegion": func(l *lagCluster) {
		l.cutOff("us")
		l.writeSeveral("put")
		time.Sleep(10 * time.Second) // until the last answers from eu are too old to hold the bound back
	},
	"CrashBeforeHint": func(l *lagCluster) {
		time.Sleep(40 * time.Second) // the first watermark rounds would repair the writes
		l.cutOff("us")
		l.writeSeveral("put")
		for _, i := range []int{0, 2} {
			l.c.crash(i, 0)
			l.must(l.c.start(i))
		}
		l.cutOff("")
	},
}

func (l *lagCluster) writeWhileBlocked(kind string) {
	l.blockData(l.crossesRegions)
	l.writeSeveral(kind)
}

func (l *lagCluster) writeSeveral(kind string) {
	var writers sync.WaitGroup
	for range 16 {
		writers.Go(func() { l.write(0, kind) })
	}
	writers.Wait()
}

// TestReplicationLagPaths checks that each write path holds the bound back, and releases it.
func TestReplicationLagPaths(t *testing.T) {
	long.Test(t)
	for name, scenario := range lagScenarios {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newLagCluster(t, lagLayouts[0], 3, func(m *member) {
					if name == "SkippedHints" {
						m.cfg.HintBytesPerTarget = 1
					}
				})
				scenario(l)
				l.watch(8)
				if _, numLost := l.check("eu"); numLost == 0 {
					t.Fatal("the scenario left no write only in eu")
				}
				l.cutOff("")
				l.set(nil)
				l.awaitHealthyLag()
			})
		})
	}
}

// TestReplicationLagAfterRebalance moves replicas under load.
func TestReplicationLagAfterRebalance(t *testing.T) {
	long.Test(t)
	bubble.Test(t, func(t *testing.T) {
		l := newLagCluster(t, lagLayouts[0], 3, func(*member) {})
		defer l.startLoad(1, lagWriteKinds)()
		operator := newOperator(newInjector(l.c, l.plan, l.c.trace, l.itemPlacement))
		l.must(operator.startRebalance(t.Context(),
			&pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: nodeName(1), Weight: 3}))
		l.watch(6)
		l.awaitHealthyLag()
		if e := l.currentEpoch(); e.Number == 0 || e.Joint() {
			t.Errorf("the lag fell in epoch %d, before the rebalance ended", e.Number)
		}
	})
}

// TestReplicationLagWithHotHint rewrites an item faster than handoff can delete its hint. It also
// checks that the lag is exported.
func TestReplicationLagWithHotHint(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLagCluster(t, lagLayouts[0], 4, func(*member) {})
		l.blockData(func(m message) bool { return l.crossesRegions(m) && m.hasKind("Write") })
		for range 100 {
			time.Sleep(80 * time.Millisecond)
			_, err := l.c.kv(0).Put(t.Context(), &pb.PutRequest{
				Bucket: "plain", Key: &pb.ItemKey{PartitionKey: []byte("hot")},
				Options: &pb.WriteOptions{W: replicaCountLevel(1)},
			})
			l.must(err)
		}
		if lag, _ := l.check("eu"); lag >= healthyLag {
			t.Errorf("the lag is %v", lag)
		}
		scraper := http.Client{Transport: &http.Transport{DialContext: l.c.dialHTTP, DisableKeepAlives: true}}
		reply, err := scraper.Get("http://" + l.c.members[1].cfg.HTTPAddr + "/metrics")
		l.must(err)
		defer reply.Body.Close()
		metrics, err := io.ReadAll(reply.Body)
		l.must(err)
		for _, want := range []string{
			`starling_replication_lag_seconds{source="eu"}`,
			`starling_bucket_replication_lag_seconds{bucket="plain",source="eu"}`,
			`starling_bucket_replication_rpo_seconds{bucket="plain",source="eu"} 60`,
		} {
			if !strings.Contains(string(metrics), want) {
				t.Errorf("the metrics lack %s", want)
			}
		}
	})
}
