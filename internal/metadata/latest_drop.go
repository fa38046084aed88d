package metadata

import "github.com/starling-db/starling/causal"

// LatestDrop returns an upper bound on the time at which a bucket was last dropped, or 0 if none was.
func (m *Manager) LatestDrop() causal.HLC {
	doc := m.current.Load().doc
	latest := doc.wire.GetForgottenHlc()
	for _, b := range doc.buckets {
		switch e := b.entry; {
		case e.GetDropped():
			latest = max(latest, e.GetDroppedHlc())
		case firstTrackedGeneration(e) < e.GetGeneration(): // the bucket has replaced the entry of a dropped one
			latest = max(latest, e.GetBucket().GetCreatedHlc())
		}
	}
	return causal.HLC(latest)
}
