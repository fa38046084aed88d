package ring

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
)

var testBuckets = []Resize{{Bucket: 9, Made: 3}, {Bucket: 5, Made: 3}, {Bucket: 1 << 60, Made: 1}}

// replicaConfig is an owner set with the replication factor that determines its quorums, and the requested
// replica counts per datacenter.
type replicaConfig struct {
	ownerMask  uint32
	n          int
	dcReplicas string
}

// bucketOracle stores a bucket's owners, indexed by epoch, cell and layout (base or next).
type bucketOracle [][numOracleCells][2]replicaConfig

func newBucketOracle(h epochHistory, b Resize) (o bucketOracle) {
	bits := newNodeMaskFunc()
	for _, e := range h {
		c := e.Column(b.Bucket, b.Made)
		var at [numOracleCells][2]replicaConfig
		configOf := func(l *Layout, cell, n int, centers Centers) replicaConfig {
			p := l.PartitionOf(cellToken(cell))
			if centers == nil {
				return replicaConfig{bits(l, l.Owners(p, n)), n, ""}
			}
			return replicaConfig{bits(l, oraclePlacement(l, p, centers, 1)), n, centers.String()}
		}
		group, _ := e.Resized(c)
		for i := range at {
			at[i] = [2]replicaConfig{configOf(e.Base, i, e.Replicas(c), group.Centers),
				configOf(e.partitioningLayout(), i, e.NextReplicas(c), group.NextCenters)}
		}
		o = append(o, at)
	}
	return o
}

// lastChangeEpoch returns the last epoch up to i in which the cell's owners or N changed.
func (o bucketOracle) lastChangeEpoch(i, cell int) uint64 {
	for ; i > 0 && o[i][cell] == o[i-1][cell]; i-- {
	}
	return uint64(i)
}

// originEpoch returns the epoch since which the cell's owners and N at epoch i have been continuously
// active.
func (o bucketOracle) originEpoch(i, cell, side int) uint64 {
	current := o[i][cell][side]
	for i > 0 && slices.Contains(o[i-1][cell][:], current) {
		i--
	}
	return uint64(i)
}

// TestReplicationGroupsAgainstOracle checks buckets whose N has changed, each of which gets a
// dedicated replication group. It compares those groups with an oracle that keeps every epoch,
// across all kinds of rebalance. The groups shared by the other buckets must be unaffected.
func TestReplicationGroupsAgainstOracle(t *testing.T) {
	r := rand.New(rand.NewPCG(85, 1))
	resized, aborted := 0, 0
	for i := range 120 {
		o := newChangeGenerator(r)
		o.buckets, o.useDatacenters = testBuckets, i%2 == 1
		h := o.generateHistory(14)
		shared := newOwnerOracle(h)
		for _, b := range testBuckets {
			ref := newBucketOracle(h, b)
			for i, e := range h {
				c := e.Column(b.Bucket, b.Made)
				if c == b.Made {
					continue
				}
				if e.Replicas(c) != e.NextReplicas(c) {
					resized++
					if i+1 < len(h) && h[i+1].Replicas(c) == e.Replicas(c) {
						aborted++
					}
				}
				for p := range e.Partitions() {
					checkReplicationGroup(t, e, p, c, ref, i)
				}
			}
		}
		for i, e := range h {
			for n := 1; n <= MaxReplicas; n++ {
				for cell := range numOracleCells {
					p := e.PartitionOf(cellToken(cell))
					want := uint64(0)
					for k := range numOracleCells {
						if e.PartitionOf(cellToken(k)) == p {
							want = max(want, shared.lastChangeEpoch(i, k, n))
						}
					}
					if got := e.Changed(p, n); got != want {
						t.Fatalf("epoch %d, partition %d, N=%d: changed at %d, want %d", i, p, n, got, want)
					}
					if got, want := e.Origin(p, n), shared.originEpoch(i, cell, n, 0); got != want {
						t.Fatalf("epoch %d, partition %d, N=%d: origin %d, want %d", i, p, n, got, want)
					}
				}
				if got, want := e.lastBucketDepartureEpoch(n), oracleDepartureEpoch(h[:i+1], n); got != want {
					t.Fatalf("epoch %d: a bucket left N=%d at %d, want %d", i, n, got, want)
				}
			}
		}
	}
	if resized < 100 || aborted < 25 {
		t.Fatalf("%d changes of N, %d of them aborted: too few for adequate coverage", resized, aborted)
	}
}

// oracleDepartureEpoch returns the last epoch in which a bucket left the shared replication group n.
func oracleDepartureEpoch(h epochHistory, n int) (at uint64) {
	for i, e := range h {
		for _, b := range testBuckets {
			if b.Made == n && i > 0 && e.Column(b.Bucket, n) != h[i-1].Column(b.Bucket, n) {
				at = uint64(i)
			}
		}
	}
	return at
}

