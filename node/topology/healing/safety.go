package healing

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node/topology/planner"
	"github.com/starling-db/starling/ring"
)

const (
	// minMembers is the size of the smallest cluster that keeps a majority when a member fails.
	minMembers = 3
	// After a repair, the data of every receiver must be able to grow by one part in growthDivisor.
	growthDivisor = 5
)

// BlockingBuckets returns the names of the buckets that self-healing cannot repair, because one replica
// satisfies their default R or W and they are not expendable.
func BlockingBuckets(e *ring.Epoch, buckets []planner.Bucket) (names []string) {
	blocks := make(map[ring.Quorums]bool)
	for _, b := range buckets {
		q := quorumsOf(e, b)
		if _, known := blocks[q]; !known {
			blocks[q] = min(e.SmallestQuorum(q.N, q.R), e.SmallestQuorum(q.N, q.W)) == 1
		}
		if blocks[q] && !b.Expendable {
			names = append(names, b.Name)
		}
	}
	return names
}

func quorumsOf(e *ring.Epoch, b planner.Bucket) ring.Quorums {
	return ring.Quorums{N: e.Column(b.ID, b.Group), R: b.R, W: b.W}
}

// distinctBuckets returns the buckets that stand for all those that are not expendable.
func (in *Input) distinctBuckets(e *ring.Epoch) []planner.Bucket {
	return distinctByQuorums(e, slices.DeleteFunc(slices.Clone(in.View.Buckets), func(b planner.Bucket) bool { return b.Expendable }))
}

// distinctByQuorums returns the first bucket with each combination of replication group, R, W and linearizability.
func distinctByQuorums(e *ring.Epoch, buckets []planner.Bucket) (out []planner.Bucket) {
	type kind struct {
		quorums      ring.Quorums
		linearizable bool
	}
	seen := make(map[kind]bool)
	for _, b := range buckets {
		if k := (kind{quorumsOf(e, b), b.Linearizable}); !seen[k] {
			seen[k], out = true, append(out, b)
		}
	}
	return out
}

func setOf(ids []ring.NodeID) map[ring.NodeID]bool {
	set := make(map[ring.NodeID]bool, len(ids))
	for _, id := range ids {
		set[id] = true
	}
	return set
}

// checkLoss applies refuseLoss. A member that has just gone down is probably restarting, so it is a reason
// to wait, and not yet one to tell the operator about a loss.
func (in *Input) checkLoss(dead []ring.NodeID) *Decision {
	refusal := in.refuseLoss(dead)
	isRecent := func(id ring.NodeID) bool { return in.deadFor(id) < in.shortDelay() }
	recent := slices.IndexFunc(dead, isRecent)
	if refusal == nil || recent < 0 {
		return refusal
	}
	if lasting := slices.DeleteFunc(slices.Clone(dead), isRecent); len(lasting) > 0 {
		if refusal := in.refuseLoss(lasting); refusal != nil {
			return refusal
		}
	}
	id := dead[recent]
	return waitf("%s has been %s for %v, and must return before self-healing can act",
		in.node(id).Name, in.condition(id), in.deadFor(id).Truncate(time.Second))
}

// refuseLoss refuses to give up nodes that could have acknowledged a write at a bucket's W by themselves,
// as owners or as fallbacks. They may be running behind a network partition.
func (in *Input) refuseLoss(dead []ring.NodeID) *Decision {
	return cmp.Or(in.refuseLossOf(dead), in.checkMissedRemovals(dead)).withRemedy(ReasonDataLoss, in.startOrGiveUp(dead))
}

// refuseLossOf is like refuseLoss, but counts only the given nodes.
func (in *Input) refuseLossOf(dead []ring.NodeID) *Decision {
	e, gone := in.View.Epoch, setOf(dead)
	for _, b := range in.distinctBuckets(e) {
		q := quorumsOf(e, b)
		if mayHoldOnlyCopies(e, b, dead) {
			return blockf("%s may hold the only copies of writes to bucket %q, whose W is %d; only an operator can accept their loss",
				in.list(dead), b.Name, e.SmallestQuorum(q.N, q.W))
		}
		for p := 0; p < e.Partitions() && len(dead) > 1; p++ {
			if !e.HoldsWriteQuorum(p, ring.Quorums{N: q.N, W: ring.Majority}, func(id ring.NodeID) bool { return !gone[id] }) {
				return blockf("without %s, some partitions of bucket %q have no majority", in.list(dead), b.Name)
			}
		}
	}
	return in.checkFormerWs(dead)
}

