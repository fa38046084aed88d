package coordinator

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/hinted"
	background "github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// scenarioCluster is the cluster on which a scenario runs. Each node uses the production Coordinator,
// storage.Store (on an in-memory disk), clock, ring epoch and hinted handoff. The scenario controls
// only the network and the nodes' reported health.
//
// It runs in a synctest bubble. A message to node nK takes K milliseconds, so that no two events
// coincide and scenarios are deterministic.
type scenarioCluster struct {
	t                 *testing.T
	replicationFactor int
	item              causal.ItemKey
	layout            *ring.Layout
	partition         int
	nodes             []*scenarioNode // in the order of the item's preference list
	closeWG           sync.WaitGroup

	mu            sync.Mutex
	blockedLinks  map[[2]*scenarioNode]bool
	deliveryGates map[*scenarioNode]chan struct{}
	versionNames  map[causal.Dot]string
}

// scenarioNode is a simulated machine, whose disk outlives its processes.
type scenarioNode struct {
	s              *scenarioCluster
	name           string
	id             ring.NodeID
	messageLatency time.Duration // latency of each incoming message

	// Guarded by s.mu.
	fs    *vfs.MemFS
	epoch *ring.Epoch
	down  bool     // unreachable, and reported as down
	proc  *process // nil if the process is dead
}

// process is one incarnation of a node, from startup until it is killed.
type process struct {
	node  *scenarioNode
	store *storage.Store
	clock *causal.Clock
	coord *Coordinator
	dead  chan struct{}

	async asyncAdapter

	acks, crashAfterAcks int // guarded by node.s.mu; a crashAfterAcks of 0 means never
}

var (
	errConnRefused = errors.New("connection refused")
	errProcessDied = errors.New("the process died")
)

// itemName is the key of a scenario's only item. Nodes are numbered in the order of its preference
// list.
const itemName = "cart"

