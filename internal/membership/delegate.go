package membership

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/hashicorp/memberlist"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// delegate implements memberlist's callbacks. Most callbacks run under memberlist's node lock. They
// therefore must not call memberlist, block, or take a lock whose holder might block. Instead they
// queue events in Membership.inbox for dispatchLoop.
type delegate Membership

// NodeMeta returns this node's metadata.
func (d *delegate) NodeMeta(int) []byte { return *d.meta.Load() }

// NotifyMsg ignores user messages. All state is carried in node metadata.
func (d *delegate) NotifyMsg([]byte) {}

// GetBroadcasts returns nil, because this package sends no user messages.
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState returns the data that memberlist sends to a peer during a full state sync: the packet
// encryption keys. It returns nil unless all gossip streams use TLS.
func (d *delegate) LocalState(bool) []byte {
	if ciphers := d.transport.keys.current.Load(); ciphers != nil {
		return ciphers.encodedKeys
	}
	return nil
}

// MergeRemoteState learns the packet encryption keys sent by a peer.
func (d *delegate) MergeRemoteState(encodedKeys []byte, _ bool) {
	d.transport.keys.addPeerKeys(encodedKeys)
}

// NotifyAlive is called for each gossip message that announces a node as alive. It validates the
// node; an error makes memberlist ignore the message.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	if n.Name == d.opts.ID.String() {
		if hook := d.testingOnSelfAlive.Load(); hook != nil {
			return (*hook)()
		}
		return nil
	}
	_, err := d.validateNode(n)
	if err != nil {
		d.refusedNodes.record(d.opts.Now())
	}
	return err
}

// NotifyMerge validates a peer's member list during a join. If the list contains a valid node of
// this cluster, the merge proceeds, and NotifyAlive rejects any bad entries individually.
// Otherwise, a single node that is invalid or belongs to another cluster makes the merge fail.
func (d *delegate) NotifyMerge(peers []*memberlist.Node) error {
	var foreignErr error
	for _, n := range peers {
		if n.State == memberlist.StateDead || n.State == memberlist.StateLeft || n.Name == d.opts.ID.String() {
			continue
		}
		meta, err := d.validateNode(n)
		switch {
		case err != nil:
			foreignErr = err
		case len(meta.GetClusterId()) > 0:
			return nil
		}
	}
	if foreignErr != nil {
		d.refusedNodes.record(d.opts.Now())
	}
	return foreignErr
}

// validateNode decodes a node's metadata and checks it with Roster.ValidatePeer.
func (d *delegate) validateNode(n *memberlist.Node) (*peerpb.GossipMeta, error) {
	_, meta, err := decodeNode(n)
	if err != nil {
		return nil, err
	}
	if err := d.opts.Roster.ValidatePeer(meta); err != nil {
		return nil, fmt.Errorf("node %q at %s: %w", meta.GetAttributes().GetName(), n.Address(), err)
	}
	return meta, nil
}

var errMalformedMeta = errors.New("metadata is malformed")

// decodeNode parses a node's ID and metadata, and checks that the metadata carries the same ID.
func decodeNode(n *memberlist.Node) (ring.NodeID, *peerpb.GossipMeta, error) {
	id, err := ring.ParseNodeID(n.Name)
	if err != nil {
		return ring.NodeID{}, nil, err
	}
	meta := &peerpb.GossipMeta{}
	if len(n.Meta) > memberlist.MetaMaxSize || proto.Unmarshal(n.Meta, meta) != nil {
		return ring.NodeID{}, nil, fmt.Errorf("node %s at %s: %w", id, n.Address(), errMalformedMeta)
	}
	if !bytes.Equal(meta.GetAttributes().GetId(), id[:]) {
		return ring.NodeID{}, nil,
			fmt.Errorf("node %s at %s: %w: it contains the id of a different node", id, n.Address(), errMalformedMeta)
	}
	return id, meta, nil
}

// NotifyConflict is called when two addresses claim the same node ID.
func (d *delegate) NotifyConflict(existing, other *memberlist.Node) {
	d.numAddressConflicts.Add(1)
	if existing.Name != d.opts.ID.String() {
		return
	}
	// Another address claims this node's ID. Either this node has changed its address, or another
	// process runs on a copy of its data directory. After an address change, peers ignore the new
	// address until they have declared the old address dead, so this node must keep rejoining.
	d.addrAnnounceRoundsLeft.Store(maxAddrAnnounceRounds)
	workers.Notify(d.addrConflictCh)
	if _, meta, err := decodeNode(other); err == nil {
		select {
		case d.rivalPeerAddrs <- meta.GetAttributes().GetPeerAddr():
		default: // the conflict recurs while both processes run
		}
	}
}

// NotifyJoin queues an event for a node that came up.
func (d *delegate) NotifyJoin(n *memberlist.Node) { d.enqueueEvent(n, true) }

// NotifyUpdate queues a node's new metadata.
func (d *delegate) NotifyUpdate(n *memberlist.Node) { d.enqueueEvent(n, true) }

// NotifyLeave queues an event for a node that failed or left.
func (d *delegate) NotifyLeave(n *memberlist.Node) { d.enqueueEvent(n, false) }

func (d *delegate) enqueueEvent(n *memberlist.Node, alive bool) {
	if n.Name == d.opts.ID.String() {
		published := n.Meta // memberlist replaces the slice, and never writes to it
		d.publishedMeta.Store(&published)
		return
	}
	id, meta, err := decodeNode(n)
	if err != nil {
		return // NotifyAlive has already rejected this malformed node
	}
	d.inbox.put(event{id: id, meta: meta, addr: n.Address(), alive: alive})
}
