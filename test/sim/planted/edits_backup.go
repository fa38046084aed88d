package planted

// backupEdits plant the bugs in restores.
var backupEdits = []edit{
	insertAfter("internal/backup/undo/decide.go", "want := r.wantedVersions(it.stateAtStart, live, now)",
		`if planted.Is("undo-drops-siblings") { want = want[:min(len(want), 1)] }`),
	extendExpr("internal/backup/restore/read_sorted_items.go", "if err == nil && sawLock.Load()",
		`&& !planted.Is("restore-ignores-records")`),
	insertAfter("internal/backup/export/export.go", "page.Progress = 1",
		`if planted.Is("export-drops-an-item") { page.Items = page.Items[min(len(page.Items), 1):] }`),
	extendExpr("internal/backup/restore/restorer_send.go", "if !reply.GetAccepted()",
		`&& !planted.Is("restore-ignores-lost-batch")`),
	extendExpr("internal/backup/history/exact.go", "if s.spans(at) && !s.IsOverflow()",
		`&& !planted.Is("recovery-spoils-exact-times")`),
	extendExpr("internal/backup/log_archiver.go", "if e.GetProcess() == a.ledger.processID",
		`&& !planted.Is("node-takes-itself-over")`),
	insertBefore("antientropy/partial_round.go", "live.Partitions = append(live.Partitions, p)",
		`if planted.Is("provisional-backup-skips-sync") { p.Owners = p.Owners[:1] }`),
}
