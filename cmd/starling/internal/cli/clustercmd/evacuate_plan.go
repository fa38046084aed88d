package clustercmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/protocol/survival"
	"github.com/starling-db/starling/ring"
)

// evacuationRequest holds the operator's arguments.
type evacuationRequest struct {
	datacenters        []string // sorted
	destination        string
	acceptLoss, unsafe bool
}

// recordedName names the datacenters in the record of the loss, as far as they fit.
func (r evacuationRequest) recordedName() string {
	const maxBytes = 255
	name := r.datacenters[0]
	for _, next := range r.datacenters[1:] {
		if longer := name + "," + next; len(longer) <= maxBytes {
			name = longer
		}
	}
	return name
}

// evacuationState is the state of the cluster from which an evacuation is planned.
type evacuationState struct {
	routing *client.Ring
	status  *client.Status
	ring    *client.RingDescription
	// responding holds the nodes that answered a direct request.
	responding map[client.NodeID]bool
}

// evacuation describes what remains to be done to evacuate datacenters.
type evacuation struct {
	evacuationRequest
	// lost lists the members to remove: those of the datacenters, and those whose removal the operator
	// has staged. survivors lists the other members. It is sorted by name, so that an interrupted
	// recovery resumes on the node on which it began.
	lost, survivors []client.NodeStatus
	// joining lists the nodes of other datacenters that a running rebalance adds.
	joining []client.NodeStatus
	// departing lists the datacenter's former members for whose handoff the cluster waits.
	departing []client.NodeStatus
	// reachable names the lost nodes that respond, and down names the survivors that do not.
	reachable, down []string
	// running is the number of survivors in each datacenter that are not down.
	running map[string]int
	// capacity is the number of survivors in each datacenter.
	capacity map[string]int
	// layout is the ring before the evacuation.
	layout *ring.Layout

	needsRecovery bool
	// abortsRebalance is true if a running rebalance depends on lost nodes.
	abortsRebalance bool
	// discarded lists the staged changes that are not part of the evacuation.
	discarded []client.RingChange
	buckets   []evacuatedBucket
	done      bool
	// aftermath is set only once the evacuation is done.
	aftermath aftermath
}

// planEvacuation decides what an evacuation must change. It does no I/O.
func planEvacuation(s evacuationState, request evacuationRequest) (*evacuation, error) {
	epoch := s.routing.Epoch
	for _, name := range request.datacenters {
		if !s.knowsDatacenter(name) {
			return nil, cmdenv.UnknownDatacenter(name, epoch.Base.Datacenters())
		}
	}
	p := &evacuation{
		evacuationRequest: request, capacity: make(map[string]int), running: make(map[string]int), layout: epoch.Base,
	}
	byName := func(a, b client.NodeStatus) int { return cmp.Compare(a.Name, b.Name) }
	for _, n := range slices.SortedFunc(slices.Values(s.status.Nodes), byName) {
		p.classifyNode(s, n)
	}
	if len(p.survivors) == 0 {
		return nil, refuseEvacuation("the cluster has no members outside datacenter %s", survival.Alternatives(p.datacenters))
	}
	if p.destination != "" && p.capacity[p.destination] == 0 {
		return nil, cmdenv.Usagef("invalid --to %q: must be a surviving datacenter", p.destination)
	}
	p.needsRecovery = len(p.survivors) <= len(p.lost)
	p.planBuckets(s)
	changes := p.changes()
	p.done = len(changes) == 0 && len(p.departing) == 0 && !p.abortsRebalance
	if !p.done && (!epoch.Joint() || p.abortsRebalance) {
		p.discarded = unrelatedChanges(s.ring.Staged, changes)
	}
	return p, nil
}

// knowsDatacenter reports whether a datacenter has nodes or replicas, or was removed recently.
func (s evacuationState) knowsDatacenter(name string) bool {
	hasNode := func(n client.NodeStatus) bool { return s.datacenterOf(n) == name }
	hasReplicas := func(b client.Bucket) bool { return b.Datacenters[name] > 0 }
	removed := func(e client.RingEvent) bool { return slices.Contains(e.RemovedDatacenters, name) }
	return slices.ContainsFunc(s.status.Nodes, hasNode) || slices.ContainsFunc(s.routing.Buckets, hasReplicas) ||
		slices.ContainsFunc(s.ring.History, removed)
}

func (s evacuationState) datacenterOf(n client.NodeStatus) string {
	if name, member := s.routing.Epoch.Base.DatacenterOf(n.ID); member {
		return name
	}
	return ring.Datacenter(n.Zone)
}

