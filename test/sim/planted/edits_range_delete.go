package planted

var rangeDeleteBugs = []Bug{
	{
		Name: "range-delete-has-no-cutoff", DetectingTest: "TestRangeDeleteSeeds",
		Description: "a range delete also deletes writes that were made while it ran",
	},
	{
		Name: "range-delete-skips-failures", DetectingTest: "TestRangeDeleteSeeds",
		Description: "a range delete advances past items that it failed to delete",
	},
}

var rangeDeleteEdits = []edit{
	extendExpr("node/kv/delete_range.go", "v.Dot.HLC > cutoff", `&& !planted.Is("range-delete-has-no-cutoff")`),
	extendExpr("node/kv/delete_range.go", "case err == nil", `|| planted.Is("range-delete-skips-failures")`),
}
