package sim

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/paxos"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// rebalanceObserver observes the peer messages and WAL writes of a test cluster during a rebalance.
type rebalanceObserver struct {
	*scriptedCluster
	crashInjector
	in       *injector
	operator *operator
	replicas *replicaTracker

	observerMu     sync.Mutex
	metadataByNode map[int]*peerpb.ClusterDocument // cluster metadata on each node's disk
	shouldFail     func(message) bool              // selects requests to fail; may be nil
}

// leaver is the index of the member that topology changes target; it has no other role. joiner is
// the index of the spare node.
const leaver, joiner = 3, 4

// newRebalanceObserver starts a cluster that crashes nodes at the given steps. Anti-entropy is
// disabled unless the caller requests it, because a rebalance must be correct without it.
func newRebalanceObserver(t *testing.T, withAntiEntropy bool, at ...crashPoint) *rebalanceObserver {
	m := &rebalanceObserver{
		crashInjector: crashInjector{pendingCrashes: at, stepCounts: map[crashPoint]int{}},
		replicas:      newReplicaTracker(), metadataByNode: map[int]*peerpb.ClusterDocument{},
	}
	m.crashInjector.onCrash = m.reloadFromDisk
	m.scriptedCluster = newScriptedCluster(t, 1, m.onMessage, func(c *cluster) {
		m.crashInjector.c = c
		for i, one := range c.members {
			one.disk.onWALEntries = func(entries []walEntry, synced bool) { m.observeWAL(i, entries, synced) }
			if !withAntiEntropy {
				one.cfg.RepairInterval = 0
			}
		}
	})
	m.in = newInjector(m.scriptedCluster.c, m.plan, m.scriptedCluster.c.trace, m.itemPlacement)
	m.operator = newOperator(m.in)
	return m
}

// Rebalance steps that are disk writes rather than messages.
const (
	changeStaged      = "staged"    // an operator's change is staged
	ballotPromised    = "promised"  // a Paxos acceptor promises a ballot for the next epoch
	epochAccepted     = "accepted"  // an epoch is accepted, but not necessarily committed
	rebalanceBegun    = "begun"     // the committed epoch that starts the rebalance
	itemsStreamed     = "pulled"    // items streamed from other nodes
	sourceProgress    = "sourced"   // streaming progress for one source
	rangeStreamed     = "complete"  // a range is fully streamed
	rebalanceEnded    = "ended"     // the rebalance's final epoch is stored as committed
	itemsDropped      = "dropped"   // items that the node no longer owns are deleted
	hintDelivered     = "handed on" // a delivered hint is deleted
	departureFinished = "gone"      // the departed node has nothing left to hand off
)

// rangeDropCheck is the step kind of a ReadMoves at a stable epoch, which a node sends before deleting
// ranges it no longer owns. During a rebalance, the same request checks whether it can commit.
const rangeDropCheck = "ReadMoves to drop"

// rebalanceMessages lists the message kinds of the rebalance protocol.
var rebalanceMessages = []string{
	"PREPARE", "ACCEPT", "PushState", "PullState", "PullRange", "ReadMoves", rangeDropCheck,
}

// onMessage is the cluster's tap. It makes each rebalance request and reply a crash point for its sender,
// just before the message is sent.
func (m *rebalanceObserver) onMessage(msg message) tapAction {
	m.observerMu.Lock()
	garble, epoch := m.shouldFail, epochOf(m.metadataByNode[int(msg.from)])
	m.observerMu.Unlock()
	kind := msg.kind
	if kind == "ReadMoves" && epoch%2 == 0 { // even epochs are stable; odd ones are rebalances
		kind = rangeDropCheck
	}
	if slices.Contains(rebalanceMessages, kind) {
		who := requester
		if msg.isReply {
			who = responder
		}
		m.recordStep(crashPoint{kind: kind, victim: who}, int(msg.from))
	}
	if garble != nil && garble(msg) {
		return failRequest
	}
	return deliver
}

// dropRequests makes the matching requests fail from now on.
func (m *rebalanceObserver) dropRequests(which func(message) bool) {
	m.observerMu.Lock()
	defer m.observerMu.Unlock()
	m.shouldFail = which
}

// observeWAL tracks a node's WAL entries, and reports them as crash points before they are synced.
func (m *rebalanceObserver) observeWAL(node int, entries []walEntry, synced bool) {
	m.replicas.applyWAL(node, entries, synced)
	for _, kind := range m.classifyEntries(node, entries, synced) {
		if !synced {
			m.recordStep(crashPoint{kind: kind, victim: unsyncedLost}, node)
			m.recordStep(crashPoint{kind: kind, victim: unsyncedKept}, node)
		}
	}
}

