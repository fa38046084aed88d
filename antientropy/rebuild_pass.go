package antientropy

import "slices"

// A rebuild syncs a replica with every other owner. Scheduled sessions would meanwhile send the same
// items again, so they skip that replica. They resume between the rebuild's passes, because a rebuild
// can wait for an unreachable owner indefinitely.

// BeginRebuildPass records that this node is syncing its rebuilding replicas, until end is called.
func (r *Runner) BeginRebuildPass() (end func()) {
	r.numRebuildPasses.Add(1)
	return func() { r.numRebuildPasses.Add(-1) }
}

// LeftToRebuild returns those of the partitions that a pass of the rebuild is about to sync.
func (r *Runner) LeftToRebuild(plan SyncPlan, group int, partitions []int) []int {
	return slices.DeleteFunc(slices.Clone(partitions), func(p int) bool { return !r.isLeftToRebuild(plan, group, p) })
}

func (r *Runner) isLeftToRebuild(plan SyncPlan, group, partition int) bool {
	return r.numRebuildPasses.Load() > 0 && r.opts.Store.WatermarksFor(group, firstToken(plan, partition)).Rebuilding
}