// checkMissedRemovals is like refuseLossOf, but adds the nodes whose removal a dead member may have missed.
// Until it learns of the removal, the member can acknowledge writes together with such a node. A node that
// the member replaced under the same name does not count, because the two take turns on one machine.
func (in *Input) checkMissedRemovals(dead []ring.NodeID) *Decision {
	var missed []ring.NodeID
	for id, d := range in.Departed {
		mayHaveMissed := func(member ring.NodeID) bool {
			return in.KnownRemovals[member] < d.Epoch && in.node(member).Name != d.Name
		}
		if d.Automatic && slices.ContainsFunc(dead, mayHaveMissed) {
			missed = append(missed, id)
		}
	}
	if len(missed) == 0 {
		return nil
	}
	decision := in.refuseLossOf(slices.Concat(dead, missed))
	if decision != nil {
		decision.Detail = fmt.Sprintf("%s may have failed before the removal of %s ended, so %s",
			in.list(dead), in.list(missed), decision.Detail)
	}
	return decision
}

// mayHoldOnlyCopies reports whether the nodes could have acknowledged a write at the bucket's W by themselves.
func mayHoldOnlyCopies(e *ring.Epoch, b planner.Bucket, nodes []ring.NodeID) bool {
	// At levels that count fallbacks, any W nodes could hold a write, because any member may have been a
	// fallback on an earlier ring.
	q, holders := quorumsOf(e, b), ring.AnyNodes
	if b.Linearizable {
		holders = ring.OwnersOnly
	}
	for p := range e.Partitions() {
		if !slices.ContainsFunc(nodes, func(id ring.NodeID) bool { return e.IsGuardian(p, q.N, id) }) {
			continue
		}
		// A client that asks for a quorum instead of a local one expects at least as much safety.
		if e.CouldAcknowledge(nodes, p, q, holders) ||
			q.W == ring.LocalQuorum && e.CouldAcknowledge(nodes, p, ring.Quorums{N: q.N, W: ring.Majority}, ring.OwnersAndFallbacks) {
			return true
		}
	}
	return false
}

// Choose returns the epoch that begins the first option that is safe and fits on the disks. If there is none,
// it returns the refusal of the best option.
func (in *Input) Choose(options []Option, spaceFor func(*ring.Epoch) planner.Space) (_ *ring.Epoch, first *Decision) {
	for _, option := range options {
		var refusal *Decision
		if joint, err := in.Plan(option); err != nil {
			refusal = in.RefusePlan(option, err)
		} else if refusal = in.RefuseSpace(option, spaceFor(joint)); refusal == nil {
			return joint, nil
		}
		first = cmp.Or(first, refusal)
	}
	return nil, first
}

// Plan returns the epoch that begins an option's rebalance, or the reason why the option is unsafe.
func (in *Input) Plan(o Option) (*ring.Epoch, error) {
	view := *in.View
	view.StagedChanges, view.KeepReplicas = o.Changes, true // more replicas could keep the repair from finishing
	joint, err := view.PlanRebalance()
	if err != nil {
		return nil, err
	}
	// An addition gives up no replica, so it only has to be able to finish.
	if o.removes {
		if err := in.checkPlacement(joint); err != nil {
			return nil, fmt.Errorf("without %s, %w; start a spare node in the same zone", in.list(o.dead), err)
		}
	}
	if err := in.checkFinishes(joint, o.dead); err != nil {
		return nil, quorumError{err}
	}
	return joint, nil
}

// checkFinishes returns an error if the rebalance would wait for an operator.
func (in *Input) checkFinishes(joint *ring.Epoch, dead []ring.NodeID) error {
	buckets := in.distinctBuckets(joint)
	if len(joint.Leaving()) < len(dead) { // even an expendable bucket waits for a dead node that stays a member
		buckets = distinctByQuorums(joint, in.View.Buckets)
	}
	for _, b := range buckets {
		outage := planner.Outage{
			Epoch: joint, Quorums: []ring.Quorums{quorumsOf(joint, b)}, Down: setOf(dead), DeclaredDead: setOf(joint.Leaving()),
		}
		remedies := outage.Remedies(transfer.NewCompletionTracker(joint, outage.Quorums).CommitBlockers(outage.Down))
		if len(remedies) > 0 {
			return fmt.Errorf("with the default R and W of bucket %q, only an operator can change the ring while %s is down",
				b.Name, in.list(slices.Collect(maps.Keys(remedies))))
		}
	}
	return nil
}

