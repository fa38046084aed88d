package check_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// oracle computes the cover relations by brute force.
type oracle struct {
	it *item.Item
	// Entry [a][b] holds if write a may, or certainly does, cover (supersede) write b.
	mayCover, mustCover relation
}

type relation [][]bool

func newRelation(n int, holds func(a, b int) bool) relation {
	r := make(relation, n)
	for a := range r {
		r[a] = make([]bool, n)
		for b := range r[a] {
			r[a][b] = holds(a, b)
		}
	}
	return r
}

// transitiveClosure computes the transitive closure of r in place and returns it.
func (r relation) transitiveClosure() relation {
	for k := range r {
		for a := range r {
			for b := range r {
				r[a][b] = r[a][b] || r[a][k] && r[k][b]
			}
		}
	}
	return r
}

func (r relation) compose(o relation) relation {
	return newRelation(len(r), func(a, b int) bool {
		for k := range r {
			if r[a][k] && o[k][b] {
				return true
			}
		}
		return false
	})
}

func newOracle(it *item.Item) *oracle {
	n := len(it.Writes)
	op := func(p int) *history.Op { return it.Writes[p].Op }
	saw := func(a, b int) bool { return slices.Contains(op(a).ContextWrites, op(b).Write) }
	context := newRelation(n, func(a, b int) bool { return a == b || saw(a, b) }).transitiveClosure()
	// A delete without a context may cover any write that started before the delete ended. A write
	// that it covers through another such delete also started before then.
	unseen := newRelation(n, func(a, b int) bool {
		return a == b || op(a).ReplacesAll && (op(a).Outcome == history.Unknown || op(b).Start <= op(a).End)
	})
	return &oracle{
		it: it, mayCover: context.compose(unseen).compose(context),
		mustCover: newRelation(n, func(a, b int) bool {
			return saw(a, b) || op(a).ReplacesAll && op(b).Outcome == history.Done && op(b).End < op(a).Start
		}).transitiveClosure(),
	}
}

func (o *oracle) missing(from, wanted []int) (out []int) {
	for _, p := range wanted {
		if !slices.ContainsFunc(from, func(q int) bool { return o.mayCover[q][p] }) {
			out = append(out, p)
		}
	}
	return out
}

func randomIndexes(rng *rand.Rand, n, maxCount int) []int {
	all := rng.Perm(n)[:min(n, 1+rng.IntN(maxCount))]
	slices.Sort(all)
	return all
}

func TestCoverageAgainstOracle(t *testing.T) {
	queries, withMissing := 0, 0
	for seed := range uint64(12) {
		for _, it := range item.SplitByKey(historytest.Random(seed, history.Siblings, 300)) {
			if len(it.Writes) == 0 {
				continue
			}
			o := newOracle(it)
			rng := rand.New(rand.NewPCG(seed, 2))
			for range 200 {
				from, wanted := randomIndexes(rng, len(it.Writes), 3), randomIndexes(rng, len(it.Writes), 5)
				got, want := it.Missing(from, wanted), o.missing(from, wanted)
				if !slices.Equal(got, want) {
					t.Fatalf("seed %d, %v: Missing(%v, %v) = %v, want %v", seed, it.Key, from, wanted, got, want)
				}
				queries++
				if len(got) > 0 {
					withMissing++
				}
				p, found := it.FindCovered(from)
				wantFound := slices.ContainsFunc(from, func(a int) bool {
					return slices.ContainsFunc(from, func(b int) bool { return o.mustCover[a][b] })
				})
				// FindCovered may miss a version that is covered only through a delete without a
				// context.
				if found && !slices.ContainsFunc(from, func(a int) bool { return o.mustCover[a][p] }) {
					t.Fatalf("seed %d, %v: FindCovered(%v) = %d", seed, it.Key, from, p)
				}
				if !found && wantFound &&
					!slices.ContainsFunc(it.Writes, func(w item.Write) bool { return w.Op.ReplacesAll }) {
					t.Fatalf("seed %d, %v: FindCovered(%v) finds nothing", seed, it.Key, from)
				}
			}
			all := make([]int, len(it.Writes))
			for p := range all {
				all[p] = p
			}
			from := randomIndexes(rng, len(all), 3)
			if got, want := it.Missing(from, all), o.missing(from, all); !slices.Equal(got, want) {
				t.Fatalf("seed %d, %v: Missing(%v, all) = %v, want %v", seed, it.Key, from, got, want)
			}
			checkCertainCoverage(t, it, o, rng)
		}
	}
	if withMissing < queries/10 || withMissing > queries*9/10 {
		t.Errorf("%d of %d queries found missing writes: the sample is too skewed", withMissing, queries)
	}
}

// checkCertainCoverage checks the CertainCoverage of a random set of writes against the oracle.
func checkCertainCoverage(t *testing.T, it *item.Item, o *oracle, rng *rand.Rand) {
	t.Helper()
	m, added := it.NewCertainCoverage(), randomIndexes(rng, len(it.Writes), 4)
	for _, p := range added {
		m.Add(p)
	}
	for p := range it.Writes {
		_, covered := m.CoveredBy(p)
		if want := slices.ContainsFunc(added, func(a int) bool { return o.mustCover[a][p] }); covered != want {
			t.Fatalf("%v: write %d, after %v were added: covered %t, want %t", it.Key, p, added, covered, want)
		}
	}
}
