package quorum

import "github.com/starling-db/starling/internal/base/invariants"

// assertCount checks that each counted acknowledgment comes from a replica of its own.
func (p *Put) assertCount(count Count) {
	acked := 0
	for _, w := range p.writes {
		if w.status == writeAcked {
			acked++
		}
	}
	if count.Received > acked || count.Live > p.numOwners {
		invariants.Failf("a put to %d owners has %d acknowledgments, but counts %+v", p.numOwners, acked, count)
	}
}
