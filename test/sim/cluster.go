package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/history"
)

// cluster holds the nodes, network and disks of a run. Its methods may be called from any goroutine
// in the synctest bubble.
type cluster struct {
	trace   *trace
	network *memnet.Network
	tap     tap // may be nil; must be set before the first dial
	stalls  rebalanceStalls
	batches batchCounts
	archive *memarchive.Backend
	members []*member
	regions Regions
	// bottlenecks holds both directions of the thin link, if the plan has one.
	bottlenecks []*memnet.Bottleneck
	// memoryLimit applies to each node. Zero means no limit.
	memoryLimit config.Bytes
	// maxLatchesPerPart splits batches, which never meet a busy latch in fake time.
	maxLatchesPerPart int
	sloppyReads       sloppyReads
	headers           headerChecker
	// api serves the API port of the members that have one. It may be nil.
	api func(*node.APIBackend) http.Handler
	// onDeparted, if set, is called for a node that has stopped after leaving the cluster, while it still
	// has its disk. It reports whether the node should start again.
	onDeparted func(i int, n *node.Node) (restart bool)
	// stepFaults is nil until a transaction workload starts.
	stepFaults atomic.Pointer[txnStepFaults]
	// late is nil unless the run has a workload of late attempts.
	late atomic.Pointer[lateWorkload]
	// clone is nil unless a copy of a node is running. See clientConn for numCloneChoices.
	clone           atomic.Pointer[runningClone]
	numCloneChoices atomic.Uint64

	// coverage, if set, receives the metrics of the instances that have closed.
	coverage *history.Coverage
}

// member holds the state of one node that persists across restarts.
type member struct {
	host        hostID
	cfg         config.Config
	clock       *wallClock
	disk        *disk
	rand        *seededReader
	archiveConn archiveLink
	conn        *grpc.ClientConn // client connection; survives restarts
	// firstDataKey, if set, replaces the data keys in cfg for the next start only.
	firstDataKey atomic.Pointer[string]
	// lastDataKey is the key file of the last successful start, or nil before the first one.
	lastDataKey atomic.Pointer[string]
	// needsOperator is true if the last start failed with an error that rules out a successful restart.
	needsOperator atomic.Bool

	mu   sync.Mutex
	node *node.Node // nil while the node is down
	// starting is true while the node starts up.
	starting bool
	crashes  atomic.Int64
	// inactive is true if the node should not run: it is a spare, has left, or is permanently lost.
	inactive bool
	// hasLeft is true if the node stopped after leaving the cluster and its disk is unchanged since.
	hasLeft bool
	// id is the node ID stored on the disk, or zero if the disk is empty.
	id      ring.NodeID
	closing sync.WaitGroup // tracks the shutdown of crashed instances
}

// dataDir is the data directory of every node.
const dataDir = "/data"

