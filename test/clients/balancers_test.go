//go:build unix

package clients

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// balancedLoad makes calls through one load balancer, and holds a lease.
type balancedLoad struct {
	user
	name   string
	holder *call
	rounds atomic.Int64
}

// TestShippedBalancers kills, pauses and restarts nodes behind the configurations in deploy/proxies. No call
// may fail, and no lease may be lost.
func TestShippedBalancers(t *testing.T) {
	long.Test(t)
	t.Parallel() // it mostly waits
	processes, apis := proctest.StartWithAPI(t, proctest.Options{
		Nodes: 3, Args: []string{"--partitions", "16", "--api-shutdown-delay", "3s"},
	})
	processes.WaitReady()
	c := &cluster{Cluster: processes, apis: apis, reference: processes.Client()}
	c.createSumBuckets(t)
	urls := map[string]string{"nginx": c.StartProxy("nginx", apis), "haproxy": c.StartProxy("haproxy", apis)}
	var loads []*balancedLoad
	for library := range driverCommands {
		d := startDriver(t, root, library)
		for balancer, url := range urls {
			l := &balancedLoad{user: d.open(t, fields{"discover": false}, url), name: library + " behind " + balancer}
			l.holder = l.start("lease", fields{"name": l.name, "options": fields{"ttl_ms": 15_000}})
			l.holder.await(t, "held", "")
			loads = append(loads, l)
		}
	}
	runBehindBalancers(t, c, loads)
	for _, l := range loads {
		t.Logf("%s: %d rounds", l.name, l.rounds.Load())
		l.equal(l.name+": events of the lease", len(l.holder.eventsSoFar()), 1)
	}
}

func runBehindBalancers(t *testing.T, c *cluster, loads []*balancedLoad) {
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for _, l := range loads {
		running.Go(func() {
			for workers.Sleep(ctx, 500*time.Millisecond) {
				if err := callEachKind(l.user, uniqueName(), 10*time.Second); err != nil {
					t.Errorf("%s, at %s: %v", l.name, time.Now().Format(time.TimeOnly), err)
				}
				l.rounds.Add(1)
			}
		})
	}
	awaitProgress := func(phase string) {
		t.Log(time.Now().Format(time.TimeOnly), phase)
		var before []int64
		for _, l := range loads {
			before = append(before, l.rounds.Load())
		}
		for i, l := range loads {
			c.Within(proctest.WaitTimeout, l.name+" makes calls "+phase, func() bool { return l.rounds.Load() >= before[i]+2 })
		}
	}
	awaitProgress("at the start")
	c.Kill9(0)
	awaitProgress("with a node killed")
	c.Restart(0)
	c.WaitReady()
	c.Suspend(1)
	pause := time.After(25 * time.Second)
	awaitProgress("with a node paused")
	<-pause
	c.Resume(1)
	c.WaitReady()
	for i := range c.Size() {
		c.Terminate(proctest.WaitTimeout, i)
		awaitProgress("with a node stopped")
		c.Restart(i)
		c.WaitReady()
	}
	awaitProgress("at the end")
}
