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
	Alive(ring.NodeID) bool
	Name(ring.NodeID) string
}

// Replicas reports the local replicas that lack data.
type Replicas interface {
	// MissingRequiredRanges returns the number of required token ranges that the node has not
	// finished streaming. A range is required if the node owns it in the current layout, or is
	// joining the cluster and will own it.
	MissingRequiredRanges() int
	// RebuildingOwnedPartitions returns the number of owned replicas that the node is rebuilding.
	RebuildingOwnedPartitions() int
	// MissedRestores returns the number of restored buckets whose items the node is still fetching.
	MissedRestores() int
}

// DataReadyCheck reports whether this node has its place in the ring and the data that it owns. It is part
// of /readyz?settled, the probe that passes once a node has caught up.
//
// A rebalance can commit while many members are still streaming the ranges that they gained, and failing
// their readiness probes would take all of them out of service. Such ranges therefore fail Check only after
// a restart, and for at most maxCatchUpWait. They always fail CheckComplete.
type DataReadyCheck struct {
	cluster  Cluster
	replicas Replicas

	// memberSince is when the node finished joining or started as a member, on the monotonic clock.
	// It is nil until then.
	memberSince atomic.Pointer[time.Duration]

	mu sync.Mutex
	// memberSinceWhenStreamed is the value that memberSince had when the node finished streaming
	// its ranges. If the two pointers differ, streaming is not known to have finished since the
	// node last joined.
	memberSinceWhenStreamed *time.Duration
	cachedUntil             time.Duration // when cachedErr expires, on the monotonic clock
	cachedErr               error
	// rangesErr is the cached result of CheckComplete, which expires at rangesUntil.
	rangesErr   error
	rangesUntil time.Duration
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
	if hasJoined(d.cluster.Snapshot(), d.cluster.Self()) {
		d.memberSince.CompareAndSwap(nil, new(d.cluster.MonotonicNow()))
	} else {
		d.memberSince.Store(nil)
	}
}

// Check returns an error while the node has yet to join, or is streaming or rebuilding replicas.
func (d *DataReadyCheck) Check() error {
	snap := d.cluster.Snapshot()
	if !hasJoined(snap, d.cluster.Self()) {
		return checkSpare(d.cluster, snap)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	since, now := d.memberSince.Load(), d.cluster.MonotonicNow()
	if since == nil { // OnMetadataChange has yet to run
		return ErrDataMissing
	}
	// If the node has left the ring and joined again, a cached success no longer applies.
	if now >= d.cachedUntil || d.cachedErr == nil && since != d.memberSinceWhenStreamed {
		d.cachedErr, d.cachedUntil = d.checkReplicas(snap, since, now), now+checkCacheTTL
	}
	return d.cachedErr
}

// CheckComplete implements /readyz?complete. It returns an error while the node lacks any range that it owns.
func (d *DataReadyCheck) CheckComplete() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := d.cluster.MonotonicNow(); now >= d.rangesUntil {
		d.rangesErr, d.rangesUntil = d.checkRanges(), now+checkCacheTTL
	}
	return d.rangesErr
}

func (d *DataReadyCheck) checkRanges() error {
	if n := d.replicas.MissingRequiredRanges(); n > 0 {
		return fmt.Errorf("%w (token ranges left to stream: %d)", ErrDataMissing, n)
	}
	return nil
}

func (d *DataReadyCheck) checkReplicas(snap *metadata.Snapshot, since *time.Duration, now time.Duration) error {
	if since != d.memberSinceWhenStreamed {
		if err := d.checkRanges(); err != nil && (now-*since <= maxCatchUpWait || isNewcomer(snap, d.cluster.Self())) {
			return err
		}
		d.memberSinceWhenStreamed = since
	}
	if n := d.replicas.RebuildingOwnedPartitions(); n > 0 {
		return fmt.Errorf("%w (partitions left to rebuild: %d)", ErrDataMissing, n)
	}
	if n := d.replicas.MissedRestores(); n > 0 {
		return fmt.Errorf("%w (restored buckets left to fetch: %d)", ErrDataMissing, n)
	}
	return nil
}