func newCluster(p *Plan, t *trace) (*cluster, error) {
	c := &cluster{trace: t, archive: memarchive.New(), memoryLimit: p.MemoryLimit, maxLatchesPerPart: p.MaxLatchesPerPart}
	if p.hasFault(StalledRangeDrop) || p.hasFault(StalledTransfer) || p.hasBatches() { // a tap decodes every message
		c.tap = func(m message) tapAction {
			c.batches.count(m)
			return c.stalls.tap(m)
		}
	}
	c.network = memnet.New(memnet.Options{
		MinLatency: 200 * time.Microsecond, MaxLatency: 800 * time.Microsecond, LossProbability: p.GossipLoss,
		DuplicateProbability: p.GossipDuplicate,
		Rand:                 p.rng("network"), Intercept: c.tapFilters,
	})
	c.setRegions(p.Regions)
	for i := range p.maxNodes() {
		m := &member{
			inactive: i >= p.Nodes,
			host:     hostID(i), cfg: config.Default(),
			clock: newWallClock(p.Clocks[i]), disk: newDisk(p.rng("disk", i)),
			rand: newSeededReader(p.rng("node", i)),
		}
		m.cfg.Name, m.cfg.Cluster, m.cfg.Dir = nodeName(i), "sim", dataDir
		m.listenOnHost()
		m.cfg.InsecurePrivate = true
		m.cfg.Join = []string{hostIP(0) + ":7402", hostIP(1) + ":7402"}
		m.cfg.BootstrapExpect = p.Nodes
		m.cfg.Partitions = p.Partitions
		if p.Zones != nil {
			m.cfg.Zone = p.Zones[i]
		}
		// A tap could fail a compressed request only by resetting its connection.
		m.cfg.PeerCompression = !p.hasFault(StalledRangeDrop) && !p.hasFault(StalledTransfer)
		m.cfg.CacheBytes, m.cfg.MemTableBytes, m.cfg.ItemCacheBytes = 1<<20, config.Bytes(p.MemTableBytes), 1<<20
		if p.SummarizesItems {
			m.cfg.ItemCacheBytes = 3 << 20
		} else if p.hasLargeItemCache() {
			m.cfg.ItemCacheBytes = 16 << 20 // the smaller cache admits no linearizable item
		}
		m.cfg.DrainTimeout = 5 * time.Second
		if m.cfg.RepairInterval = p.RepairInterval; p.RepairInterval == 0 {
			m.cfg.ScrubRate = 0 // scrubbing rebuilds leaves, which would hide bugs in them
		}
		if p.hasCorruption() {
			m.cfg.ScrubInterval = scrubInterval
		}
		m.cfg.HintBytesPerTarget = cmp.Or(p.HintBytesPerTarget, m.cfg.HintBytesPerTarget)
		m.cfg.MaxSiblings = p.MaxSiblings
		m.cfg.TransferRate = cmp.Or(p.TransferRate, m.cfg.TransferRate)
		m.cfg.Archive, m.cfg.ArchiveKey = "memory", archiveKey
		m.setDataKeys(p, i)
		var err error
		if m.conn, err = c.connect(m.cfg.ClientAddr); err != nil {
			return nil, err
		}
		c.members = append(c.members, m)
	}
	if p.Scarcity != nil {
		c.applyScarcity(p.Scarcity)
	}
	return c, nil
}

// listenOnHost sets the addresses of m's ports.
func (m *member) listenOnHost() {
	ip := m.host.ip()
	m.cfg.ClientAddr, m.cfg.PeerAddr, m.cfg.GossipAddr, m.cfg.HTTPAddr = ip+":7400", ip+peerPort, ip+":7402", ip+":7403"
}

func hostIP(i int) string   { return fmt.Sprintf("10.0.0.%d", i+1) }
func nodeName(i int) string { return fmt.Sprintf("n%d", i+1) }

// connect returns a client connection with a short reconnect backoff.
func (c *cluster) connect(addr string) (*grpc.ClientConn, error) {
	params := grpc.ConnectParams{MinConnectTimeout: 2 * time.Second}
	params.Backoff.BaseDelay, params.Backoff.MaxDelay, params.Backoff.Multiplier = 50*time.Millisecond, 500*time.Millisecond, 1.6
	return grpc.NewClient("passthrough:///"+addr,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithConnectParams(params),
		grpc.WithContextDialer(c.dialClient))
}

func (c *cluster) dialClient(ctx context.Context, addr string) (net.Conn, error) {
	return c.network.DialTCP(ctx, clientHost.ip(), addr)
}

func (c *cluster) dialHTTP(ctx context.Context, _, addr string) (net.Conn, error) {
	return c.network.DialTCP(ctx, clientHost.ip(), addr)
}

// start starts a node that is down.
func (c *cluster) start(i int) error {
	m := c.members[i]
	m.mu.Lock()
	if m.node != nil || m.starting {
		m.mu.Unlock()
		return errors.New("node is already running or starting")
	}
	m.starting = true
	m.mu.Unlock()
	// Start without the mutex: startup waits for the disk in simulated time.
	n, err := c.startNode(m)
	m.needsOperator.Store(node.NeedsOperator(err))
	m.mu.Lock()
	defer m.mu.Unlock()
	m.node, m.starting = n, false
	if err == nil {
		m.id = n.ID()
		c.trace.add(m.host, "started")
	}
	return err
}

