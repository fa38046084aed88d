package planted

// retryBugs each remove one rule of docs/internals/retries.md.
var retryBugs = []Bug{
	{
		Name: "retry-flag-ignored", RetrySeed: 1,
		Description: "a retry that says so is treated as a first attempt",
	},
	{
		Name: "no-inheritance", RetrySeed: 1,
		Description: "a version does not inherit the marked IDs of the versions that it replaces",
	},
	{
		Name: "marks-released-by-age", RetrySeed: 2,
		Description: "a mark is released after the retry window, although an owner is away",
	},
	{
		Name: "forwarder-omits-flag", RetrySeed: 4,
		Description: "a node forwards a write to a second owner as a first attempt",
	},
	{
		Name: "only-coordinator-marks", RetrySeed: 5,
		Description: "a lookup leaves no mark, so the mark travels only with the retry's version",
	},
	{
		Name: "missing-marks-unreported", RetrySeed: 5,
		Description: "a replica does not report the marks that a write lacks",
	},
	{
		Name: "mint-evicts-unstored-id", RetrySeed: 6,
		Description: "a new version evicts a request ID that no stored history has held",
	},
	{
		Name: "context-evicts-read-id", RetrySeed: 6,
		Description: "a context evicts the request ID of a version that was read",
	},
	{
		Name: "digest-omits-marks", RetrySeed: 7,
		Description: "a strict read does not spread a mark, because the digests agree",
	},
	{
		Name: "inconclusive-is-unseen", RetrySeed: 8,
		Description: "a replica that may have forgotten a write says that it never had it",
	},
	{
		Name: "full-item-skips-mark", RetrySeed: 9,
		Description: "a retry proceeds without a mark if the item has too many",
	},
	{
		Name: "full-item-drops-marks", RetrySeed: 9,
		Description: "an item drops its oldest marks to make space for new ones",
	},
	{
		Name: "failed-lookup-ignored", RetrySeed: 24,
		Description: "a retry creates a version although its lookup has failed",
	},
	{
		Name: "client-omits-flag", DetectingTest: "TestItemsStayDeletedAfterOutages/seed/1",
		Description: "the Go client sends its retries as first attempts",
	},
}

var retryEdits = []edit{
	insertBefore("node/kv/attempt.go", "freshAge := maxFreshIDAge",
		`if attempt == pb.Attempt_ATTEMPT_RETRY && planted.Is("retry-flag-ignored") { attempt = pb.Attempt_ATTEMPT_FIRST }`),
	insertAfter("node/kv/attempt.go", "func withAttempt(m *peerpb.Forward, isRetry bool, expiresMillis int64) *peerpb.Forward {",
		`isRetry = isRetry && !planted.Is("forwarder-omits-flag")`),
	insertBefore("client/call_attempt.go", "if h.maybeApplied {", `if planted.Is("client-omits-flag") { return pb.Attempt_ATTEMPT_FIRST }`),
	replace("causal/merge.go", "out.Versions = inheritHistories(out, a, b)",
		`if planted.Is("marks-released-by-age") { out.Marks = marksAfter(out.Marks, NewHLC(max(0, retryWindowStart(out.MaxHLC())), 0)) }
		if planted.Is("full-item-drops-marks") { out.Marks = out.Marks[max(0, len(out.Marks)-MaxMarks+1):] }
		if !planted.Is("no-inheritance") { out.Versions = inheritHistories(out, a, b) }`),
	extendExpr("causal/marks.go", "if !sent.IsMarked(id)", `&& !planted.Is("missing-marks-unreported")`),
	extendExpr("causal/compact.go", "return !s.hasReplaced(id)", `&& !planted.Is("mint-evicts-unstored-id")`),
	insertAfter("causal/compact.go", "return s.Context().evictRequestIDs(maxHistoryEntries, func(id RequestID) bool {",
		`if planted.Is("context-evicts-read-id") { return false }`),
	insertAfter("causal/state.go", "func (s State) Digest() Digest {", `if planted.Is("digest-omits-marks") { s.Marks = nil }`),
	extendExpr("storage/write_retry.go", "if !needsMark", `|| planted.Is("only-coordinator-marks")`),
	insertBefore("storage/write_retry.go", "return causal.LookupTooManyMarks, false", `if planted.Is("full-item-skips-mark") { break }`),
	insertAfter("coordinator/retry.go", "func (r *inflightGet) recordLookup(ev *event) {",
		`if ev.reply.Lookup == causal.LookupInconclusive && planted.Is("inconclusive-is-unseen") { ev.reply.Lookup = causal.LookupUnseen }`),
	insertAfter("coordinator/retry.go", "got, err := c.lookUp(ctx, req)",
		`if err != nil && planted.Is("failed-lookup-ignored") { got.lookup, err = causal.LookupUnseen, nil }`),
}