func checkReplicationGroup(t *testing.T, e *Epoch, p, c int, ref bucketOracle, i int) {
	t.Helper()
	changed, cell := uint64(0), -1
	for k := range numOracleCells {
		if e.PartitionOf(cellToken(k)) == p {
			changed, cell = max(changed, ref.lastChangeEpoch(i, k)), k
		}
	}
	if got := e.Changed(p, c); got != changed {
		t.Fatalf("epoch %d, partition %d, group %d: changed at %d, want %d", i, p, c, got, changed)
	}
	if got, want := e.Origin(p, c), ref.originEpoch(i, cell, 0); got != want {
		t.Fatalf("epoch %d, partition %d, group %d: origin %d, want %d", i, p, c, got, want)
	}
	if got, want := e.NextOrigin(p, c), ref.originEpoch(i, cell, 1); got != want {
		t.Fatalf("epoch %d, partition %d, group %d: next origin %d, want %d", i, p, c, got, want)
	}
	group, _ := e.Resized(c)
	if group.Centers == nil && !slices.Equal(e.Owners(p, c), e.Base.Owners(e.basePartition(p), e.Replicas(c))) ||
		group.NextCenters == nil && !slices.Equal(e.NextOwners(p, c),
			e.partitioningLayout().Owners(p, e.NextReplicas(c))) ||
		group.Centers != nil &&
			!sameSet(e.Owners(p, c), oraclePlacement(e.Base, e.basePartition(p), group.Centers, 1)) ||
		group.NextCenters != nil && !sameSet(e.NextOwners(p, c),
			oraclePlacement(e.partitioningLayout(), p, group.NextCenters, 1)) {
		t.Fatalf("epoch %d, partition %d, group %d: owners differ from the layouts'", i, p, c)
	}
}

// TestFollowsWithDedicatedGroups checks that Follows accepts valid successors with dedicated
// groups, also after decoding, and rejects forged ones.
func TestFollowsWithDedicatedGroups(t *testing.T) {
	r := rand.New(rand.NewPCG(86, 1))
	forged := 0
	for i := range 80 {
		o := newChangeGenerator(r)
		o.buckets, o.useDatacenters = testBuckets, i%2 == 1
		h := o.generateHistory(10)
		for i, next := range h[1:] {
			decoded, err := DecodeEpoch(AppendEpoch(nil, next))
			if err != nil {
				t.Fatal(err)
			}
			if err := h[i].Follows(decoded); err != nil {
				t.Fatalf("epoch %d: %v", next.Number, err)
			}
			if len(h[i].dedicatedGroups) == 0 {
				continue // a forged new group could be a valid first resize of another bucket
			}
			at := r.IntN(len(h[i].dedicatedGroups))
			for name, forge := range map[string]func(*dedicatedGroup){
				"bucket":  func(c *dedicatedGroup) { c.Bucket++ },
				"made":    func(c *dedicatedGroup) { c.Made = c.Made%MaxReplicas + 1 },
				"N":       func(c *dedicatedGroup) { c.N = c.N%MaxReplicas + 1 },
				"centers": func(c *dedicatedGroup) { c.Centers = Centers{"nowhere": uint32(c.N)} },
				"since":   func(c *dedicatedGroup) { c.Since++ },
				"changed": func(c *dedicatedGroup) { corruptEpochTable(r, &c.lastChanged, next.Partitions()) },
				"origin":  func(c *dedicatedGroup) { corruptEpochTable(r, &c.ownersSince, next.Partitions()) },
			} {
				e := *decoded
				e.dedicatedGroups = slices.Clone(decoded.dedicatedGroups)
				forge(&e.dedicatedGroups[at])
				if err := h[i].Follows(&e); !errors.Is(err, ErrInvalidTransition) {
					t.Fatalf("epoch %d with another %s of a bucket: %v", next.Number, name, err)
				}
				forged++
			}
			e := *decoded
			e.dedicatedGroups = e.dedicatedGroups[:len(e.dedicatedGroups)-1]
			if err := h[i].Follows(&e); !errors.Is(err, ErrInvalidTransition) &&
				(!next.Joint() || len(h[i].dedicatedGroups) == len(next.dedicatedGroups)) {
				t.Fatalf("epoch %d without a bucket's dedicated group: %v", next.Number, err)
			}
		}
	}
	if forged < 300 {
		t.Fatalf("%d forged: too few for adequate coverage", forged)
	}
}

