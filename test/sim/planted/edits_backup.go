package planted

// backupEdits plant the bugs in restores.
var backupEdits = []edit{
	extendExpr("internal/backup/restore.go", "if err == nil && sawLock.Load()",
		`&& !planted.Is("restore-ignores-records")`),
	extendExpr("internal/backup/restoresend.go", "if !reply.GetAccepted()",
		`&& !planted.Is("restore-ignores-lost-batch")`),
}
