package planted

const (
	cutOffOwnerTest    = "TestCutOffOwnerDeniesNoWrite"
	streamingOwnerTest = rebalanceTest + "/StreamingOwnerAlone"
)

// ownerBugs break the rule that only owners can confirm that a result lacks no write.
var ownerBugs = []Bug{
	{
		Name: "one-owner-confirms", DetectingTest: cutOffOwnerTest,
		Description: "one owner and a fallback confirm a read at quorum",
	},
	{
		Name: "tombstone-is-a-value", DetectingTest: cutOffOwnerTest,
		Description: "an unconfirmed get succeeds although it has found only a tombstone",
	},
	{
		Name: "page-needs-no-owners", DetectingTest: cutOffOwnerTest,
		Description: "any R replicas decide a page of a query or a scan",
	},
	{
		Name: "stale-mark-dropped", DetectingTest: cutOffOwnerTest,
		Description: "an unconfirmed value is not marked as stale",
	},
	{
		Name: "delete-accepts-stale-read", DetectingTest: cutOffOwnerTest,
		Description: "the read before a delete accepts a result that too few owners confirm",
	},
	{
		Name: "stale-counter-total", DetectingTest: cutOffOwnerTest,
		Description: "a counter's total needs no more owners than a value",
	},
	{
		Name: "streaming-owner-confirms", DetectingTest: streamingOwnerTest,
		Description: "an owner that is still receiving its partition confirms absence by itself",
	},
	{
		Name: "index-trusts-streaming-owner", DetectingTest: streamingOwnerTest,
		Description: "an index query takes an owner that is still receiving its partition for a complete one",
	},
	{
		Name: "restart-hides-hints", DetectingTest: "TestRestartedOwnerDeniesNoWrite",
		Description: "a restarted owner does not report that it awaits hints",
	},
	{
		Name: "fallback-counts-at-once", DetectingTest: "TestFallbackDoesNotOutrunOwner",
		Description: "a fallback counts toward W although W owners are responsive",
	},
}

var ownerEdits = []edit{
	replace("coordinator/quorum/absence.go", "{ return min(r, (n+1)/2) }",
		`{ if planted.Is("one-owner-confirms") { return 1 }; return min(r, (n+1)/2) }`),
	replace("coordinator/get.go", "StaleValue && state.LiveAt(asOf)",
		`StaleValue && (state.LiveAt(asOf) || len(state.Versions) > 0 && planted.Is("tombstone-is-a-value"))`),
	insertBefore("coordinator/range.go", "run := &inflightRange{",
		`if planted.Is("page-needs-no-owners") { plan.Rule = quorum.OwnersIgnored }`),
	replace("coordinator/read_plan.go", "if owners < len(candidates)",
		`if owners < len(candidates) && !(op == "range" && planted.Is("page-needs-no-owners"))`),
	extendExpr("node/kv/kv.go", "Stale: res.Stale", `&& !planted.Is("stale-mark-dropped")`),
	extendExpr("node/kv/overwrite.go", "w.Write.Tombstone && w.Policy != causal.LastWriteWins",
		`&& !planted.Is("delete-accepts-stale-read")`),
	replace("coordinator/get.go", "StaleValue && req.Policy != causal.Counter",
		`StaleValue && (req.Policy != causal.Counter || planted.Is("stale-counter-total"))`),
	extendExpr("coordinator/quorum/absence.go", "if stillStreaming", `&& !planted.Is("streaming-owner-confirms")`),
	extendExpr("coordinator/index_tally.go", "s.witnesses.Add(incomplete", `&& !planted.Is("index-trusts-streaming-owner")`),
	extendExpr("node/wire_peers.go", "n.awaitsHints.Store(n.metadataManager.Snapshot().IsMember(n.id)",
		`&& !planted.Is("restart-hides-hints")`),
	extendExpr("coordinator/quorum/put.go", "return responsive < s.QuorumSize", `|| planted.Is("fallback-counts-at-once")`),
}
