package repair

import "github.com/starling-db/starling/antientropy"

// Obstacles returns the reasons why this node's watermark rounds fail or do not start, with one
// explanation per cause. It covers failures only for the partitions whose rounds this node leads.
func (r *Rounds) Obstacles() map[antientropy.WaitCause]string {
	out := make(map[antientropy.WaitCause]string)
	snap := r.opts.Metadata.Snapshot()
	if !snap.Bootstrapped() {
		return out
	}
	for _, f := range r.Failures() {
		out[f.Cause] = max(out[f.Cause], f.Reason) // any reason will do, but the choice must be stable
	}
	if snap.Epoch.Joint() {
		out[antientropy.WaitRebalance] = "a rebalance is in progress"
	}
	if len(snap.RestoringBuckets()) > 0 {
		out[antientropy.WaitRestore] = "a bucket is being restored"
	}
	switch {
	case r.opts.Interval <= 0:
		out[antientropy.WaitSchedule] = "periodic repair is disabled"
	case !r.opts.Budget.InRepairWindow():
		out[antientropy.WaitSchedule] = "the repair window is closed"
	}
	return out
}
