package membership

import (
	"math/rand/v2"
	"time"

	"github.com/starling-db/starling/ring"
)

// DetectorOptions configure a Detector. Zero fields take the documented defaults.
type DetectorOptions struct {
	// Self is the local node, which is always Alive.
	Self ring.NodeID
	// Now is the clock. The default is time.Now.
	Now func() time.Time
	// Rand is the source of probe jitter. The default is randomly seeded.
	Rand *rand.Rand
	// SlowReplyThreshold is the latency above which a reply counts as slow. It should match the
	// time after which callers report a Timeout. The default is 100 ms.
	//
	// Consecutive timeouts make a node Suspect. A fast reply resets the timeout count. A slow reply
	// resets it only while the Detector is pinging the Suspect node to see whether it has
	// recovered.
	SlowReplyThreshold time.Duration
}

const (
	// timeoutsToSuspect is the number of consecutive timeouts that make a node Suspect.
	timeoutsToSuspect = 2
	// maxResponsiveReplyAge is the maximum age of the last reply for a node to be Responsive.
	maxResponsiveReplyAge = 2 * time.Second
	// The interval between probes of a Suspect node doubles from minBackoff to maxBackoff. If the
	// node recovers but fails again within backoffResetAfter, the interval keeps growing instead of
	// starting over. A slow node is thus avoided most of the time, even if it passes every probe.
	minBackoff, maxBackoff, backoffResetAfter = 200 * time.Millisecond, 2 * time.Second, 10 * time.Second
	// stallThreshold is the gap between ticks above which this process is considered to have
	// stalled.
	stallThreshold = 2 * time.Second
	// stallGrace is how long failures of other nodes are ignored or deferred after a stall. It is
	// long enough for gossip to hear from every node.
	stallGrace = 5 * time.Second
)

// EnsureDefaults returns o with defaults set for zero fields.
func (o DetectorOptions) EnsureDefaults() DetectorOptions {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Rand == nil {
		o.Rand = rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
	}
	if o.SlowReplyThreshold <= 0 {
		o.SlowReplyThreshold = 100 * time.Millisecond
	}
	return o
}
