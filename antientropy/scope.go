package antientropy

import (
	"context"
	"errors"
)

// ForBucket restricts the plan to one bucket, which may leave it empty. If bucket is 0, it returns
// the plan unchanged.
func (p SyncPlan) ForBucket(bucket uint64) SyncPlan {
	if bucket == 0 {
		return p
	}
	var groups []SharedReplicationGroup
	for _, s := range p.Groups {
		if restricted, ok := s.ForBucket(bucket); ok {
			groups = append(groups, restricted)
		}
	}
	p.Groups = groups
	return p
}

// ForBucket restricts the group to one bucket and reports whether the group contains it. If bucket
// is 0, it returns the group unchanged.
func (s SharedReplicationGroup) ForBucket(bucket uint64) (SharedReplicationGroup, bool) {
	if bucket == 0 {
		return s, true
	}
	for i, b := range s.Buckets {
		if b == bucket {
			s.Buckets, s.Policies = s.Buckets[i:i+1:i+1], s.Policies[i:i+1:i+1]
			return s, true
		}
	}
	return s, false
}

// isFullRepair reports whether the scope compares and repairs all shared data.
func (s Scope) isFullRepair() bool {
	return !s.DryRun && s.Partitions == nil && s.Bucket == 0 && s.Group == 0
}

// requestOverheadBytes is the fixed cost of one anti-entropy request and its local reads, expressed
// in bytes. session.yieldToForeground charges this cost, plus the bytes read or transferred, to the
// budget that throttles background work.
const requestOverheadBytes = 4 << 10

// errRepairWindowClosed stops a scheduled session when the repair window (the time of day in which
// background repair may run) ends.
var errRepairWindowClosed = errors.New("antientropy: the repair window has closed")

// countReads notes the bytes that the two replicas have read for one request, for yieldToForeground to
// charge. The rate applies to each node, so it counts and returns the larger amount.
func (sess *session) countReads(local int, remote uint64) int {
	const maxPlausibleRead = 1 << 30
	read := max(local, int(min(remote, maxPlausibleRead)))
	sess.unchargedReadBytes += read
	return read
}

// yieldToForeground pauses a background anti-entropy session (one with scope.Group set) before its next
// request, so that foreground work can run. If the repair window has closed, it returns
// errRepairWindowClosed, but only for scheduled sessions. Watermark rounds and rebuilds run to
// completion.
func (sess *session) yieldToForeground(ctx context.Context) error {
	read := sess.unchargedReadBytes
	sess.unchargedReadBytes = 0
	if sess.scope.Group == 0 {
		return nil
	}
	if sess.parallel != nil {
		sess.parallel.slotLock <- struct{}{} // the holder returns once ctx is done
		defer func() { <-sess.parallel.slotLock }()
	}
	if sess.scope.RebuildObserver != nil {
		return sess.concurrencySlot.YieldForRebuild(ctx, requestOverheadBytes)
	}
	// A transferred item was also read, and counts once.
	cost := requestOverheadBytes + max(int(sess.Bytes-sess.bytesChargedToBudget), read)
	sess.bytesChargedToBudget = sess.Bytes
	if err := sess.concurrencySlot.Yield(ctx, cost); err != nil {
		return err
	}
	if sess.isScheduled && !sess.opts.Budget.InRepairWindow() {
		return errRepairWindowClosed
	}
	return nil
}
