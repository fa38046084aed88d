package cluster

import (
	"time"

	"github.com/starling-db/starling/ring"
)

// minDistantRoundTrip is the round trip from which the network limits bulk work more than the disk.
const minDistantRoundTrip = 10 * time.Millisecond

// IsDistant reports whether a node is so far away that bulk work needs more requests in flight.
func (v *View) IsDistant(id ring.NodeID) bool { return v.RoundTrip(id) >= minDistantRoundTrip }
