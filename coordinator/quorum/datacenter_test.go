package quorum

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// datacenterSizes lists the number of owners in each datacenter. Replica indexes are assigned
// consecutively, one datacenter after another.
type datacenterSizes []int

func (c datacenterSizes) numOwners() (n int) {
	for _, size := range c {
		n += size
	}
	return n
}

// ownerSet returns the owner set of datacenter d, with a quorum size of need.
func (c datacenterSizes) ownerSet(d, need int) OwnerSet {
	before := c[:d].numOwners()
	return OwnerSet{N: c[d], QuorumSize: need, WriteBackQuorum: need,
		Replicas: firstNReplicas(before+c[d]) &^ firstNReplicas(before)}
}

func (c datacenterSizes) majority(d int) OwnerSet { return c.ownerSet(d, c[d]/2+1) }

// eachQuorum returns the owner sets that require a majority in every datacenter.
func (c datacenterSizes) eachQuorum() (sides []OwnerSet) {
	for d := range c {
		sides = append(sides, c.majority(d))
	}
	return sides
}

// TestPutInDatacentersExhaustive tries every combination of acknowledgments and failures in one to
// four datacenters, at levels that cover one or all of them. A put succeeds if each covered
// datacenter has its quorum, and fails if one cannot reach it. The error must name that datacenter.
func TestPutInDatacentersExhaustive(t *testing.T) {
	for _, c := range []datacenterSizes{{3}, {1, 1}, {2, 2}, {3, 3}, {3, 2, 1}, {1, 1, 1, 1}} {
		plans := [][]OwnerSet{c.eachQuorum()}
		for d := range c {
			plans = append(plans, []OwnerSet{c.majority(d)}, []OwnerSet{c.ownerSet(d, 1)})
		}
		for _, sides := range plans {
			n := c.numOwners()
			for acked := range firstNReplicas(n) + 1 {
				for failed := range firstNReplicas(n) + 1 {
					if acked&failed == 0 {
						checkPutVerdict(t, n, sides, acked, failed)
					}
				}
			}
		}
	}
}

func checkPutVerdict(t *testing.T, n int, sides []OwnerSet, acked, failed ReplicaSet) {
	t.Helper()
	p := NewPut(PutPlan{N: n, OwnerSets: sides, ReplicaUp: slices.Repeat([]bool{true}, n), Strict: true})
	if len(p.Start()) != n {
		t.Fatalf("%v: sends to %v, want all owners", sides, p.Start())
	}
	for replica := range n {
		if acked.Has(replica) {
			p.Ack(replica)
		} else if failed.Has(replica) {
			p.MarkFailed(replica)
		}
	}
	want, worst := PutSucceeded, 0
	for i, s := range sides {
		received, live := bits.OnesCount64(uint64(acked&s.Replicas)), bits.OnesCount64(uint64(s.Replicas&^failed))
		if received < s.QuorumSize && want == PutSucceeded {
			want = PutPending
		}
		if live < s.QuorumSize {
			want = PutFailed
		}
		got := sides[p.WorstSet()]
		if gotLive := bits.OnesCount64(uint64(got.Replicas &^ failed)); live < s.QuorumSize &&
			gotLive >= got.QuorumSize {
			worst = i + 1
		}
	}
	if p.Verdict() != want || worst > 0 || p.WorstSetProgress().Required != sides[p.WorstSet()].QuorumSize {
		t.Fatalf("%v, acknowledged %b, failed %b: %v, lacking %d; want %v", sides, acked, failed, p.Verdict(), p.WorstSet(), want)
	}
}

// quorumsIntersect reports whether every quorum of one request intersects every quorum of another.
func quorumsIntersect(n int, a, b []OwnerSet) bool {
	for set := range firstNReplicas(n) + 1 {
		if hasQuorumInEachSet(a, set) && hasQuorumInEachSet(b, firstNReplicas(n)&^set) {
			return false
		}
	}
	return true
}

