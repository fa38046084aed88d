package coordinator

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// The reasons why a write takes the single path. They are values of a metric label.
const (
	reasonAlone        = "alone"         // no other write with the same settings was waiting
	reasonOperation    = "operation"     // see PutRequest.isPlain
	reasonLargeValue   = "large_value"   // see groupLimits.valueBytes
	reasonDeadline     = "deadline"      // the write's deadline is imminent
	reasonNotOwner     = "not_owner"     // this node forwards the write, or coordinates it as a fallback
	reasonOwnerDown    = "owner_down"    // an owner is down or slow
	reasonRebalance    = "rebalance"     // the ring is changing
	reasonUpgrade      = "upgrade"       // a member runs a release before 0.3
	reasonNoSpace      = "no_space"      // the bucket has reached its quota, or owners have full disks
	reasonLocalReplica = "local_replica" // see BatchReplicas.CreateVersions

	// A write leaves its group for these reasons.
	reasonSlowReplica  = "slow_replica"
	reasonReplicaError = "replica_error"
)

// maxChainedWrites limits the writes of one item in a group. The local replica would decline more than
// storage.MaxChainedPuts, and those would each take the single path.
const maxChainedWrites = 48

// groupRequest is a list of writes with the same settings, to be run in as few groups as possible.
type groupRequest struct {
	settings BatchSettings
	w        int
	strict   bool
	writes   []BatchWrite
	caller   groupCaller
	limits   groupLimits
	// ctx has the earliest deadline of the writes. msgCtx is the context of the messages.
	ctx, msgCtx context.Context
	// slowAfter is how long an owner may take to answer before the writes that wait for it are detached.
	slowAfter time.Duration
}

// groupLimits bounds the size of a group, and thus the latches that it holds.
type groupLimits struct {
	writes     int // at most storage.MaxBatchPuts
	bytes      int // total size of the keys and values at which a group is full
	valueBytes int // size above which a value gains too little from a group
}

// startGroups starts the groups of req, and declines the writes that none can take. It may wait for the
// local replica. The caller must be between beginRequest and runningWork.Done.
func (c *Coordinator) startGroups(req *groupRequest) {
	epoch := c.cluster.Epoch()
	if obstacle := c.batchObstacle(epoch, req.settings.Policy); obstacle != "" {
		for i := range req.writes {
			req.caller.decline(i, obstacle)
		}
		return
	}
	req.settings.Epoch, req.settings.Group = epoch.Number, epoch.Column(req.settings.Bucket, req.settings.Group)
	req.strict = req.strict || ring.IsPerDatacenter(req.w)
	if isMultiDatacenter(epoch) {
		// The single path sends a large value to each remote datacenter only once (see planRelays).
		req.limits.valueBytes = minRelayBytes
	}
	for pending := req.sortedWrites(); len(pending) > 0; {
		g := &putGroup{requestLoop: requestLoop{c: c}, req: req, epoch: epoch}
		if pending = g.fill(pending); len(g.writes) > 0 {
			g.run()
		}
	}
}

// sortedWrites returns the writes in storage order. Those of one item keep their order.
func (req *groupRequest) sortedWrites() []groupedWrite {
	sorted := make([]groupedWrite, len(req.writes))
	for i := range req.writes {
		w := &req.writes[i]
		sorted[i] = groupedWrite{token: ring.TokenOf(w.Item.Bucket, w.Item.Partition), index: i}
	}
	slices.SortFunc(sorted, func(a, b groupedWrite) int { return cmp.Or(req.compareItems(a, b), a.index-b.index) })
	return sorted
}

func (req *groupRequest) compareItems(a, b groupedWrite) int {
	if a.token != b.token {
		return cmp.Compare(a.token, b.token)
	}
	x, y := &req.writes[a.index].Item, &req.writes[b.index].Item
	return cmp.Or(bytes.Compare(x.Partition, y.Partition), bytes.Compare(x.Sort, y.Sort))
}

// fill moves a prefix of pending into the group, whose memory it takes over, and returns the rest.
func (g *putGroup) fill(pending []groupedWrite) []groupedWrite {
	g.writes = pending[:0]
	for size := 0; len(pending) > 0 && len(g.writes) < g.req.limits.writes && size < g.req.limits.bytes; {
		w := pending[0]
		if n := len(g.writes) - maxChainedWrites; n >= 0 && g.req.compareItems(g.writes[n], w) == 0 {
			break
		}
		pending = pending[1:]
		w.owners = g.tallyFor(w.token)
		write := &g.req.writes[w.index]
		if obstacle := g.obstacleFor(write, w.owners); obstacle != "" {
			g.req.caller.decline(w.index, obstacle)
			continue
		}
		size += len(write.Item.Partition) + len(write.Item.Sort) + len(write.Write.Value)
		g.writes = append(g.writes, w)
	}
	return pending
}

// obstacleFor returns the reason why a write cannot be grouped, or "".
func (g *putGroup) obstacleFor(w *BatchWrite, owners *ownerTally) string {
	switch {
	case owners.obstacle != "":
		return owners.obstacle
	case len(w.Write.Value) > g.req.limits.valueBytes:
		return reasonLargeValue
	case !w.Write.Tombstone && (owners.lacksSpace || g.c.quotaError(w.Item) != nil):
		return reasonNoSpace
	}
	return ""
}

// tallyFor returns the tally for the owners of a token, whatever their order. Its quorum is strict,
// because a group uses no fallbacks.
func (g *putGroup) tallyFor(token ring.Token) *ownerTally {
	settings := &g.req.settings
	owners := g.epoch.Owners(g.epoch.PartitionOf(token), settings.Group)
	for _, t := range g.tallies {
		if haveSameNodes(t.pl.owners(), owners) {
			return t
		}
	}
	t := &ownerTally{pl: g.c.placementAt(g.epoch, settings.Bucket, token, settings.Group, nil)}
	g.tallies = append(g.tallies, t)
	if t.obstacle = t.pl.batchObstacle(); t.obstacle != "" {
		return t
	}
	if t.pl.initDatacenterQuorums("put", g.req.w, g.c.self) != nil {
		t.obstacle = reasonNotOwner
		return t
	}
	t.tally, t.lacksSpace = quorum.NewPut(t.pl.putPlan(g.req.w, true)), t.pl.lacksSpace(g.req.w, true)
	if _, rejected := t.tally.ShouldReject(); rejected {
		t.obstacle = reasonOwnerDown
	}
	return t
}

func haveSameNodes(a, b []ring.NodeID) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(id ring.NodeID) bool { return !slices.Contains(b, id) })
}

// putRequest returns the request with which writes[index] continues on the single path.
func (req *groupRequest) putRequest(index int) PutRequest {
	return PutRequest{
		Item: req.writes[index].Item, Write: req.writes[index].Write, Group: req.settings.Group, W: req.w,
		Policy: req.settings.Policy, Strict: req.strict, Sync: req.settings.Sync,
	}
}

// isPlain reports whether r is a put or delete that needs nothing but its own version and the item's
// stored state, and whose caller has not asked for a Trace.
func (r *PutRequest) isPlain() bool {
	return r.Policy != causal.Counter && r.TTLUpdate == nil && r.PreRead == nil && r.SessionToken == nil &&
		len(r.UnreachableNodes) == 0 && !r.Explain && !r.MayHaveApplied && r.Write.Attempt == causal.FirstAttempt
}
