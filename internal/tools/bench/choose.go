package bench

import (
	"fmt"
	"math/rand/v2"
	"sync"
)

// Distribution determines which items a workload accesses.
type Distribution string

// The supported distributions.
const (
	// Zipfian makes a few items hot. The hot items are spread across the key space.
	Zipfian Distribution = "zipfian"
	// Uniform accesses all items with equal probability.
	Uniform Distribution = "uniform"
	// Latest is zipfian by recency: the most recently inserted item is the hottest.
	Latest Distribution = "latest"
)

// ParseDistribution parses a distribution name.
func ParseDistribution(s string) (Distribution, error) {
	switch d := Distribution(s); d {
	case Zipfian, Uniform, Latest:
		return d, nil
	}
	return "", fmt.Errorf("invalid distribution %q: must be %s, %s or %s", s, Zipfian, Uniform, Latest)
}

// numZipfRanks is the number of popularity ranks that the zipfian distribution draws from; each
// rank is then hashed to an item. As in YCSB, the number is independent of the item count, so the
// hottest item gets 1 in 26 accesses at any size.
const numZipfRanks = 10_000_000_000

// zipfRanksZeta caches zeta(numZipfRanks, zipfTheta), the normalization constant of the
// distribution, which is slow to compute and which every worker needs.
var zipfRanksZeta = sync.OnceValue(func() float64 { return zeta(numZipfRanks, zipfTheta) })

// itemChooser picks an item number. It is not safe for concurrent use.
type itemChooser func(rng *rand.Rand) uint64

// newChooser returns a function that picks among the preloaded items according to d. The Latest
// distribution also picks items inserted during the run.
func (d Distribution) newChooser(items *KeySpace) itemChooser {
	n := items.numPreloaded
	switch d {
	case Uniform:
		return func(rng *rand.Rand) uint64 { return rng.Uint64N(n) }
	case Latest:
		z := newZipf(n, zipfTheta)
		return func(rng *rand.Rand) uint64 {
			z.grow(items.NumStored())
			return z.n - 1 - z.next(rng)
		}
	}
	z := newZipfWithZeta(numZipfRanks, zipfTheta, zipfRanksZeta())
	return func(rng *rand.Rand) uint64 { return fnvHash(z.next(rng)) % n }
}
