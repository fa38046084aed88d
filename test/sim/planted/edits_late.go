package planted

const lateTest = "TestLateAttempts/"

// lateBugs each break one of the four rules for late attempts in docs/internals/retries.md.
var lateBugs = []Bug{
	// Fix the effect, and then prove it.
	{
		Name: "timestamp-after-lookup", RetrySeed: 11,
		Description: "a write chooses its timestamp after its lookup, and overwrites the writes made in between",
	},
	{
		Name: "batch-timestamp-after-lookup", DetectingTest: "TestDelayedBatchLookup",
		Description: "a batch chooses its timestamps after its lookup, and overwrites the writes made in between",
	},
	// A promise expires.
	{
		Name: "promise-never-expires", RetrySeed: 10, DetectingTest: lateTest + "one_node_cut_off",
		Description: "a delayed attempt relies on a promise that has expired",
	},
	{
		Name: "forwarder-renews-promise", DetectingTest: defaultSeed(4),
		Description: "a node forwards a client's expired attempt with a new promise",
	},
	// A client or node that may have another attempt outstanding withholds the success.
	{
		Name: "client-does-not-wait", DetectingTest: lateTest + "one_node_cut_off",
		Description: "the Go client reports a success while the promise of a lost attempt still holds",
	},
	{
		Name: "retry-not-withheld", DetectingTest: lateTest + "slow_clock_without_replication",
		Description: "a node acknowledges an unpromised retry while the promise of its first attempt still holds",
	},
	{
		Name: "forward-not-outwaited", DetectingTest: lateTest + "slow_clock_without_replication",
		Description: "a node reports a success while the promise of its unanswered forward still holds",
	},
	// Without a promise, a lookup must find the write or rule it out.
	{
		Name: "unproven-attempt-proceeds", DetectingTest: lateTest + "two_nodes_cut_off",
		Description: "an attempt takes effect although too few nodes have answered its lookup",
	},
	{
		Name: "retry-ignores-fallbacks", DetectingTest: defaultSeed(8),
		Description: "a retry takes the owners' word that no attempt was acknowledged",
	},
}

var lateEdits = []edit{
	insertBefore("storage/write_proof.go", "if proof.Timestamp > after &&",
		`if proof.Timestamp != 0 && planted.Is("timestamp-after-lookup") { return h, nil }`),
	insertBefore("coordinator/proof.go", "if proven[i] = tallies[i].isRuledOut();",
		`if planted.Is("batch-timestamp-after-lookup") { fixedAt = c.clock.Peek() }`),
	insertAfter("causal/proof.go", "func (p *Proof) Holds(now time.Time) bool {",
		`if p.Promise == Promised && planted.Is("promise-never-expires") { return true }`),
	replace("node/kv/forward.go", "case proof.Promise == causal.OwnPromise:",
		`case proof.Promise == causal.OwnPromise, planted.Is("forwarder-renews-promise"):`),
	insertBefore("client/call_promise.go", "latest := pr.lostUntil", `if planted.Is("client-does-not-wait") { return 0 }`),
	insertBefore("node/kv/settle.go", "if proof := &w.Write.Proof; proof.Promise == causal.Unpromised",
		`if planted.Is("forward-not-outwaited") { lostForward = 0 }
		if w.Write.Proof.Promise == causal.Unpromised && planted.Is("retry-not-withheld") { return lostForward }`),
	insertBefore("coordinator/proof.go", "c.metrics.RecordRefusedRetry()", `if planted.Is("unproven-attempt-proceeds") { return nil, nil }`),
	replace("coordinator/proof.go", "plan := pl.planProof(req.W, req.Strict,",
		`plan := pl.planProof(req.W, req.Strict || planted.Is("retry-ignores-fallbacks"),`),
}