func (c *cluster) startNode(m *member) (*node.Node, error) {
	transport, err := c.network.ListenGossip(m.cfg.GossipAddr)
	if err != nil {
		return nil, err
	}
	crashes, cfg, fs := m.crashes.Load(), m.nextConfig(), m.disk.open()
	if cfg.DataKey != "" {
		fs.mount.onFirstWrite = func(path string, b []byte) { c.headers.check(m.host, path, b) }
	}
	n, err := node.Start(context.Background(), node.Options{
		Config: cfg, FS: fs, Now: m.clock.now, Rand: m.rand, MemoryLimit: c.memoryLimit, API: c.api,
		MaxChunkItems:       4, // so that the simulation's small leaves are logged
		MinCachedDeadItems:  1, // so that queries cache its short runs of tombstones
		MaxLatchesPerPart:   c.maxLatchesPerPart,
		OnSloppyRead:        c.sloppyReads.record,
		WrapForwarded:       c.wrapForwarded(m),
		TransactionObserver: stepObserver{c, m, crashes},
		Listen:              func(_, addr string) (net.Listener, error) { return c.network.ListenTCP(addr) },
		Dial:                c.dialer(m),
		OpenArchive: func(string, store.Options) (*store.Store, error) {
			return m.archiveConn.open(c.archive.Store(), func() bool { return m.crashes.Load() != crashes }), nil
		},
		GossipTransport: transport, Logger: slog.New(slog.NewTextHandler(c.trace.writer(m.host), &slog.HandlerOptions{
			Level: slog.LevelInfo, ReplaceAttr: dropTime,
		})),
	})
	if err != nil {
		return nil, errors.Join(err, transport.Shutdown())
	}
	c.recordDataKey(m, cfg.DataKey)
	return n, nil
}

// dialer returns the dial function for one instance of a node. Dials fail once the instance has
// crashed, because it could otherwise replicate writes that its disk has lost.
func (c *cluster) dialer(m *member) func(context.Context, string) (net.Conn, error) {
	run := m.crashes.Load()
	return func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := c.network.DialTCP(ctx, m.host.ip(), addr)
		if err == nil && m.crashes.Load() != run { // a later crash breaks the connection
			return nil, errors.Join(net.ErrClosed, conn.Close())
		}
		return conn, err
	}
}

// dropTime removes the timestamp from log records; the trace adds its own.
func dropTime(groups []string, a slog.Attr) slog.Attr {
	if len(groups) == 0 && a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
}

// crash simulates a power failure: peers are not notified, and keep percent of the unsynced data
// survives. It returns false if the node is already down.
func (c *cluster) crash(i, keep int) bool {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.node
	if n == nil {
		return false
	}
	m.node = nil
	m.crashes.Add(1)
	c.network.DisconnectHost(m.cfg.GossipAddr)
	m.disk.crash(keep)
	// The old instance is now detached from the network and disk. Close it in the background.
	m.closing.Go(func() {
		expiredCtx, cancel := context.WithDeadline(context.Background(), time.Unix(0, 0))
		defer cancel()
		_ = n.Close(expiredCtx)
		c.collectMetrics(n)
	})
	return true
}

// stop shuts a node down gracefully. It returns false if the node is already down.
func (c *cluster) stop(i int) bool {
	m := c.members[i]
	m.mu.Lock()
	n := m.node
	m.node = nil
	m.mu.Unlock()
	if n == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), m.cfg.DrainTimeout)
	defer cancel()
	_ = n.Close(ctx) // any error is already in the node's log
	c.collectMetrics(n)
	return true
}

// reapIfStopped cleans up a node that stopped on its own and returns the cause, or nil if it did not stop.
// Unsynced data is discarded, because a failing disk may have dropped it.
func (c *cluster) reapIfStopped(i int) error {
	m := c.members[i]
	m.mu.Lock()
	n := m.node
	m.mu.Unlock()
	if n == nil {
		return nil
	}
	select {
	case <-n.Done():
	default:
		return nil
	}
	err := n.Err()
	mayRenew := errors.Is(err, node.ErrDeparted) || errors.Is(err, node.ErrRebuild) || errors.Is(err, node.ErrDamaged)
	if c.onDeparted != nil && mayRenew && c.onDeparted(i, n) {
		err = errors.New("node restarts after its departure")
	}
	c.crash(i, 0)
	if err == nil {
		err = errors.New("node stopped without an error")
	}
	return err
}