// checkPlacement returns an error if the target layout tolerates fewer failures than the current one
// would with all of its members.
func (in *Input) checkPlacement(joint *ring.Epoch) error {
	for _, b := range in.distinctBuckets(joint) {
		group := joint.Column(b.ID, b.Group)
		before := spreadOf(joint.Base, func(p int) []ring.NodeID { return joint.Owners(p, group) })
		after := spreadOf(joint.Next, func(p int) []ring.NodeID { return joint.NextOwners(p, group) })
		switch {
		case after.replicas < before.replicas:
			return fmt.Errorf("bucket %q would have only %d of its %d replicas", b.Name, after.replicas, before.replicas)
		case after.datacenters.isWorseThan(before.datacenters):
			return fmt.Errorf("the replicas of bucket %q would be spread less evenly over the datacenters", b.Name)
		case after.zones.isWorseThan(before.zones):
			return fmt.Errorf("more replicas of bucket %q would share a zone", b.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(in.View.Defaults)) {
		if joint.Next.NodesIn(name) < min(int(in.View.Defaults[name]), joint.Base.NodesIn(name)) {
			return fmt.Errorf("new buckets would get too few replicas in datacenter %q", name)
		}
	}
	if len(joint.Next.Members()) < minMembers {
		return errors.New("the cluster would lose its majority with the next failure")
	}
	return nil
}

// spread describes the worst partitions of a replication group.
type spread struct {
	replicas           int
	zones, datacenters domainSpread
}

// domainSpread holds the fewest failure domains that a partition spans, and the most replicas of a
// partition in one domain.
type domainSpread struct{ spanned, densest int }

func (s domainSpread) isWorseThan(other domainSpread) bool {
	return s.spanned < other.spanned || s.densest > other.densest
}

func (s *domainSpread) add(replicasByDomain map[string]int) {
	s.spanned = min(s.spanned, len(replicasByDomain))
	for _, n := range replicasByDomain {
		s.densest = max(s.densest, n)
	}
}

func spreadOf(l *ring.Layout, owners func(p int) []ring.NodeID) spread {
	widest := domainSpread{spanned: ring.MaxPlacedReplicas}
	s := spread{ring.MaxPlacedReplicas, widest, widest}
	zones, datacenters := make(map[string]int), make(map[string]int)
	for p := range l.Partitions() {
		clear(zones)
		clear(datacenters)
		for _, id := range owners(p) {
			m, _ := l.Member(id)
			zones[m.Zone]++
			datacenters[ring.Datacenter(m.Zone)]++
		}
		s.replicas = min(s.replicas, len(owners(p)))
		s.zones.add(zones)
		s.datacenters.add(datacenters)
	}
	return s
}

// CheckSpace returns an error unless the option's data fits. A repair must also leave room to grow,
// because it would otherwise turn one dead node into several full ones.
// A receiver must have reported its disk, but counts as large enough if its file system does not report free
// space.
func (o Option) CheckSpace(space planner.Space) error {
	if !o.removes {
		return space.Check()
	}
	// If all remaining members have reported, a partition of unknown size has only dead owners. Its buckets
	// are expendable, and it has nothing to stream.
	lacksReport := slices.ContainsFunc(space, func(n planner.NodeSpace) bool { return n.Sizes == nil })
	for _, n := range space {
		incoming := n.IncomingBytes + n.BacklogBytes
		need := int64(incoming + (n.StoredBytes()+incoming)/growthDivisor)
		switch {
		case !n.Gains:
		case n.Sizes == nil || n.SizeUnknown && lacksReport:
			return fmt.Errorf("the disk space that %s has or needs is unknown", n.Name)
		case n.FreeKnown && n.AvailableBytes < need:
			return fmt.Errorf("%s needs %s more free disk space to take over the data with room to spare; "+
				"free some space, or start a spare node", n.Name, planner.FormatSize(uint64(need-n.AvailableBytes)))
		}
	}
	return nil
}
