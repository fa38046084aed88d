package planted

var erasureBugs = []Bug{
	{
		Name: "archive-ignores-erasures", DetectingTest: "TestErasuresSample",
		Description: "restores, exports and reads of the past return erased versions",
	},
	{
		Name: "feed-ignores-erasures", DetectingTest: "TestErasuresSample",
		Description: "a change feed delivers erased versions from the nodes' spools",
	},
}

var erasureEdits = []edit{
	extendExpr("internal/backup/history/objectread.go", "if cutoff != 0", `&& !planted.Is("archive-ignores-erasures")`),
	insertBefore("internal/backup/erase/ledger.go", "return (*l.byBucket.Load())[bucket], nil",
		`if planted.Is("feed-ignores-erasures") { return nil, nil }`),
}
