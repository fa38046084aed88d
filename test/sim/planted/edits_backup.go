package planted

// backupEdits plant the bugs in restores.
var backupEdits = []edit{
	insertAfter("internal/backup/undo/decide.go", "want := visibleVersions(it.stateAtStart, now)",
		`if planted.Is("undo-drops-siblings") { want = want[:min(len(want), 1)] }`),
	extendExpr("internal/backup/sorteditems.go", "if err == nil && sawLock.Load()",
		`&& !planted.Is("restore-ignores-records")`),
	extendExpr("internal/backup/restoresend.go", "if !reply.GetAccepted()",
		`&& !planted.Is("restore-ignores-lost-batch")`),
}