func newScenarioCluster(t *testing.T, nodes, n int) *scenarioCluster {
	t.Helper()
	s := &scenarioCluster{
		t: t, replicationFactor: n, item: causal.ItemKey{Bucket: 1, Partition: []byte(itemName)},
		blockedLinks:  map[[2]*scenarioNode]bool{},
		deliveryGates: map[*scenarioNode]chan struct{}{}, versionNames: map[causal.Dot]string{},
	}
	var members []ring.Member
	for i := range nodes {
		members = append(members, ring.Member{ID: ring.NodeID{byte(i + 1)}, Zone: "z", Weight: 1})
	}
	layout, err := ring.Plan(ring.PlanInput{Members: members, Partitions: scenarioPartitions, Replicas: min(nodes, 5), Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	s.layout = layout
	s.partition = layout.PartitionOf(ring.TokenOf(s.item.Bucket, s.item.Partition))
	for i, id := range layout.Guardians(s.partition, nodes) {
		node := &scenarioNode{
			s: s, name: fmt.Sprintf("n%d", i+1), id: id, messageLatency: time.Duration(i+1) * time.Millisecond,
			fs: vfs.NewCrashableMem(), epoch: ring.Genesis(layout),
		}
		s.nodes = append(s.nodes, node)
		node.start()
	}
	t.Cleanup(s.close)
	return s
}

func (s *scenarioCluster) close() {
	for _, n := range s.nodes {
		if p := n.process(); p != nil {
			p.close()
		}
	}
	s.closeWG.Wait()
}

// start starts a new process from the node's disk.
func (n *scenarioNode) start() {
	store, err := storage.Open(storage.Options{Dir: "/data", FS: n.fs, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		n.s.t.Fatal(err)
	}
	p := &process{
		node: n, store: store, dead: make(chan struct{}),
		clock: causal.NewClock(time.Now, 500*time.Millisecond, store.HLCBound()),
	}
	p.clock.RaiseBound(causal.MaxHLC)
	store.UseClock(p.clock)
	p.coord = newTestCoordinator(testOptions{Cluster: p.clusterView(), Replicas: p.replicas()})
	n.s.mu.Lock()
	n.proc, n.down = p, false
	n.s.mu.Unlock()
}

// kill simulates a power loss: the process dies, its in-flight messages are lost, and the disk
// keeps only synced data.
func (n *scenarioNode) kill() {
	n.s.mu.Lock()
	p := n.proc
	n.proc, n.down = nil, true
	n.fs = n.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 0, RNG: rand.New(rand.NewPCG(1, 1))})
	n.s.mu.Unlock()
	close(p.dead)
	n.s.closeWG.Go(p.close) // asynchronous, because kill may be called within a request
}

func (p *process) close() {
	p.coord.Close()
	p.async.running.Wait()
	if err := p.store.Close(); err != nil {
		p.node.s.t.Error(err)
	}
}

func (n *scenarioNode) process() *process {
	n.s.mu.Lock()
	defer n.s.mu.Unlock()
	return n.proc
}

func (n *scenarioNode) isDown() bool {
	n.s.mu.Lock()
	defer n.s.mu.Unlock()
	return n.down
}

func (n *scenarioNode) currentEpoch() *ring.Epoch {
	n.s.mu.Lock()
	defer n.s.mu.Unlock()
	return n.epoch
}

func (p *process) died() bool {
	select {
	case <-p.dead:
		return true
	default:
		return false
	}
}

func (s *scenarioCluster) node(id ring.NodeID) *scenarioNode {
	for _, n := range s.nodes {
		if n.id == id {
			return n
		}
	}
	s.t.Fatalf("no node %v", id)
	return nil
}

func (p *process) clusterView() *fakeClusterView {
	s := p.node.s
	return &fakeClusterView{
		self:  p.node.id,
		epoch: p.node.currentEpoch,
		health: func(id ring.NodeID) Health {
			if s.node(id).isDown() {
				return Down
			}
			return Up
		},
		latency: func(id ring.NodeID) time.Duration { return s.node(id).messageLatency },
	}
}

// call simulates an RPC to a node. A dead process can neither send nor reply.
func (p *process) call(ctx context.Context, to *scenarioNode, handle func(*process) error) error {
	if p.died() {
		return errProcessDied
	}
	if to == p.node {
		return handle(p)
	}
	if err := p.node.s.simulateDelivery(ctx, p.node, to); err != nil {
		return err
	}
	err := errConnRefused
	if target := to.process(); target != nil {
		err = handle(target)
	}
	if p.node.s.isLinkBlocked(to, p.node) {
		<-ctx.Done()
		return ctx.Err()
	}
	return err
}

func (s *scenarioCluster) simulateDelivery(ctx context.Context, from, to *scenarioNode) error {
	s.mu.Lock()
	down, blocked, gate := to.down, s.blockedLinks[[2]*scenarioNode{from, to}], s.deliveryGates[to]
	s.mu.Unlock()
	if down {
		return errConnRefused
	}
	if blocked {
		<-ctx.Done()
		return ctx.Err()
	}
	if gate != nil {
		select {
		case <-gate:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	select {
	case <-time.After(to.messageLatency):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *scenarioCluster) isLinkBlocked(from, to *scenarioNode) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.blockedLinks[[2]*scenarioNode{from, to}]
}

func (p *process) replicas() *fakeReplicas {
	s := p.node.s
	return &fakeReplicas{
		createVersion: p.createLocalVersion,
		write: p.async.wrapWrite(func(ctx context.Context, id ring.NodeID, req WriteRequest) error {
			if err := p.call(ctx, s.node(id), func(to *process) error { return to.write(ctx, req) }); err != nil {
				return err
			}
			return p.recordAck(ctx)
		}),
		read: p.async.wrapRead(func(ctx context.Context, id ring.NodeID, req ReadRequest) (reply ReadReply, err error) {
			err = p.call(ctx, s.node(id), func(to *process) error {
				reply, err = to.read(ctx, req)
				return err
			})
			return reply, err
		}),
		storeHint: func(ctx context.Context, item causal.ItemKey, owner ring.NodeID, epoch uint64) error {
			return p.call(ctx, p.node, func(*process) error {
				return p.store.HintStore().Add(ctx, storageKey(item), storage.NodeID(owner), epoch)
			})
		},
	}
}

// recordAck counts an acknowledgment to p's coordinator, and kills p when the count reaches crashAfterAcks.
func (p *process) recordAck(ctx context.Context) error {
	s := p.node.s
	s.mu.Lock()
	p.acks++
	dies := p.crashAfterAcks > 0 && p.acks == p.crashAfterAcks
	s.mu.Unlock()
	if !dies {
		return nil
	}
	p.node.kill()
	<-ctx.Done()
	return errProcessDied
}

func storageKey(item causal.ItemKey) storage.Key {
	return storage.Key{Bucket: item.Bucket, Token: uint64(ring.TokenOf(item.Bucket, item.Partition)), Partition: item.Partition}
}

func (p *process) createLocalVersion(ctx context.Context, req CreateVersionRequest) (CreatedVersion, error) {
	if p.died() {
		return CreatedVersion{}, errProcessDied
	}
	put := storage.PutRequest{Key: storageKey(req.Item), Policy: req.Policy, Write: req.Write, Sync: req.Sync,
		Epoch: req.Epoch}
	if !req.HintFor.IsZero() {
		put.FallbackFor = []storage.NodeID{storage.NodeID(req.HintFor)}
	}
	for _, id := range req.HintTargets {
		put.HintTargets = append(put.HintTargets, storage.NodeID(id))
	}
	res, commit, err := p.store.Put(ctx, put)
	if err != nil {
		return CreatedVersion{}, err
	}
	if !res.AlreadyApplied {
		p.node.s.nameVersion(res.Version.Dot, p.node)
	}
	durable := p.async.wrapWait(func(ctx context.Context) error {
		if err := commit.Wait(ctx); err != nil {
			return err
		}
		return p.recordAck(ctx)
	})
	return CreatedVersion{State: res.State, Version: res.Version, IsDuplicate: res.AlreadyApplied,
		NotifyWhenDurable: durable}, nil
}

func (p *process) write(ctx context.Context, req WriteRequest) error {
	if err := p.checkRequestEpoch(req.Epoch, req.Group); err != nil {
		return err
	}
	if err := p.clock.Observe(req.State.MaxHLC()); err != nil {
		return err
	}
	return p.store.Merge(ctx, []storage.MergeRequest{{
		Key: storageKey(req.Item), Policy: req.Policy, State: req.State, FallbackFor: storage.NodeID(req.HintFor),
		Sync: req.Sync, Epoch: req.Epoch,
	}})[0]
}

func (p *process) read(ctx context.Context, req ReadRequest) (ReadReply, error) {
	if err := p.checkRequestEpoch(req.Epoch, req.Group); err != nil {
		return ReadReply{}, err
	}
	state, err := p.store.Get(ctx, storageKey(req.Item))
	reply := ReadReply{Digest: state.Digest()}
	if !req.DigestOnly {
		reply.State = state
	}
	return reply, err
}

// checkRequestEpoch returns an error if this node, at its current ring epoch, must reject a
// request. planned is the ring epoch that the coordinator used to choose the request's replicas.
func (p *process) checkRequestEpoch(planned uint64, n int) error {
	epoch := p.node.currentEpoch()
	if v := epoch.Fence(planned, p.node.s.partition, n); v != ring.Serve {
		return fmt.Errorf("%v: planned at epoch %d, this node is at %d", v, planned, epoch.Number)
	}
	return nil
}

// nameVersion assigns a version its name in scenario output, such as v2@n1: its sequence number and
// the node that created it.
func (s *scenarioCluster) nameVersion(d causal.Dot, by *scenarioNode) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.versionNames[d] = fmt.Sprintf("v%d@%s", len(s.versionNames)+1, by.name)
}

func (s *scenarioCluster) versionName(d causal.Dot) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.versionNames[d]
}

// hintSender delivers a process's hints and reports each delivery to a callback.
type hintSender struct {
	p          *process
	onDelivery func(target *scenarioNode, state causal.State, err error)
}

func (h hintSender) Responsive(id ring.NodeID) bool   { return h.FullyHealthy(id) }
func (h hintSender) FullyHealthy(id ring.NodeID) bool { return !h.p.node.s.node(id).isDown() }
func (h hintSender) Name(id ring.NodeID) string       { return id.String() }
func (h hintSender) RingChangedSince(uint64) bool     { return false }
func (h hintSender) OwnersChanged(storage.Hint) bool  { return false }

func (h hintSender) IsLocalOwner(storage.Key) bool {
	n := h.p.node
	return n.currentEpoch().Base.IsOwner(n.s.partition, n.s.replicationFactor, n.id)
}

func (h hintSender) Send(ctx context.Context, target ring.NodeID, batch []hinted.Handoff) []error {
	p, s := h.p, h.p.node.s
	errs := make([]error, len(batch))
	for i, item := range batch {
		req := WriteRequest{
			Item: s.item, Group: s.replicationFactor, State: item.State, Sync: true,
			Epoch: p.node.currentEpoch().Number,
		}
		errs[i] = p.call(ctx, s.node(target), func(to *process) error { return to.write(ctx, req) })
		h.onDelivery(s.node(target), item.State, errs[i])
	}
	return errs
}

// replayHints runs hinted handoff to the nodes that are up, and invokes the callback for each delivery.
func (p *process) replayHints(onDelivery func(target *scenarioNode, state causal.State, err error)) {
	sender := hintSender{p, onDelivery}
	r := hinted.New(hinted.Options{
		Store: p.store.HintStore(), Members: sender, Sender: sender,
		Budget: background.New(background.Settings{Now: time.Now}),
		Now:    time.Now, Rand: rand.New(rand.NewPCG(1, 2)), Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithTimeout(p.node.s.t.Context(), 50*time.Millisecond) // one pass, no retry
	defer cancel()
	r.Run(ctx)
}

// scenarioPartitions keeps the size of an epoch's tables (partitions times ring.MaxReplicas) below
// 128, so that it encodes as a one-byte varint.
const scenarioPartitions = 16

// epochAt returns the epoch with the given number, as if a rebalance of all partitions had been
// aborted at epoch changed. The owners are the same, but requests planned before that epoch are
// stale. If changed is zero, no partition has ever moved. The epoch is built from its encoding,
// because reaching such numbers would take many rebalances.
func (s *scenarioCluster) epochAt(number, changed uint64) *ring.Epoch {
	const head, tail = 3, 4 // in bytes: format, kind and number; two run-length-encoded zero tables
	const cells = scenarioPartitions * ring.MaxReplicas
	genesis := ring.AppendEpoch(nil, ring.Genesis(s.layout))
	b := binary.AppendUvarint(genesis[:head-1:head-1], number)
	b = append(b, genesis[head:len(genesis)-tail]...)
	b = binary.AppendUvarint(append(b, cells), changed)
	epoch, err := ring.DecodeEpoch(append(b, cells, 0))
	if err != nil {
		s.t.Fatal(err)
	}
	return epoch
}
