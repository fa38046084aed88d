package planted

const transactionRulesTest = "TestTransactionRules"

// commitBug returns a bug in the commit protocol of transactions, which the named script detects.
func commitBug(name, script, description string) Bug {
	return Bug{Name: name, DetectingTest: transactionRulesTest + "/" + script, Description: description}
}

var commitBugs = []Bug{
	commitBug("locks-before-record", "read-while-locking", "the record is created only by the commit"),
	commitBug("unlocked-checks", "write-to-checked-item", "an item that is only checked is not locked"),
	commitBug("lock-without-request-id", "delayed-lock", "a repeated lock request is not recognized"),
	commitBug("commit-without-lock", "lost-lock", "an attempt commits with an unacknowledged lock"),
	commitBug("unconditional-commit", "commit-after-abort", "a commit overwrites an abort"),
	commitBug("unconditional-abort", "abort-after-commit", "an abort overwrites a commit"),
	commitBug("release-after-unknown-commit", "lost-commit-reply", "an unconfirmed commit counts as an abort"),
	commitBug("record-of-any-attempt", "lock-of-earlier-attempt", "another attempt's record decides a lock"),
	commitBug("unlock-of-any-attempt", "delayed-release", "an unlock removes another attempt's lock"),
	commitBug("done-too-early", "long-outage", "a record can expire although an unlock failed"),
	commitBug("rejection-not-recorded", "delayed-request", "a rejected request can commit later"),
	commitBug("condition-before-lock", "condition-on-locked-item", "a condition is evaluated on a locked item"),
	commitBug("no-second-read", "record-expires-during-read", "a read trusts the old value if the record is absent"),
	commitBug("locked-item-expires", "expiry-while-locked", "a locked item expires"),
	commitBug("locked-item-is-purged", "purge-while-locked", "a locked tombstone is purged"),
	commitBug("page-skips-locked-tombstone", "scan-of-locked-tombstone", "a scan omits a committed insert"),
	commitBug("batch-ignores-lock", "batch-of-locked-item", "a batch of gets omits a committed insert"),
	commitBug("confirmed-page-ignores-lock", "query-of-locked-item", "a query that a leaf hash confirms omits a committed insert"),
	commitBug("snapshot-compares-values", "snapshot-of-recurring-values", "a snapshot misses a value that recurs"),
}

var commitEdits = []edit{
	insertBefore("node/transaction/record.go", "if !next.isUnfinished() {",
		`if planted.Is("locks-before-record") && next.GetPhase() == phasePending {
			return next, true, nil
		}
		if (planted.Is("unconditional-commit") || planted.Is("locks-before-record")) && next.GetPhase() == phaseCommitted ||
			planted.Is("unconditional-abort") && value == nil {
			change.If.Kind = coordinator.Unconditional
		}`),
	insertBefore("coordinator/lock.go", "lock := &causal.Lock{",
		`if planted.Is("unlocked-checks") && ch.TxnStep.Kind == LockForCheck {
			return evaluation{decision: register.Refuse, state: base}
		}`),
	extendExpr("coordinator/lock.go", "!= causal.RequestUnseen", `&& !planted.Is("lock-without-request-id")`),
	extendExpr("coordinator/lock.go", "base.Lock().Attempt == ch.TxnStep.AttemptID",
		`|| base.Lock() != nil && ch.TxnStep.Kind == ReleaseLock && planted.Is("unlock-of-any-attempt")`),
	extendExpr("node/transaction/write.go", "return l.err != nil", `&& !planted.Is("commit-without-lock")`),
	insertBefore("node/transaction/write.go", "// No lock may be released",
		`if planted.Is("release-after-unknown-commit") {
			m.rollBack(ctx, r, r.GetItems())
		}`),
	extendExpr("node/transaction/write.go", "case req.IsRetry", `&& !planted.Is("rejection-not-recorded")`),
	extendExpr("node/transaction/resolve.go", "if r.attemptID() != l.Attempt",
		`&& !planted.Is("record-of-any-attempt")`),
	extendExpr("node/transaction/resolve.go", "coordinator.ApplyLock); err != nil", `&& !planted.Is("done-too-early")`),
	extendExpr("node/transaction/resolve.go", "case r.GetPhase() == phasePending",
		`|| planted.Is("no-second-read") && !abortOverdue && r.GetPhase() == phaseAborted`),
	extendExpr("coordinator/evaluate.go", "if base.Lock() != nil &&",
		`!(planted.Is("condition-before-lock") && ch.checkCondition(last, present) != NotRefused) &&`),
	replace("causal/expiry.go", "v.transactionMeta().Lock == nil",
		`(v.transactionMeta().Lock == nil || planted.Is("locked-item-expires"))`),
	replace("causal/purge.go", "v.transactionMeta().Lock == nil",
		`(v.transactionMeta().Lock == nil || planted.Is("locked-item-is-purged"))`),
	replace("coordinator/linear_read.go", "s.Lock() != nil ||",
		`s.Lock() != nil && !(planted.Is("page-skips-locked-tombstone") && !s.Live()) ||`),
	extendExpr("coordinator/batch_get.go", "if req.Policy == causal.Linear", `&& !planted.Is("batch-ignores-lock")`),
	extendExpr("coordinator/range_skip.go", "slices.ContainsFunc(replies[0].reply.Items, isInDoubt)",
		`&& !planted.Is("confirmed-page-ignores-lock")`),
	replace("node/transaction/snapshot.go", "x[0].Dot == y[0].Dot",
		`(x[0].Dot == y[0].Dot || planted.Is("snapshot-compares-values") && slices.Equal(x[0].Value, y[0].Value))`),
}
