package bench

import (
	"encoding/binary"
	"hash/fnv"
	"math"
	"math/rand/v2"
)

// zipfTheta is the skew of YCSB's zipfian distributions.
const zipfTheta = 0.99

// zipf generates ranks below n, where rank r has a probability proportional to 1/(r+1)^theta. Like
// YCSB, it uses the algorithm of Gray et al., "Quickly generating billion-record synthetic
// databases", SIGMOD 1994, which is exact for the first two ranks and approximate for the rest. It
// is not safe for concurrent use.
type zipf struct {
	n     uint64  // number of ranks; rank 0 is the most popular
	theta float64 // skew of the distribution
	zeta  float64 // the sum of 1/i^theta for i from 1 to n
	zeta2 float64 // zeta for n = 2
	// alpha and eta are precomputed terms of the rank formula in next, named as in the paper.
	alpha, eta float64
}

// newZipf returns a distribution over n ranks. It requires n >= 1 and 0 < theta < 1.
func newZipf(n uint64, theta float64) *zipf {
	return newZipfWithZeta(n, theta, zeta(n, theta))
}

// newZipfWithZeta is like newZipf but takes a precomputed zeta.
func newZipfWithZeta(n uint64, theta, zeta float64) *zipf {
	z := &zipf{n: n, theta: theta, zeta: zeta, zeta2: 1 + math.Pow(0.5, theta), alpha: 1 / (1 - theta)}
	z.updateEta()
	return z
}

// updateEta recomputes eta after n has changed.
func (z *zipf) updateEta() {
	if z.n <= 2 {
		z.eta = 0 // next does not use eta if there are at most two ranks
		return
	}
	z.eta = (1 - math.Pow(2/float64(z.n), 1-z.theta)) / (1 - z.zeta2/z.zeta)
}

// grow raises the number of ranks to n, at the cost of one math.Pow per new rank.
func (z *zipf) grow(n uint64) {
	if n <= z.n {
		return
	}
	for i := z.n + 1; i <= n; i++ {
		z.zeta += math.Pow(float64(i), -z.theta)
	}
	z.n = n
	z.updateEta()
}

// next returns a rank below n.
func (z *zipf) next(rng *rand.Rand) uint64 {
	u := rng.Float64()
	uz := u * z.zeta
	switch {
	case uz < 1 || z.n == 1:
		return 0
	case uz < z.zeta2 || z.n == 2:
		return 1
	}
	rank := uint64(float64(z.n) * math.Pow(z.eta*u-z.eta+1, z.alpha))
	return min(rank, z.n-1)
}

// maxExactZetaTerms is the number of terms that zeta sums directly.
const maxExactZetaTerms = 1_000_000

// zeta returns the sum of 1/i^theta for i from 1 to n. It approximates the terms beyond
// maxExactZetaTerms with the Euler-Maclaurin formula, whose error there is below float64 precision.
func zeta(n uint64, theta float64) float64 {
	head := min(n, maxExactZetaTerms)
	sum := 0.0
	for i := head; i > 0; i-- { // smallest terms first, for precision
		sum += math.Pow(float64(i), -theta)
	}
	if n == head {
		return sum
	}
	a, b := float64(head), float64(n)
	integral := (math.Pow(b, 1-theta) - math.Pow(a, 1-theta)) / (1 - theta)
	endpointCorrection := (math.Pow(b, -theta) - math.Pow(a, -theta)) / 2
	derivativeCorrection := theta / 12 * (math.Pow(a, -theta-1) - math.Pow(b, -theta-1))
	return sum + integral + endpointCorrection + derivativeCorrection
}

// fnvHash hashes i with 64-bit FNV, as YCSB does, so that hot items are not adjacent.
func fnvHash(i uint64) uint64 {
	var b [8]byte
	binary.LittleEndian.PutUint64(b[:], i)
	h := fnv.New64a()
	_, _ = h.Write(b[:]) // never fails
	return h.Sum64()
}
