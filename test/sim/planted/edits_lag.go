package planted

var lagBugs = []Bug{
	{
		Name: "lag-ignores-lost-nodes", DetectingTest: "TestReplicationLagPaths/SilentRegion",
		Description: "the replication lag omits the writes of nodes that do not respond",
	},
	{
		Name: "lag-ignores-hints", DetectingTest: "TestReplicationLagSeeds",
		Description: "the replication lag counts a hinted write as delivered",
	},
	{
		Name: "lag-ignores-skipped-hints", DetectingTest: "TestReplicationLagPaths/SkippedHints",
		Description: "the replication lag omits writes beyond the hint quota",
	},
	{
		Name: "lag-ignores-restart", DetectingTest: "TestReplicationLagPaths/CrashBeforeHint",
		Description: "the replication lag omits the writes that were in flight during a crash",
	},
	{
		Name: "staleness-ignores-age", DetectingTest: "TestStalenessSeeds",
		Description: "a replica answers a bounded read with a proof that is up to 3 s too old",
	},
	{
		Name: "staleness-ignores-gaps", DetectingTest: "TestStalenessPaths/CrashBeforeHint",
		Description: "a replica proves a bound on staleness before its watermarks have passed a restart",
	},
	{
		Name: "staleness-reads-only-owners", DetectingTest: "TestStalenessPaths/OnlyOnFallback",
		Description: "a bounded read without a proof asks all owners, but no other nodes",
	},
	{
		Name: "silent-counts-only-owners", DetectingTest: "TestStalenessSeeds",
		Description: "silent fallbacks do not count among the nodes that could have acknowledged a write",
	},
}

var lagEdits = []edit{
	extendExpr("ring/silent.go", "if holders == OwnersOnly", `|| planted.Is("silent-counts-only-owners")`),
	extendExpr("node/replica/staleness.go", "if ms > req.MaxStalenessMs",
		`&& (ms > req.MaxStalenessMs+3000 || !planted.Is("staleness-ignores-age"))`),
	insertBefore("node/replag/monitor.go", "next.beforeMs[group] = bound",
		`if planted.Is("staleness-ignores-gaps") { next.provenBefore[group] = c.before }`),
	insertAfter("coordinator/get_all_nodes.go", "others := slices.DeleteFunc(slices.Clone(nodes), r.isOwner)",
		`if planted.Is("staleness-reads-only-owners") { others = nil }`),
	extendExpr("node/replag/coverage.go", "if len(silent) > 0", `&& !planted.Is("lag-ignores-lost-nodes")`),
	extendExpr("node/replag/sender.go", "HasHints(storage.NodeID(target))", `&& !planted.Is("lag-ignores-hints")`),
	extendExpr("node/replag/sender.go", "h.Target == storage.NodeID(target)",
		`&& !planted.Is("lag-ignores-skipped-hints")`),
	extendExpr("node/replag/sender.go", "if o.View.Snapshot().Bootstrapped()", `&& !planted.Is("lag-ignores-restart")`),
}
