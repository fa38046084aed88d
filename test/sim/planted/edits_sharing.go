package planted

const sharingTest = "TestSharingSeeds/seed/1"

var sharingBugs = []Bug{
	{
		Name: "set-joins-begun-read", DetectingTest: sharingTest,
		Description: "a set shares a read that began before the set arrived",
	},
	{
		Name: "shared-write-drops-tallies", DetectingTest: sharingTest,
		Description: "a write that increments share stores only the first tally",
	},
}

var sharingEdits = []edit{
	replace("coordinator/share.go", "previous.startedAt.IsZero()",
		`(previous.startedAt.IsZero() || limit == maxSharedReaders && planted.Is("set-joins-begun-read"))`),
	insertBefore("coordinator/share_increment.go", "req.Write.Counter = &counter",
		`if planted.Is("shared-write-drops-tallies") { counter.Others = nil }`),
}
