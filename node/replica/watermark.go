package replica

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// LowWatermark returns the local replica's low watermark at a ring position, or zero if it has none.
func (p *Replicas) LowWatermark(group int, position ring.Token) causal.HLC {
	if w := p.store.WatermarksFor(group, uint64(position)); !w.Rebuilding {
		return w.LowWatermark
	}
	return 0
}