// Storage keys and key prefixes that identify steps, and the size of the header before each value.
const (
	paxosRecordKey, metadataKey = "mcluster/decision", "mcluster/document"
	itemPrefix, hintPrefix      = 'd', 'h'
	streamProgressPrefix        = "vp"
	streamCompletePrefix        = "vc"
	valueHeaderSize             = 5
)

// classifyEntries returns the rebalance steps that a node's WAL entries represent.
func (m *rebalanceObserver) classifyEntries(node int, entries []walEntry, synced bool) (kinds []string) {
	m.observerMu.Lock()
	defer m.observerMu.Unlock()
	add := func(is bool, kind string) {
		if is && !slices.Contains(kinds, kind) {
			kinds = append(kinds, kind)
		}
	}
	for _, w := range entries {
		switch key := string(w.key); {
		case key == paxosRecordKey && !w.deleted:
			r, err := paxos.DecodeRecord(w.value[valueHeaderSize:])
			add(err == nil && r.Accepted.IsZero(), ballotPromised)
			add(err == nil && !r.Accepted.IsZero(), epochAccepted)
		case key == metadataKey && !w.deleted:
			previous, doc := m.metadataByNode[node], new(peerpb.ClusterDocument)
			if proto.Unmarshal(w.value[valueHeaderSize:], doc) != nil {
				continue
			}
			id := hex.EncodeToString(m.idOf(node))
			add(numStagedChanges(doc) > numStagedChanges(previous), changeStaged)
			add(epochOf(doc) > epochOf(previous) && epochOf(doc)%2 == 1, rebalanceBegun)
			add(epochOf(doc) > epochOf(previous) && epochOf(doc)%2 == 0, rebalanceEnded)
			add(doc.GetDeparted()[id].GetGone() && !previous.GetDeparted()[id].GetGone(), departureFinished)
			if synced {
				m.metadataByNode[node] = doc
			}
		case key[0] == itemPrefix:
			add(!w.deleted, itemsStreamed)
			add(w.deleted, itemsDropped)
		case key[0] == hintPrefix:
			add(w.deleted, hintDelivered)
		case !w.deleted:
			add(key[:2] == streamProgressPrefix, sourceProgress)
			add(key[:2] == streamCompletePrefix, rangeStreamed)
		}
	}
	return kinds
}

func (m *rebalanceObserver) idOf(node int) []byte {
	one := m.crashInjector.c.members[node]
	one.mu.Lock()
	defer one.mu.Unlock()
	return one.id[:]
}

func epochOf(doc *peerpb.ClusterDocument) (newest uint64) {
	for n := range doc.GetEpochs() {
		newest = max(newest, n)
	}
	return newest
}

func numStagedChanges(doc *peerpb.ClusterDocument) (n int) {
	for _, c := range doc.GetStaged() {
		if !c.GetWithdrawn() {
			n++
		}
	}
	return n
}

// reloadFromDisk reloads the tracked state from a crashed node's disk, because its last writes may or
// may not have survived.
func (m *rebalanceObserver) reloadFromDisk(node int) {
	one := m.crashInjector.c.members[node]
	s, err := one.openStore(one.disk.snapshot(100))
	if err == nil {
		err = errors.Join(m.replicas.loadFromStore(node, s, m.keys), m.loadMetadata(node, s), s.Close())
	}
	if err != nil {
		m.Errorf("read the disk of %s: %v", nodeName(node), err)
	}
}

func (m *rebalanceObserver) loadMetadata(node int, s *storage.Store) error {
	raw, err := s.Meta(metadataKey[1:])
	doc := new(peerpb.ClusterDocument)
	m.observerMu.Lock()
	defer m.observerMu.Unlock()
	m.metadataByNode[node] = doc
	return errors.Join(err, proto.Unmarshal(raw, doc))
}

// advanceWatermarks advances each owner's low watermarks to cover all writes so far, as a watermark round
// would. An owner must then retract a partition's watermark before deleting its data.
func (m *rebalanceObserver) advanceWatermarks() {
	ctx := context.Background()
	var through storage.Watermarks
	for _, i := range m.activeNodes() {
		for _, k := range m.keys {
			through.LowWatermark = max(through.LowWatermark, m.state(i, k).MaxHLC())
		}
	}
	for _, i := range m.activeNodes() {
		var watermarks []storage.Watermarks
		for p := range m.plan.Partitions {
			if slices.Contains(m.itemPlacement.layout.Owners(p, 3), ring.NodeID(m.idOf(i))) {
				watermarks = append(watermarks, storage.Watermarks{
					Group: 3, Partition: p, LowWatermark: through.LowWatermark,
				})
			}
		}
		m.must(m.store(i).WatermarkStore().CloseTimestamp(ctx, through.LowWatermark))
		m.must(m.store(i).WatermarkStore().Set(ctx, 3, watermarks))
	}
	time.Sleep(time.Second)
}