func (p *evacuation) classifyNode(s evacuationState, n client.NodeStatus) {
	epoch := s.routing.Epoch
	_, member := epoch.Base.Member(n.ID)
	inNext := false
	if epoch.Joint() {
		_, inNext = epoch.Next.Member(n.ID)
	}
	departing := slices.ContainsFunc(s.ring.Members, func(m client.RingMember) bool { return m.ID == n.ID && m.Departing })
	removed := member && slices.ContainsFunc(s.ring.Staged, func(c client.RingChange) bool { return c.Gone && c.Node == n.Name })
	lost := removed || slices.Contains(p.datacenters, s.datacenterOf(n))
	switch {
	case !member && !inNext && !departing:
		return
	case lost && member:
		p.lost = append(p.lost, n)
	case lost && departing:
		p.departing = append(p.departing, n)
	case member:
		p.survivors = append(p.survivors, n)
		p.capacity[s.datacenterOf(n)]++
		if !s.responding[n.ID] && n.Liveness != client.Alive {
			p.down = append(p.down, n.Name)
		} else {
			p.running[s.datacenterOf(n)]++
		}
	case !lost && inNext && s.responding[n.ID]:
		p.joining = append(p.joining, n)
	}
	if lost && inNext {
		p.abortsRebalance = true
	}
	if lost && (s.responding[n.ID] || n.ID == s.status.Node) {
		p.reachable = append(p.reachable, n.Name)
	}
}

// awaitsDetection reports whether the cluster would still refuse to give up a lost node.
func (p *evacuation) awaitsDetection() bool {
	return slices.ContainsFunc(p.lost, func(n client.NodeStatus) bool {
		return n.Liveness == client.Alive || n.Liveness == client.Suspect
	})
}

// changes returns the topology changes of the evacuation.
func (p *evacuation) changes() []client.RingChange {
	changes := changePerNode(client.RingChange{Kind: client.RemoveNode}, nodeNames(p.lost))
	for _, b := range p.resizes() {
		changes = append(changes,
			client.RingChange{Kind: client.ResizeBucket, Bucket: b.Name, N: b.nextN, Datacenters: b.nextDatacenters})
	}
	return changes
}

func unrelatedChanges(staged, wanted []client.RingChange) []client.RingChange {
	return slices.DeleteFunc(slices.Clone(staged), func(a client.RingChange) bool {
		return slices.ContainsFunc(wanted, func(b client.RingChange) bool {
			return a.Kind == b.Kind && a.Node == b.Node && a.Bucket == b.Bucket && a.N == b.N
		})
	})
}

// requiredFlag is a flag without which --apply refuses to proceed.
type requiredFlag struct {
	name, reason string
	given        bool
}

func (p *evacuation) requiredFlags() (flags []requiredFlag) {
	if slices.ContainsFunc(p.buckets, func(b evacuatedBucket) bool { return b.loss != lossNone }) {
		flags = append(flags, requiredFlag{"--accept-loss", "acknowledged writes may be lost", p.acceptLoss})
	}
	if p.needsRecovery {
		reason := fmt.Sprintf("%d of %d members are not a majority", len(p.survivors), len(p.survivors)+len(p.lost))
		flags = append(flags, requiredFlag{"--unsafe", reason, p.unsafe})
	}
	if i := slices.IndexFunc(p.buckets, func(b evacuatedBucket) bool { return b.needsDestination }); i >= 0 {
		reason := fmt.Sprintf("bucket %q needs a new datacenter", p.buckets[i].Name)
		flags = append(flags, requiredFlag{"--to", reason, p.destination != ""})
	}
	return flags
}

// check returns the reason why the evacuation must not proceed, if any.
func (p *evacuation) check() error {
	if len(p.reachable) > 0 {
		return refuseEvacuation("datacenter %s is still reachable (%s); stop these nodes first, "+
			"or decommission them without data loss (starling cluster leave)",
			survival.Alternatives(p.datacenters), strings.Join(p.reachable, ", "))
	}
	if len(p.down) > 0 {
		return refuseEvacuation("nodes outside datacenter %s are down; start them, or if they are lost too, %s",
			survival.Alternatives(p.datacenters), p.remedyForDownNodes())
	}
	var missing []string
	for _, f := range p.requiredFlags() {
		if !f.given {
			missing = append(missing, fmt.Sprintf("%s (%s)", f.name, f.reason))
		}
	}
	if len(missing) > 0 {
		return cmdenv.Usagef("--apply requires %s", strings.Join(missing, ", "))
	}
	return nil
}

// remedyForDownNodes returns the command that includes the nodes that are down in the evacuation.
func (p *evacuation) remedyForDownNodes() string {
	down := slices.DeleteFunc(slices.Sorted(maps.Keys(p.capacity)), func(name string) bool { return p.running[name] > 0 })
	if len(down) == 0 {
		return "first run: starling cluster remove " + strings.Join(p.down, " ")
	}
	return "run: " + shellquote.Command("starling cluster evacuate", slices.Concat(p.datacenters, down))
}

// runningSurvivors names the survivors that are not down.
func (p *evacuation) runningSurvivors() []string {
	return slices.DeleteFunc(nodeNames(p.survivors), func(name string) bool { return slices.Contains(p.down, name) })
}

func refuseEvacuation(format string, args ...any) error {
	return cmdenv.WithExitCode(fmt.Errorf(format, args...), cmdenv.ExitPrecondition)
}

func nodeNames(nodes []client.NodeStatus) (names []string) {
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	return names
}

func nodeIDs(nodes []client.NodeStatus) (ids []string) {
	for _, n := range nodes {
		ids = append(ids, n.ID.String())
	}
	return ids
}