// runningNode returns node i, or nil if it is down.
func (c *cluster) runningNode(i int) *node.Node {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.node
}

// isInactive reports whether node i should stay down.
func (c *cluster) isInactive(i int) bool {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.inactive
}

// activeNodes returns the indexes of the nodes that should be running.
func (c *cluster) activeNodes() (out []int) {
	for i, m := range c.members {
		m.mu.Lock()
		if !m.inactive {
			out = append(out, i)
		}
		m.mu.Unlock()
	}
	return out
}

func (c *cluster) kv(i int) pb.KVClient         { return pb.NewKVClient(c.clientConn(i)) }
func (c *cluster) admin(i int) pb.ClusterClient { return pb.NewClusterClient(c.members[i].conn) }

// status returns node i's local view of the cluster.
func (c *cluster) status(i int) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return c.admin(i).Status(ctx, &pb.StatusRequest{Local: true})
}

// awaitReady waits until the nodes in want see each other as alive and ready.
func (c *cluster) awaitReady(limit time.Duration, want []int) error {
	deadline := time.Now().Add(limit)
	for {
		why := c.notReadyReason(want)
		if why == "" {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("after %v the cluster is not ready: %s", limit, why)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (c *cluster) notReadyReason(want []int) string {
	for _, i := range want {
		st, err := c.status(i)
		if err != nil {
			return fmt.Sprintf("%s: %v", nodeName(i), err)
		}
		ready := map[string]bool{}
		for _, n := range st.GetNodes() {
			ready[n.GetName()] = ready[n.GetName()] || n.GetLiveness() == pb.Liveness_LIVENESS_ALIVE && n.GetReady()
		}
		for _, j := range want {
			if !ready[nodeName(j)] {
				return fmt.Sprintf("%s does not see %s ready", nodeName(i), nodeName(j))
			}
		}
	}
	return ""
}

// pendingHints returns the number of pending hints on each node that has any.
func (c *cluster) pendingHints(want []int) (map[string]int, error) {
	left := map[string]int{}
	for _, i := range want {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		resp, err := c.admin(i).Hints(ctx, &pb.HintsRequest{Local: true})
		cancel()
		if err != nil {
			return nil, err
		}
		for _, h := range resp.GetHints() {
			left[nodeName(i)] += int(h.GetItems())
		}
	}
	return left, nil
}

// close stops all nodes and closes the client connections.
func (c *cluster) close() {
	var stopping sync.WaitGroup
	for i := range c.members {
		stopping.Go(func() { c.stop(i) })
	}
	stopping.Wait()
	for _, m := range c.members {
		m.closing.Wait()
		_ = m.conn.Close()
	}
}

// wallClock is a node's clock, with offset and drift.
type wallClock struct {
	mu     sync.Mutex
	start  time.Time
	offset time.Duration
	drift  float64 // seconds gained per second
}

func newWallClock(c ClockSkew) *wallClock {
	return &wallClock{start: time.Now(), offset: c.Offset, drift: c.Drift}
}

func (w *wallClock) now() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := time.Now()
	return t.Add(w.offset + min(max(time.Duration(w.drift*float64(t.Sub(w.start))), -maxDrift), maxDrift))
}

// jump steps the clock by d.
func (w *wallClock) jump(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.offset += d
}

// seededReader is a random source that is deterministic for a given seed and order of reads.
type seededReader struct {
	mu  sync.Mutex
	rng *rand.Rand
}

var _ io.Reader = (*seededReader)(nil)

func newSeededReader(rng *rand.Rand) *seededReader { return &seededReader{rng: rng} }

func (r *seededReader) Read(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range b {
		b[i] = byte(r.rng.Uint32())
	}
	return len(b), nil
}
