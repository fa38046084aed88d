package handoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Pings reports whether a member's pings have recently arrived at this node.
type Pings interface{ PingedBy(ring.NodeID) bool }

// ConnectionCheck reports whether this node and the other members reach each other. Each node opens its own
// connections, so a firewall or a wrong advertised address can break only one direction. The check implements
// /readyz?connected, which decides whether a rolling restart continues, but not which nodes get traffic.
type ConnectionCheck struct {
	view      *cluster.View
	peers     *peers.Peers
	pings     Pings
	meta      *metadata.Manager
	startTime time.Duration // on the monotonic clock

	lock        chan struct{} // held during a query; guards the fields below
	replies     map[ring.NodeID]*peerpb.ListHintsReply
	uptime      time.Duration // when the query for replies began
	cachedUntil time.Duration
}

// NewConnectionCheck returns the check for a node that starts now.
func NewConnectionCheck(view *cluster.View, p *peers.Peers, pings Pings, meta *metadata.Manager) *ConnectionCheck {
	return &ConnectionCheck{view: view, peers: p, pings: pings, meta: meta, startTime: view.MonotonicNow(), lock: make(chan struct{}, 1)}
}

// Check returns an error if this node cannot take the place of another member that stops. Otherwise, its
// warnings list what it has tolerated or could not find out. Only a detailed result has names and addresses.
func (c *ConnectionCheck) Check(ctx context.Context, detailed bool) (warnings []string, err error) {
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	snap := cmp.Or(c.meta.SpareFor(), c.view.Snapshot())
	if c.view.MonotonicNow() >= c.cachedUntil {
		// Other callers reuse the result, so this one must not cancel the query, which has its own timeout.
		c.query(context.WithoutCancel(ctx), snap)
	}
	return c.observe(snap, detailed).evaluate()
}

func (c *ConnectionCheck) query(ctx context.Context, snap *metadata.Snapshot) {
	c.replies, c.uptime = make(map[ring.NodeID]*peerpb.ListHintsReply), c.view.MonotonicNow()-c.startTime
	req := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_ListHints{ListHints: &peerpb.ListHints{}}}
	if !c.view.Snapshot().Bootstrapped() { // the members refuse that request from a spare, which has no hints anyway
		req.Body = &peerpb.PeerRequest_Ping{Ping: &peerpb.Ping{}}
	}
	c.peers.Multicast(ctx, c.view, snap.DataHolders(), req, func(id ring.NodeID, reply *peerpb.PeerReply) {
		c.replies[id] = reply.GetListHints()
	})
	c.cachedUntil = c.view.MonotonicNow() + checkCacheTTL
}

func (c *ConnectionCheck) observe(snap *metadata.Snapshot, detailed bool) connections {
	self := c.view.Self()
	out := connections{isMember: snap.IsMember(self), members: len(snap.Members()), detailed: detailed}
	out.peerAddr = c.view.Attributes(self).PeerAddr
	for _, m := range snap.Members() {
		if m.ID == self {
			continue
		}
		reply, answered := c.replies[m.ID]
		_, unready := c.view.NotReadySince(m.ID)
		out.peers = append(out.peers, peerConnection{
			name: cmp.Or(c.view.Attributes(m.ID).Name, snap.NodeName(m.ID)), answers: answered, pings: c.pings.PingedBy(m.ID), ready: !unready,
			reachesMajority: reply.GetReachesMajority(),
			holdsHints:      slices.ContainsFunc(reply.GetHints(), func(h *pb.HintStatus) bool { return predatesStart(h, self, c.uptime) }),
		})
	}
	return out
}

// connections is what a node has observed of its links to the members.
type connections struct {
	isMember bool
	members  int // including this node, if it is one
	peers    []peerConnection
	peerAddr string
	detailed bool
}

type peerConnection struct {
	name string
	// answers is true if this node reaches the member, and pings if the member reaches this node.
	answers, pings  bool
	ready           bool
	reachesMajority bool
	// holdsHints is true if the member has writes that this node missed before it started.
	holdsHints bool
}

var errIsolated = errors.New("this node cannot reach most members of the cluster; " +
	"start them, or check the firewalls between the peer ports with starling doctor")

func (c connections) evaluate() (warnings []string, err error) {
	silent := c.matching(func(p peerConnection) bool { return !p.answers })
	if 2*len(silent) > c.members {
		return nil, errIsolated
	}
	// Members do not ping a spare, so it cannot tell whether they reach it.
	isOneWay := func(p peerConnection) bool { return c.isMember && p.answers && !p.pings }
	oneWay := c.matching(isOneWay)
	// A member that reaches no majority has the fault itself. If it failed the probes of all other nodes, a
	// rollout could not replace it. Such a member therefore only counts like one that is down.
	wellConnected := c.matching(func(p peerConnection) bool { return isOneWay(p) && p.ready && p.reachesMajority })
	// The only other member of a cluster is no majority, and has none once it cannot reach this node.
	isReachedByNone := len(oneWay) > 0 && len(oneWay) == len(c.peers)
	if len(wellConnected) > 0 || isReachedByNone || 2*(len(silent)+len(oneWay)) > c.members {
		return nil, errors.New(c.describeOneWay(oneWay))
	}
	if len(oneWay) > 0 {
		warnings = append(warnings, "warning: "+c.describeOneWay(oneWay))
	}
	if down := c.matching(func(p peerConnection) bool { return !p.answers || !p.ready }); len(down) > 0 {
		risk := "stopping another node may leave partitions without a quorum"
		if c.isMember {
			risk = "this node may still lack writes, and " + risk
		}
		warnings = append(warnings, "warning: without "+c.list(down)+" (down, unreachable or not ready), "+risk+"; run starling doctor")
	}
	if holders := c.matching(func(p peerConnection) bool { return p.holdsHints }); len(holders) > 0 {
		warnings = append(warnings, "warning: writes that this node missed have yet to arrive from "+c.list(holders)+
			"; run starling hints")
	}
	if !c.isMember {
		warnings = append(warnings, "note: this node is not a member, so its incoming connections were not tested")
	}
	return warnings, nil
}

func (c connections) describeOneWay(names []string) string {
	port := "peer port"
	if c.detailed {
		port += " " + c.peerAddr
	}
	return fmt.Sprintf("no ping from %s has recently reached this node's %s; if that lasts, check the firewalls, "+
		"--peer-advertise and --gossip-advertise, and run starling doctor", c.list(names), port)
}

// matching returns the sorted names of the matching members.
func (c connections) matching(match func(peerConnection) bool) (names []string) {
	for _, p := range c.peers {
		if match(p) {
			names = append(names, p.name)
		}
	}
	slices.Sort(names)
	return names
}

func (c connections) list(names []string) string {
	const maxNames = 5
	if c.detailed && len(names) <= maxNames {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%d of the %d members", len(names), c.members)
}
