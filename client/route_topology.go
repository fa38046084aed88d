package client

import (
	"cmp"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// topology is a Client's immutable routing table: the ring, nodes and buckets from one Ring RPC.
type topology struct {
	epoch *ring.Epoch
	// nodes lists the nodes in the order of the Ring reply.
	nodes     []nodeRoute
	nodesByID map[ring.NodeID]nodeRoute
	buckets   map[string]bucketRoute
	// remoteAllowance is the extra time for calls that wait for the farthest datacenter.
	remoteAllowance time.Duration
	// roundTrips holds the responding node's round trip to each datacenter that has a live node. It is 0
	// if none has been measured.
	roundTrips map[string]time.Duration
}

// nodeRoute holds the routing information for a node.
type nodeRoute struct {
	name       string
	addr       string
	datacenter string
	liveness   livenessRank
}

// bucketRoute holds the routing information for a bucket.
type bucketRoute struct {
	id                uint64
	group             int
	defaultReadLevel  Level
	defaultWriteLevel Level
	conflict          Conflict
}

// livenessRank ranks nodes for routing; lower is better.
type livenessRank uint8

const (
	rankAlive livenessRank = iota
	rankSuspect
	rankDead
	numRanks
)

func rankLiveness(l pb.Liveness) livenessRank {
	switch l {
	case pb.Liveness_LIVENESS_ALIVE:
		return rankAlive
	case pb.Liveness_LIVENESS_DEAD, pb.Liveness_LIVENESS_LEFT:
		return rankDead
	}
	return rankSuspect
}

// newTopology decodes a Ring reply. If the client already has the current ring epoch, the reply
// carries only the epoch's number, and newTopology reuses the epoch from previous. A node that has
// not joined a cluster sends no epoch at all. The topology's epoch is then nil, and calls go to any
// node.
func newTopology(reply *pb.RingResponse, previous *topology) (*topology, error) {
	t := &topology{
		nodes:      make([]nodeRoute, 0, len(reply.GetNodes())),
		nodesByID:  make(map[ring.NodeID]nodeRoute, len(reply.GetNodes())),
		buckets:    make(map[string]bucketRoute, len(reply.GetBuckets())),
		roundTrips: make(map[string]time.Duration),
	}
	t.remoteAllowance = remoteAllowanceOf(reply.GetNodes())
	switch {
	case len(reply.GetEpoch()) > 0:
		epoch, err := ring.DecodeEpoch(reply.GetEpoch())
		if err != nil {
			return nil, err
		}
		t.epoch = epoch
	case previous != nil && previous.epoch != nil && previous.epoch.Number == reply.GetNumber():
		t.epoch = previous.epoch
	}
	for _, n := range reply.GetNodes() {
		if n.GetClientAddr() == "" {
			continue
		}
		node := nodeRoute{
			name: n.GetName(), addr: n.GetClientAddr(), datacenter: ring.Datacenter(n.GetZone()),
			liveness: rankLiveness(n.GetLiveness()),
		}
		known := len(n.GetId()) == len(ring.NodeID{})
		if known && t.epoch != nil {
			// Consistency levels use the zone recorded in the ring, even if the node has since
			// restarted in another zone.
			if name, member := t.epoch.DatacenterOf(ring.NodeID(n.GetId())); member {
				node.datacenter = name
			}
		}
		if node.liveness == rankAlive {
			roundTrip := time.Duration(n.GetRoundTripUs()) * time.Microsecond
			t.roundTrips[node.datacenter] = max(t.roundTrips[node.datacenter], roundTrip)
		}
		t.nodes = append(t.nodes, node)
		if known {
			t.nodesByID[ring.NodeID(n.GetId())] = node
		}
	}
	for _, b := range reply.GetBuckets() {
		t.buckets[b.GetName()] = bucketRoute{id: b.GetId(), group: int(cmp.Or(b.GetSharedGroup(), b.GetN())),
			defaultReadLevel: levelFromProto(b.GetR()), defaultWriteLevel: levelFromProto(b.GetW()),
			conflict: Conflict(b.GetConflict())}
	}
	return t, nil
}

// nodeName returns the name of the node at addr, or addr if the name is unknown.
func (t *topology) nodeName(addr string) string {
	for _, node := range t.nodes {
		if node.addr == addr && node.liveness != rankDead { // a dead node's address may have been reused
			return cmp.Or(node.name, addr)
		}
	}
	return addr
}

// numAlive returns the number of nodes that the responding node considers alive.
func (t *topology) numAlive() (n int) {
	for _, row := range t.nodes {
		if row.liveness == rankAlive {
			n++
		}
	}
	return n
}

// bucketNames maps bucket IDs to names.
func (t *topology) bucketNames() map[uint64]string {
	names := make(map[uint64]string, len(t.buckets))
	for name, b := range t.buckets {
		names[b.id] = name
	}
	return names
}

// knownEpoch returns the number of the cached epoch, or nil if there is none. The client sends this
// number in Ring requests so that the node can omit an unchanged epoch.
func (t *topology) knownEpoch() *uint64 {
	if t.epoch == nil {
		return nil
	}
	return &t.epoch.Number
}

// preferenceList returns the preference list for a partition key, and the number of owners at its
// start. During a rebalance, the owners of both the old and the new ring count, and nodes that own
// the key in both rings come first. preferenceList returns nil if the ring or bucket is unknown.
func (t *topology) preferenceList(bucket string, partition []byte) (nodes []nodeRoute, owners int) {
	b, ok := t.buckets[cmp.Or(bucket, defaultBucket)]
	if !ok || t.epoch == nil {
		return nil, 0
	}
	p := t.epoch.PartitionOf(ring.TokenOf(b.id, partition))
	group := t.epoch.Column(b.id, b.group)
	active := len(t.epoch.ActiveOwners(p, group))
	ids := t.epoch.Preference(p, group)
	nodes = make([]nodeRoute, 0, len(ids))
	for i, id := range ids {
		row, ok := t.nodesByID[id]
		if !ok {
			continue
		}
		nodes = append(nodes, row)
		if i < active {
			owners++
		}
	}
	return nodes, owners
}

// routeTarget holds the properties of a call that determine its route. If partitionKey is nil, the
// call can go to any node.
type routeTarget struct {
	bucket       string
	partitionKey []byte
	level        callLevel
	// roundRobin selects round-robin among the owners. Otherwise the first live owner is used, so
	// that all writes to an item have the same coordinator.
	roundRobin bool
	// turn is the call's place in the round-robin, or 0 if it has none yet.
	turn uint64
	// avoidAddr is the address of a node to try last.
	avoidAddr string
	// seedsFirst tries the addresses passed to Open first, in order, because a user who inspects
	// the cluster through a specific node expects that node's view.
	seedsFirst bool
}

// route returns every known address once, in the order in which a call should try them: live
// owners, other live nodes, suspect nodes, seed addresses and dead nodes. Within each liveness
// rank, nodes in the client's datacenter come first. Nodes that the Client is avoiding move to the
// end. The result is never empty.
func (d *discovery) route(to routeTarget) []string {
	t := d.topology.Load()
	var nodes []nodeRoute
	owners := 0
	if to.partitionKey != nil {
		nodes, owners = t.preferenceList(to.bucket, to.partitionKey)
	}
	if len(nodes) == 0 {
		nodes, owners, to.roundRobin = t.nodes, len(t.nodes), true
	}
	offset := d.firstOwner(&to, owners)
	r := routeBuilder{
		pool: d.pool, avoidAddr: to.avoidAddr, addedAddrs: make(map[string]bool, len(nodes)+len(d.seeds)),
	}
	if to.seedsFirst {
		r.addAll(d.seeds)
	}
	for g := rankAlive; g < numRanks; g++ {
		if g == rankDead {
			r.addAll(d.seeds)
		}
		if d.datacenter != "" {
			r.addNodes(nodes, owners, offset, func(row *nodeRoute) bool {
				return row.liveness == g && row.datacenter == d.datacenter
			})
		}
		r.addNodes(nodes, owners, offset, func(row *nodeRoute) bool { return row.liveness == g })
	}
	return t.keepLocal(append(r.preferredAddrs, r.avoidedAddrs...), to, d.datacenter)
}

// routeBuilder builds a route, the ordered list of distinct node addresses that a call tries.
type routeBuilder struct {
	pool                         *endpointPool
	avoidAddr                    string // address of a node to try last
	addedAddrs                   map[string]bool
	preferredAddrs, avoidedAddrs []string // the route is preferredAddrs followed by avoidedAddrs
}

func (r *routeBuilder) add(addr string) {
	if r.addedAddrs[addr] {
		return
	}
	r.addedAddrs[addr] = true
	if addr == r.avoidAddr || r.pool.shouldAvoid(addr) {
		r.avoidedAddrs = append(r.avoidedAddrs, addr)
		return
	}
	r.preferredAddrs = append(r.preferredAddrs, addr)
}

// addNodes appends to the route the address of each node for which match returns true.
// nodes[:owners] are the item's owners. They are added first, starting at index offset and wrapping
// around, which spreads calls across them.
func (r *routeBuilder) addNodes(nodes []nodeRoute, owners, offset int, match func(*nodeRoute) bool) {
	for i := range nodes {
		at := i
		if i < owners {
			at = (i + offset) % owners
		}
		if match(&nodes[at]) {
			r.add(nodes[at].addr)
		}
	}
}

func (r *routeBuilder) addAll(addrs []string) {
	for _, addr := range addrs {
		r.add(addr)
	}
}
