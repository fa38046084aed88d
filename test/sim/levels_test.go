package sim

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// TestAsymmetricQuorumsDuringRebalance runs strict clients at R=1, W=N and at R=N, W=1 during
// topology changes. Random plans rarely generate these pairs. Plans that lose a disk are excluded,
// because disk loss disables the freshness check.
func TestAsymmetricQuorumsDuringRebalance(t *testing.T) {
	long.Test(t)
	fits := func(p *Plan) bool {
		return len(p.TopologyChanges) > 0 &&
			!slices.ContainsFunc(p.TopologyChanges, func(m TopologyChange) bool {
				return slices.Contains(lossyChanges, m.Kind)
			}) &&
			!slices.ContainsFunc(p.Faults, func(f Fault) bool { return f.Kind == DiskReverted })
	}
	runSeeds(t, min(*numSeedsFlag, 3), fits, func(p *Plan) {
		for i := range p.Sessions {
			s := &p.Sessions[i]
			b := p.Buckets[slices.IndexFunc(p.Buckets, func(b Bucket) bool { return b.Name == s.Bucket })]
			if s.SingleWriter || b.Policy == history.Linear {
				continue
			}
			s.Strict, s.R, s.W = true, 1, b.N
			if i%2 == 0 {
				s.R, s.W = b.N, 1
			}
		}
	})
}