// TestDatacenterReadsSeeIntersectingWrites checks, for all consistency levels, that a read observes every
// earlier write or read whose quorum must intersect its own.
func TestDatacenterReadsSeeIntersectingWrites(t *testing.T) {
	seeds := uint64(20000)
	if !long.Enabled() {
		seeds /= 10
	}
	done, promised := 0, 0
	for seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 11))
		c := make(datacenterSizes, 1+rng.IntN(3))
		for d := range c {
			c[d] = 1 + rng.IntN(3)
		}
		n := c.numOwners()
		w := &rebalanceSim{
			t: t, rng: rng, seed: seed, ownerCounts: jointOwners{both: n},
			writesByOwner: make([]ReplicaSet, n), failOneIn: 2 + rng.IntN(10),
		}
		type seen struct {
			writes ReplicaSet
			by     []OwnerSet
		}
		var past []seen
		for write := range 6 {
			level := c.randomLevel(rng)
			w.visibleWrites = 0
			if w.put(write, level); w.visibleWrites != 0 {
				past = append(past, seen{w.visibleWrites, level})
			}
			w.visibleWrites, level = 0, c.randomLevel(rng)
			for _, s := range past {
				if quorumsIntersect(n, s.by, level) {
					w.visibleWrites |= s.writes
					promised++
				}
			}
			before := w.numSucceeded
			if w.get(GetPlan{NumCandidates: n, NumOwners: n, OwnerSets: level}); w.numSucceeded > before &&
				level[0].QuorumSize > 1 {
				past = append(past, seen{w.visibleWrites, level})
			}
		}
		done += w.numSucceeded
	}
	if done < int(seeds) || promised < int(seeds) {
		t.Fatalf("too little coverage: %d requests succeeded in %d runs, %d intersections", done, seeds, promised)
	}
}

// randomLevel returns the owner sets of a random datacenter-aware consistency level.
func (c datacenterSizes) randomLevel(rng *rand.Rand) []OwnerSet {
	switch d := rng.IntN(len(c)); rng.IntN(4) {
	case 0:
		return []OwnerSet{c.ownerSet(d, 1)}
	case 1:
		return c.eachQuorum()
	default:
		return []OwnerSet{c.majority(d)}
	}
}

// TestWhichLevelsIntersect checks "Consistency across datacenters" in docs/concepts/guarantees.md.
func TestWhichLevelsIntersect(t *testing.T) {
	for _, c := range []datacenterSizes{{3, 3}, {2, 2}, {3, 2}, {1, 3}, {2, 2, 2}} {
		n := c.numOwners()
		quorum := []OwnerSet{{N: n, QuorumSize: n/2 + 1, Replicas: firstNReplicas(n)}}
		for name, p := range map[string]struct {
			w, r []OwnerSet
			want bool
		}{
			"local_quorum, local_quorum there":     {[]OwnerSet{c.majority(0)}, []OwnerSet{c.majority(0)}, true},
			"local_quorum, local_quorum elsewhere": {[]OwnerSet{c.majority(0)}, []OwnerSet{c.majority(1)}, false},
			"each_quorum, local_quorum":            {c.eachQuorum(), []OwnerSet{c.majority(1)}, true},
			"local_quorum, each_quorum":            {[]OwnerSet{c.majority(0)}, c.eachQuorum(), true},
			"each_quorum, each_quorum":             {c.eachQuorum(), c.eachQuorum(), true},
			"each_quorum, quorum":                  {c.eachQuorum(), quorum, true},
			"quorum, each_quorum":                  {quorum, c.eachQuorum(), true},
			"local_quorum, quorum":                 {[]OwnerSet{c.majority(0)}, quorum, slices.Equal(c, datacenterSizes{2, 2})}, // 2 of 4 and 3 of 4
		} {
			if got := quorumsIntersect(n, p.w, p.r); got != p.want {
				t.Error(fmt.Sprint(c, ": ", name, ": intersect = ", got))
			}
		}
	}
}
