package planted

const setTest = "TestOptimisticSets/"

// setBugs each break a rule of the optimistic set in docs/internals/write-path.md.
var setBugs = []Bug{
	{
		Name: "set-needs-no-confirmation", DetectingTest: setTest + "stale_coordinator",
		Description: "an optimistic set succeeds although the owners hold a version that it has not replaced",
	},
	{
		Name: "retry-does-not-complete", DetectingTest: setTest + "retry",
		Description: "a retry acknowledges an optimistic set that was never confirmed",
	},
	{
		Name: "confirm-by-request-id", DetectingTest: setTest + "late_first_attempt",
		Description: "an owner confirms a set that has replaced another attempt, although that one had replaced more",
	},
	{
		Name: "heir-replaces-later-write", DetectingTest: setTest + "heir_and_later_write",
		Description: "a completion lets an acknowledged write replace one that began after it",
	},
	{
		Name: "completion-stays-blocked", DetectingTest: "TestSetsRaceWithUpdates",
		Description: "a set fails on a healthy cluster, because it has been replaced and has a recent sibling",
	},
}

var setEdits = []edit{
	insertAfter("causal/optimistic.go", "set := &written.Versions[0]",
		`if planted.Is("set-needs-no-confirmation") { return true }
		if planted.Is("confirm-by-request-id") && len(Merge(Siblings, s, written).Versions) == 1 { return true }`),
	insertAfter("causal/optimistic.go", "func (s State) MayBeUnconfirmed(id RequestID) bool {",
		`if planted.Is("retry-does-not-complete") { return false }`),
	insertAfter("causal/optimistic.go", "func (c *Completion) mayLoseToHeir(v *Version) bool {",
		`if planted.Is("heir-replaces-later-write") { return true }
		if planted.Is("completion-stays-blocked") { return v.hasReadMajority() }`),
}
