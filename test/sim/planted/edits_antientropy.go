package planted

// antiEntropyEdits plant the bugs in Merkle trees, watermark rounds and tombstone GC.
var antiEntropyEdits = []edit{
	insertBefore("storage/merkle_tree.go", "for i := range b.leafChanges {\n\t\tc := &b.leafChanges[i]\n",
		`if planted.OneIn("skip-tree-update", 50) { b.leafChanges = nil }`),
	extendExpr("antientropy/leaf_log.go", "rest.local == rest.remote", `|| planted.Is("leaf-log-without-proof")`),

	// Watermarks and tombstone GC.
	insertBefore("storage/purge_load.go", "return p.loadCounts()",
		`if planted.Is("purge-queue-not-loaded") { clear(q.buckets) }`),
	insertBefore("storage/purge_sweep.go", "remaining, changed := ", // a scrub would hide the bug
		`if planted.Is("purge-queue-not-loaded") { return }`),
	insertBefore("storage/purge_watermarks.go", "return min(causal.PurgeBefore(",
		`if planted.Is("purge-by-wall-clock") { c.GCThreshold = clock.Peek() }`),
	insertBefore("antientropy/gc/tombstones.go", "err := p.discardExpired(ctx)",
		`if planted.Is("purge-by-wall-clock") { p.purge(ctx) }`),
	insertAfter("antientropy/watermark/table.go", "watermarks.Rebuilding = true",
		`if planted.Is("floor-from-gossip") {
			watermarks.LowWatermark, watermarks.Rebuilding = watermarks.GCThreshold, false
		}`),
	extendExpr("causal/merge.go", "<= s.PurgeLevel && local.Floor < s.PurgeLevel", `&& !planted.Is("no-floors")`),
	insertAfter("antientropy/repair/round_participant.go", "c.LowWatermark = max(c.LowWatermark, lowWatermark)",
		`if planted.Is("purge-at-present-watermark") { c.GCThreshold = lowWatermark }`),

	// Watermark rounds.
	replace("antientropy/round_leader.go", "if !up {",
		`if !up && planted.Is("round-without-down-member") {
			round.processIDs[id] = 1
		} else if !up {`),
	insertBefore("antientropy/round_leader.go", "fanOut(coordinators, func(id ring.NodeID) func() {\n\t\ta, err :=",
		`type pairKey struct {
			a, b  ring.NodeID
			group int
		}
		earlyErrs := make(map[pairKey]error)
		if planted.Is("exchange-before-attest") {
			early := NewRound(round.LowWatermark, assignment.Partitions)
			for _, id := range early.Coordinators() {
				early.processIDs[id] = 1
			}
			for _, pair := range early.PairsToSync() {
				_, earlyErrs[pairKey{pair.A, pair.B, pair.Group}] = peer.SyncPair(ctx, pair)
			}
		}`),
	replace("antientropy/round_leader.go", "unresolved, err := peer.SyncPair(ctx, pair)",
		`var unresolved []uint32
		var err error
		switch {
		case planted.Is("exchange-before-attest"):
			err = earlyErrs[pairKey{pair.A, pair.B, pair.Group}]
		case planted.Is("round-without-down-member") &&
			!(r.opts.Cluster.MayBeUp(pair.A) && r.opts.Cluster.MayBeUp(pair.B)):
		default:
			unresolved, err = peer.SyncPair(ctx, pair)
		}`),
	replace("antientropy/round.go", "err != nil:\n\t\t\tp.failf(\"anti-entropy between",
		`err != nil && !planted.Is("partial-round-is-full"): p.failf("anti-entropy between`),
}
