package membership

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// downNodeRetention is how long a Dead or Left node stays in the table.
const downNodeRetention = 24 * time.Hour

// Node is the gossip state of a peer.
type Node struct {
	ID ring.NodeID
	// Meta is the node's latest metadata. It is shared and must not be modified.
	Meta *peerpb.GossipMeta
	// Addr is its gossip address, IP and port.
	Addr string
	// State is Alive, Dead or Left according to gossip alone; see Detector for Suspect. StateSince
	// is when the node entered that state.
	State      State
	StateSince time.Time
	// TooOld is true if the node is running, but its release is too old. Its State is then Dead, so that
	// nothing relies on it. Gossip with it continues, and reveals when it stops or is upgraded.
	TooOld bool
}

// event is a memberlist notification, queued for processing outside memberlist's lock.
type event struct {
	id    ring.NodeID
	meta  *peerpb.GossipMeta
	addr  string
	alive bool
	// wasDown is set if the node went down and came back before the first event was processed. The
	// queue keeps only a node's latest event, so subscribers would otherwise miss the outage.
	wasDown bool
}

// eventQueue queues the latest unprocessed event of each node. Coalescing bounds it by the number
// of nodes, so put never blocks.
type eventQueue struct {
	mu     sync.Mutex
	events map[ring.NodeID]event
	order  []ring.NodeID // keys of events, in order of arrival
	wake   chan struct{} // signals dispatchLoop that events are queued
}

func (b *eventQueue) put(e event) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if last, waiting := b.events[e.id]; waiting {
		e.wasDown = e.alive && (last.wasDown || !last.alive)
	} else {
		b.order = append(b.order, e.id)
	}
	b.events[e.id] = e
	workers.Notify(b.wake)
}

func (b *eventQueue) takeAll() []event {
	b.mu.Lock()
	defer b.mu.Unlock()
	batch := make([]event, len(b.order))
	for i, id := range b.order {
		batch[i] = b.events[id]
	}
	clear(b.events)
	b.order = b.order[:0]
	return batch
}

// dispatchLoop processes the inbox until ctx is done. Each event is applied to the table, then the
// detector, then the subscribers.
func (m *Membership) dispatchLoop(ctx context.Context) {
	sweep := time.NewTicker(time.Hour)
	defer sweep.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-sweep.C:
			m.Table.removeDownNodes(m.opts.Now().Add(-downNodeRetention))
		case <-m.inbox.wake:
			for _, e := range m.inbox.takeAll() {
				if e.wasDown {
					m.apply(event{id: e.id, meta: e.meta, addr: e.addr})
				}
				m.apply(e)
			}
		}
	}
}

func (m *Membership) apply(e event) {
	n := Node{ID: e.id, Meta: e.meta, Addr: e.addr, State: Alive, StateSince: m.opts.Now()}
	switch {
	case e.alive && m.opts.TooOld != nil && m.opts.TooOld(e.meta):
		n.State, n.TooOld = Dead, true
	case e.alive:
	case e.meta.GetLeaving():
		n.State = Left
	default:
		n.State = Dead
	}
	last, known := m.Node(n.ID)
	if known && last.State == n.State {
		n.StateSince = last.StateSince
	}
	switch {
	case n.TooOld && !last.TooOld:
		m.opts.Logger.Warn("gossip: node counts as dead, because its release is too old",
			"node", e.meta.GetAttributes().GetName(), "id", n.ID, "addr", n.Addr, "version", e.meta.GetAttributes().GetVersion())
	case !known || last.State != n.State:
		m.opts.Logger.Info("gossip: node is "+n.State.String(), "node", e.meta.GetAttributes().GetName(), "id", n.ID,
			"addr", n.Addr)
	}
	m.Table.put(n)
	if n.State == Dead && last.State == Alive {
		m.TriggerRejoin() // under load the node may be wrongly declared dead; a rejoin fixes that
	}
	if d := m.opts.Detector; d != nil {
		switch n.State {
		case Alive:
			d.OnGossipAlive(n.ID)
		case Left:
			d.OnGossipLeft(n.ID)
		default:
			d.OnGossipDead(n.ID)
		}
	}
	m.Table.notify(n)
}

// Table is the set of peers known to gossip. A Membership updates it. It is a separate value so
// that its readers can be created before gossip starts.
type Table struct {
	mu          sync.RWMutex
	nodes       map[ring.NodeID]Node
	subscribers []func(Node)
}

// NewTable returns an empty table.
func NewTable() *Table { return &Table{nodes: map[ring.NodeID]Node{}} }

// Node returns the gossip state of a peer and whether the peer is known.
func (t *Table) Node(id ring.NodeID) (Node, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	n, ok := t.nodes[id]
	return n, ok
}

// Nodes returns all known peers sorted by ID, including those that failed or left within the last
// day. It excludes the local node.
func (t *Table) Nodes() []Node {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.SortedFunc(maps.Values(t.nodes), func(a, b Node) int { return a.ID.Compare(b.ID) })
}

func (t *Table) put(n Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.nodes[n.ID] = n
}

// removeDownNodes removes the nodes that failed or left before the given time.
func (t *Table) removeDownNodes(before time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.nodes, func(_ ring.NodeID, n Node) bool {
		return n.State != Alive && !n.TooOld && n.StateSince.Before(before)
	})
}

// Subscribe registers a callback for all table changes. Changes are delivered one at a time, in
// order. The callback may call Membership, but should be fast because it delays later events.
func (t *Table) Subscribe(f func(Node)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.subscribers = append(t.subscribers, f)
}

func (t *Table) notify(n Node) {
	t.mu.RLock()
	subscribers := slices.Clone(t.subscribers)
	t.mu.RUnlock()
	for _, f := range subscribers {
		f(n)
	}
}