func TestResizeRejectsInvalid(t *testing.T) {
	r := rand.New(rand.NewPCG(87, 1))
	members := testMembers(r, 5, 1)
	plan := func(partitions int, version uint64) *Layout {
		return mustPlan(t, PlanInput{Members: members, Partitions: partitions, Replicas: 5, Version: version})
	}
	h := epochHistory{Genesis(plan(4, 0))}
	h.beginRebalance(plan(4, 1), Resize{Bucket: 9, Made: 3, To: 5})
	h.endRebalance(true)
	for name, resizes := range map[string][]Resize{
		"no bucket":                  {{Bucket: 0, Made: 3, To: 5}},
		"unchanged N":                {{Bucket: 8, Made: 3, To: 3}},
		"unchanged N after a resize": {{Bucket: 9, Made: 3, To: 5}},
		"wrong original N":           {{Bucket: 9, Made: 5, To: 3}},
		"original N is zero":         {{Bucket: 8, Made: 0, To: 3}},
		"original N too large":       {{Bucket: 8, Made: 8, To: 3}},
		"no replicas":                {{Bucket: 8, Made: 3, To: 0}},
		"too many replicas":          {{Bucket: 8, Made: 3, To: 8}},
		"counts sum to less than N":  {{Bucket: 8, Made: 3, To: 3, Centers: Centers{"a": 1, "b": 1}}},
		"none in a datacenter":       {{Bucket: 8, Made: 3, To: 2, Centers: Centers{"a": 2, "b": 0}}},
		"no datacenter":              {{Bucket: 8, Made: 3, To: 2, Centers: Centers{}}},
		"twice":                      {{Bucket: 8, Made: 3, To: 4}, {Bucket: 8, Made: 3, To: 5}},
	} {
		if e, err := h.last().Begin(plan(4, 2), resizes...); e != nil || !errors.Is(err, ErrInvalidTransition) {
			t.Errorf("%s: %v, %v", name, e, err)
		}
	}
	many := make([]Resize, maxDedicatedGroups)
	for i := range many {
		many[i] = Resize{Bucket: uint64(100 + i), Made: 3, To: 2}
	}
	if _, err := h.last().Begin(plan(4, 2), many...); !errors.Is(err, ErrInvalidTransition) {
		t.Errorf("%d dedicated groups: %v", 1+len(many), err)
	}
	h.beginRebalance(plan(4, 2), many[1:]...)
	h.endRebalance(true)
	if got := h.last().Columns(); got != 255 {
		t.Errorf("%d columns", got)
	}
	if _, err := h.last().Begin(plan(1024, 3)); !errors.Is(err, ErrInvalidTransition) {
		t.Errorf("too many partitions for %d columns: %v", h.last().Columns(), err)
	}
}

// TestResizeMovesEverything checks that changing a bucket's N marks all its partitions as moving,
// even if their owners stay the same. Requests for the bucket from earlier epochs become stale, as
// do range streams for its former replication group.
func TestResizeMovesEverything(t *testing.T) {
	r := rand.New(rand.NewPCG(88, 1))
	l := mustPlan(t, PlanInput{Members: testMembers(r, 3, 1), Partitions: 4, Replicas: 3})
	again := mustPlan(t, PlanInput{Members: l.Members(), Partitions: 4, Replicas: 3, Previous: l, Version: 1})
	h := epochHistory{Genesis(l)}
	h.beginRebalance(again, Resize{Bucket: 9, Made: 3, To: 5}) // N exceeds the node count, so the owners stay
	j := h.last()
	c := j.Column(9, 3)
	if c != MaxReplicas+1 || j.Column(9, c) != c || j.Column(8, 3) != 3 || j.Replicas(c) != 3 || j.NextReplicas(c) != 5 {
		t.Errorf("group %d: N=%d, then %d", c, j.Replicas(c), j.NextReplicas(c))
	}
	for p := range 4 {
		if !j.Moves(p, c) || j.Moves(p, 3) || j.Moves(p, 5) {
			t.Errorf("partition %d: moves %v at N=3, %v at N=5, %v for the bucket", p, j.Moves(p, 3), j.Moves(p, 5), j.Moves(p, c))
		}
		for _, n := range []int{1, 2, 3, 4, 5, c, c + 1} {
			want := Serve
			if n > 5 {
				want = Stale
			}
			if got := j.Fence(0, p, n); got != want {
				t.Errorf("partition %d, group %d: %v, want %v", p, n, got, want)
			}
			if n == 3 {
				want = Stale
			}
			first, last := j.PartitionRange(p)
			if got := j.FenceRange(0, first, last, n); got != want {
				t.Errorf("a pull of partition %d, group %d: %v, want %v", p, n, got, want)
			}
		}
		if got := j.FenceBucket(1, p, 9, 3); got != Stale {
			t.Errorf("partition %d: request for the bucket's former group: %v", p, got)
		}
		if got := j.FenceBucket(1, p, 9, c); got != Serve {
			t.Errorf("partition %d: %v", p, got)
		}
	}
}
