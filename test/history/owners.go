package history

import (
	"cmp"
	"math"
	"time"
)

// Never is the sentinel time for an event that did not happen during the run.
const Never = time.Duration(math.MaxInt64)

// OwnerChange is a period in which the items of one partition key changed owners, once or several
// times. Requests below the bucket's default levels can be stale in that period; see "Topology
// changes" in docs/reference/edge-cases.md. The times are bounds: the period may have
// been shorter.
type OwnerChange struct {
	Bucket    string `json:"bucket"`
	Partition string `json:"partition"`
	// Start is a time before the topology change was committed.
	Start time.Duration `json:"start"`
	// Streamed is a time by which all new owners had streamed the items, and every former owner had
	// learned of the commit or stopped for good.
	Streamed time.Duration `json:"streamed"`
	// HintsDrainedAt is a time by which the hints for all writes that began before Streamed were delivered.
	HintsDrainedAt time.Duration `json:"drained"`
}

// DefaultQuorums returns the bucket's default R and W as numbers of replicas.
func (b Bucket) DefaultQuorums() (r, w int) {
	majority := b.N/2 + 1
	return cmp.Or(b.R, majority), cmp.Or(b.W, majority)
}
