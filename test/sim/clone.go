package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/node"
)

// The schedule of a Clone fault. No other fault is active before cloneQuietUntil, so that the peers
// can reach both processes. A clone that they admit has rebuilt its replicas by cloneRaceStart.
const (
	cloneStart      = 500 * time.Millisecond
	cloneQuietUntil = 3 * time.Second
	cloneRaceStart  = 11 * time.Second
	cloneEnd        = 14 * time.Second
)

// cloneHost is the host that runs a clone. No plan has that many nodes.
const cloneHost hostID = 98

// addClone starts a copy of a running node, and adds sessions that race each other through the node's
// address. The plan must have a linearizable bucket.
func (p *Plan) addClone(rng *rand.Rand) {
	nodes := []int{rng.IntN(p.Nodes)}
	p.Faults = slices.DeleteFunc(p.Faults, func(f Fault) bool { return f.At < cloneQuietUntil && f.Kind != StalledRangeDrop })
	p.Faults = append(p.Faults, Fault{Kind: Clone, At: cloneStart, Duration: cloneEnd - cloneStart, Nodes: nodes})
	for range 3 {
		p.Sessions = append(p.Sessions, Session{
			Bucket: linearBucket, Strict: true, R: 2, W: 2, Nodes: nodes, From: cloneRaceStart, Until: cloneEnd,
			ThinkTime: 10 * time.Millisecond, Timeout: time.Second, MaxAttempts: 1,
			ActionWeights: [numActions]int{compareAndSet: 1},
		})
	}
}

// newClone returns a member on cloneHost with a copy of node i's disk and settings. It is not started.
func (c *cluster) newClone(i int, rng *rand.Rand) (*member, error) {
	original := c.members[i]
	m := &member{
		host: cloneHost, cfg: original.cfg, clock: newWallClock(ClockSkew{}), disk: newDisk(rng),
		rand: newSeededReader(rand.New(rand.NewPCG(rng.Uint64(), rng.Uint64()))),
	}
	m.listenOnHost()
	m.disk.replace(original.disk.snapshot(100))
	var err error
	m.conn, err = c.connect(m.cfg.ClientAddr)
	return m, err
}

// runningClone is a copy of node i that clients reach if it is ready.
type runningClone struct {
	original int
	node     *node.Node
	conn     *grpc.ClientConn
}

// clientConn returns a connection to node i. Like a load balancer, it alternates between the node and
// a clone that reports itself as ready.
func (c *cluster) clientConn(i int) *grpc.ClientConn {
	if clone := c.clone.Load(); clone != nil && clone.original == i && clone.node.NotReady() == "" &&
		c.numCloneChoices.Add(1)%2 == 0 {
		return clone.conn
	}
	return c.members[i].conn
}

// startClone runs a copy of a node until the fault is healed, and restarts it as a supervisor would.
func (in *injector) startClone(ctx context.Context, f Fault) (heal func()) {
	// A copy of a node that is down is a disk rollback, so no transaction step may crash the original.
	release := in.holdDown(f.Nodes, func(int) bool { return true })
	if release == nil {
		return nil
	}
	m, err := in.c.newClone(f.Nodes[0], in.plan.rng("clone"))
	if err != nil {
		in.trace.add(cloneHost, "failed to clone: %v", err)
		release()
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	var supervisor sync.WaitGroup
	supervisor.Go(func() {
		_ = sleep(ctx, (cloneQuietUntil-cloneStart)/2)
		release()
	})
	supervisor.Go(func() {
		for more := true; more; more = sleep(ctx, time.Second) == nil {
			in.trace.add(cloneHost, "the clone has ended: %v", in.c.runClone(ctx, m, f.Nodes[0]))
		}
	})
	return func() {
		cancel()
		supervisor.Wait()
		_ = m.conn.Close()
	}
}

// runClone starts m, and returns when it has stopped or ctx is done.
func (c *cluster) runClone(ctx context.Context, m *member, original int) error {
	n, err := c.startNode(m)
	if err != nil {
		return err
	}
	c.clone.Store(&runningClone{original: original, node: n, conn: m.conn})
	defer c.clone.Store(nil)
	defer c.collectMetrics(n)
	select {
	case <-n.Done():
		return n.Err()
	case <-ctx.Done():
		c.network.DisconnectHost(m.cfg.GossipAddr)
		m.crashes.Add(1)
		return errors.Join(ctx.Err(), n.Close(ctx))
	}
}
