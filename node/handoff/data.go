package handoff

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// Cluster is the part of a node's view of the cluster that a DataReadyCheck uses.
type Cluster interface {
	Self() ring.NodeID
	Snapshot() *metadata.Snapshot
	MonotonicNow() time.Duration
}

// Replicas reports the local replicas that lack data.
type Replicas interface {
	// MissingRequiredRanges returns the number of required token ranges that the node has not
	// finished streaming. A range is required if the node owns it in the current layout, or is
	// joining the cluster and will own it.
	MissingRequiredRanges() int
	// RebuildingPartitions returns the number of replicas that the node is rebuilding.
	RebuildingPartitions() int
	// MissedRestores returns the number of restored buckets whose items the node is still fetching.
	MissedRestores() int
}

// DataReadyCheck reports whether this node has the data that it owns. It is part of /readyz?settled, the
// probe that passes once a node has caught up. It always passes once maxCatchUpWait has elapsed
// since the node started or became a member.
//
// After the node has finished its initial streaming, only a replica rebuild or a missed restore can fail
// the check. Streaming for a later rebalance does not: a rebalance can commit while many members are still
// streaming, and failing their readiness probes would take all of them out of service.
type DataReadyCheck struct {
	cluster  Cluster
	replicas Replicas

	// memberSince is when the node became a member or started as one, on the monotonic clock. It is
	// nil while the node is not a member.
	memberSince atomic.Pointer[time.Duration]

	mu sync.Mutex
	// memberSinceWhenStreamed is the value that memberSince had when the node finished streaming
	// its ranges. If the two pointers differ, streaming is not known to have finished since the
	// node last joined.
	memberSinceWhenStreamed *time.Duration
	cachedUntil             time.Duration // when cachedErr expires, on the monotonic clock
	cachedErr               error
}

// ErrDataMissing is wrapped by the errors of DataReadyCheck.Check. Its message reveals no details.
var ErrDataMissing = errors.New("this node does not have all of its data yet")

// NewDataReadyCheck returns the check for a node that starts now.
func NewDataReadyCheck(c Cluster, r Replicas) *DataReadyCheck {
	return &DataReadyCheck{cluster: c, replicas: r}
}

// OnMetadataChange must be called once at the start and after each change to the cluster metadata.
// It does not block.
func (d *DataReadyCheck) OnMetadataChange() {
	if d.cluster.Snapshot().IsMember(d.cluster.Self()) {
		d.memberSince.CompareAndSwap(nil, new(d.cluster.MonotonicNow()))
	} else {
		d.memberSince.Store(nil)
	}
}

// Check returns an error while the node is streaming or rebuilding replicas.
func (d *DataReadyCheck) Check() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	since, now := d.memberSince.Load(), d.cluster.MonotonicNow()
	if since == nil || now-*since > maxCatchUpWait {
		return nil
	}
	// If the node has left the ring and joined again, a cached success no longer applies.
	if now >= d.cachedUntil || d.cachedErr == nil && since != d.memberSinceWhenStreamed {
		d.cachedErr, d.cachedUntil = d.checkReplicas(since), now+checkCacheTTL
	}
	return d.cachedErr
}

func (d *DataReadyCheck) checkReplicas(since *time.Duration) error {
	if since != d.memberSinceWhenStreamed {
		if n := d.replicas.MissingRequiredRanges(); n > 0 {
			return fmt.Errorf("%w (token ranges left to stream: %d)", ErrDataMissing, n)
		}
		d.memberSinceWhenStreamed = since
	}
	if n := d.replicas.RebuildingPartitions(); n > 0 {
		return fmt.Errorf("%w (partitions left to rebuild: %d)", ErrDataMissing, n)
	}
	if n := d.replicas.MissedRestores(); n > 0 {
		return fmt.Errorf("%w (restored buckets left to fetch: %d)", ErrDataMissing, n)
	}
	return nil
}
