package planted

const deadSpansTest = "TestDeadSpans"

var spanBugs = []Bug{
	{
		Name: "span-survives-write", DetectingTest: deadSpansTest,
		Description: "a cached dead span hides an item that was written into it",
	},
	{
		Name: "span-digests-ignored", DetectingTest: deadSpansTest,
		Description: "a query skips a tombstone that only one replica has, without repairing it",
	},
	{
		Name: "repair-without-values", DetectingTest: deadSpansTest,
		Description: "a keys-only scan writes back a state that lacks its values",
	},
}

var spanEdits = []edit{
	extendExpr("storage/dead_cache.go", "if ch.dead.sameVersions", `|| planted.Is("span-survives-write")`),
	extendExpr("internal/deadspan/check.go", "if !differ", `|| planted.Is("span-digests-ignored")`),
	extendExpr("coordinator/range.go", "case req.KeysOnly", `&& !planted.Is("repair-without-values")`),
}
