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
}

var lagEdits = []edit{
	extendExpr("node/replag/coverage.go", "if len(silent) > 0", `&& !planted.Is("lag-ignores-lost-nodes")`),
	extendExpr("node/replag/sender.go", "HasHints(storage.NodeID(target))", `&& !planted.Is("lag-ignores-hints")`),
	extendExpr("node/replag/sender.go", "h.Target == storage.NodeID(target)",
		`&& !planted.Is("lag-ignores-skipped-hints")`),
	extendExpr("node/replag/sender.go", "if o.View.Snapshot().Bootstrapped()", `&& !planted.Is("lag-ignores-restart")`),
}
