package clustercmd

import (
	"cmp"
	"maps"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// lossKind classifies the acknowledged writes that an evacuation can lose. The values appear in JSON.
type lossKind string

const (
	lossNone lossKind = "none"
	// lossWeak covers only the writes that counted a fallback or used a level below the bucket's W.
	lossWeak lossKind = "weak_writes"
	// lossRecent covers the writes that had not yet reached a survivor.
	lossRecent lossKind = "recent_writes"
	// lossPartitions also covers whole partitions, which have no surviving owner.
	lossPartitions lossKind = "partitions"
)

// exposure describes what the buckets with one placement and one W can lose.
type exposure struct {
	loss                       lossKind
	lostPartitions, partitions int
}

// evacuatedBucket describes how an evacuation affects a bucket.
type evacuatedBucket struct {
	client.Bucket
	exposure
	// bound limits the age of the lost writes.
	bound           client.ReplicationLag
	nextN           int
	nextDatacenters client.Datacenters
	// levels lowers a numeric R or W that exceeds nextN.
	levels           client.BucketChange
	needsDestination bool
	// oversized is true if N stays above the number of survivors, for lack of a replication group.
	oversized bool
}

func (b evacuatedBucket) resized() bool {
	return b.N != b.nextN || !maps.Equal(b.Datacenters, b.nextDatacenters)
}

// toleratesFailure reports whether the bucket's R and W can be met after the evacuation if one more
// owner fails. It counts only owners, as strict quorums do.
func (b evacuatedBucket) toleratesFailure(survivors int) bool {
	owners := min(b.nextN, survivors)
	hasSpare := func(level int) bool {
		if !ring.IsPerDatacenter(level) {
			return owners > ring.RequiredResponses(level, b.nextN)
		}
		for _, local := range b.nextDatacenters {
			if local <= ring.RequiredResponses(level, local) {
				return false
			}
		}
		return owners > ring.RequiredResponses(level, owners)
	}
	if b.Conflict == client.ConflictLinearizable {
		return hasSpare(ring.Majority)
	}
	return hasSpare(ringLevel(b.R)) && hasSpare(ringLevel(b.W))
}

// lossBounds returns the bound on the lost writes of each bucket.
func (p *evacuation) lossBounds(s evacuationState) map[string]client.ReplicationLag {
	var affected []string
	for _, n := range slices.Concat(p.lost, p.departing) {
		affected = append(affected, s.datacenterOf(n))
	}
	bounding, isBounded := metadata.BoundingDatacenter(affected, s.status.SilentDatacenters)
	bounds := make(map[string]client.ReplicationLag)
	for _, lag := range s.status.Replication {
		if isBounded && lag.Datacenter == bounding {
			bounds[lag.Bucket] = lag
		}
	}
	return bounds
}

func (p *evacuation) planBuckets(s evacuationState) {
	epoch, bounds := s.routing.Epoch, p.lossBounds(s)
	exposures := make(map[ring.Quorums]exposure)
	spareGroups := epoch.SpareGroups()
	byUrgency := func(a, b client.Bucket) int { return cmp.Or(resizeRank(a)-resizeRank(b), cmp.Compare(a.Name, b.Name)) }
	for _, bucket := range slices.SortedFunc(slices.Values(s.routing.Buckets), byUrgency) {
		q := ring.Quorums{N: epoch.Column(bucket.ID, cmp.Or(bucket.SharedGroup, bucket.N)), W: ringLevel(bucket.W)}
		b := p.fitBucket(bucket)
		if b.resized() && q.N <= ring.MaxReplicas {
			spareGroups--
			if spareGroups < 0 {
				b = evacuatedBucket{Bucket: bucket, nextN: bucket.N, oversized: true}
			}
		}
		if _, ok := exposures[q]; !ok {
			exposures[q] = p.assessLoss(s, q)
		}
		b.exposure = exposures[q]
		if b.loss == lossWeak && b.Conflict == client.ConflictLinearizable {
			b.loss = lossNone // consensus has neither fallbacks nor weaker levels
		}
		b.bound = bounds[b.Name]
		p.buckets = append(p.buckets, b)
	}
	slices.SortFunc(p.buckets, func(a, b evacuatedBucket) int { return cmp.Compare(a.Name, b.Name) })
}

// maxBucketNameBytes also limits the name of a group in a topology change.
const maxBucketNameBytes = 255

// resizes returns the buckets to resize, under the names that a topology change accepts. The buckets
// that share a placement have one entry, so that they need no new replication groups.
func (p *evacuation) resizes() (out []evacuatedBucket) {
	seen := make(map[int]bool)
	for _, b := range p.buckets {
		if !b.resized() || seen[b.SharedGroup] {
			continue
		}
		group := "group-of:" + b.Name
		isTaken := slices.ContainsFunc(p.buckets, func(other evacuatedBucket) bool { return other.Name == group })
		if b.SharedGroup != 0 && !isTaken && len(group) <= maxBucketNameBytes {
			seen[b.SharedGroup] = true
			b.Name = group
		}
		out = append(out, b)
	}
	return out
}

// resizeRank orders buckets by how much they suffer from an N above the number of nodes. Most lose
// their quorum, a linearizable bucket tolerates fewer failures, and per-datacenter levels adapt.
func resizeRank(b client.Bucket) int {
	switch {
	case ring.IsPerDatacenter(ringLevel(b.R)) && ring.IsPerDatacenter(ringLevel(b.W)):
		return 2
	case b.Conflict == client.ConflictLinearizable:
		return 1
	}
	return 0
}

// fitBucket chooses the settings that a bucket has on the survivors.
func (p *evacuation) fitBucket(bucket client.Bucket) evacuatedBucket {
	b := evacuatedBucket{Bucket: bucket}
	b.nextN, b.nextDatacenters, b.needsDestination = p.fitReplicas(b.N, b.Datacenters)
	// Capping a count at N preserves R + W > N. Named levels are negative.
	if limit := client.Level(b.nextN); limit > 0 {
		if b.R > limit {
			b.levels.R = limit
		}
		if b.W > limit {
			b.levels.W = limit
		}
	}
	return b
}

// fitReplicas drops the replicas for which no node survives. A placement without any surviving
// datacenter moves to the destination, and has no replicas if none was given.
func (p *evacuation) fitReplicas(n int, placed client.Datacenters) (nextN int, next client.Datacenters, moves bool) {
	if len(placed) == 0 {
		return min(n, len(p.survivors)), nil, false
	}
	next = make(client.Datacenters)
	for name, replicas := range placed {
		if kept := min(replicas, p.capacity[name]); kept > 0 {
			next[name] = kept
			nextN += kept
		}
	}
	moves = nextN == 0
	if moves && p.destination != "" {
		nextN = min(n, p.capacity[p.destination], ring.MaxReplicas)
		next[p.destination] = nextN
	}
	return nextN, next, moves
}

func (p *evacuation) assessLoss(s evacuationState, q ring.Quorums) exposure {
	epoch := s.routing.Epoch
	lost, rebuilding := make(map[client.NodeID]bool), make(map[client.NodeID]bool)
	for _, n := range p.lost {
		lost[n.ID] = true
	}
	for _, n := range p.survivors {
		rebuilding[n.ID] = len(p.lost) > 0 && n.Lag != nil && n.Lag.Rebuilding > 0
	}
	at := epoch.ExposureTo(q, lost, rebuilding)
	x := exposure{loss: lossNone, partitions: epoch.Partitions(), lostPartitions: at.LostPartitions}
	switch {
	case at.LostPartitions > 0:
		x.loss = lossPartitions
	case at.QuorumWrites:
		x.loss = lossRecent
	case at.WeakWrites, len(p.departing) > 0, p.abortsRebalance: // leaving and joining nodes may hold hints
		x.loss = lossWeak
	}
	return x
}

func ringLevel(l client.Level) int {
	switch l {
	case client.Default, client.Quorum:
		return ring.Majority
	case client.All:
		return ring.All
	case client.LocalOne:
		return ring.LocalOne
	case client.LocalQuorum:
		return ring.LocalQuorum
	case client.EachQuorum:
		return ring.EachQuorum
	}
	return int(l)
}
