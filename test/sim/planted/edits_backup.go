package planted

// backupEdits plant the bugs in restores.
var backupEdits = []edit{
	extendExpr("internal/backup/restore.go", "if err == nil && sawLock.Load()",
		`&& !planted.Is("restore-ignores-records")`),
}
