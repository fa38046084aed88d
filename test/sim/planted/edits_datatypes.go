package planted

// dataTypeEdits plant the bugs in counters and sets.
var dataTypeEdits = []edit{
	insertBefore("storage/write_counter.go", "v, repeated, err := causal.WriteSharedCounter(",
		`if planted.Is("fold-before-threshold") { foldCutoff = causal.NewHLC(h.Millis()-500, 0) }`),
	insertAfter("causal/counter.go", "func newerTally(a, b Tally) Tally {",
		`if a == b && planted.Is("sum-equal-tallies") { a.Total += b.Total }`),
	insertAfter("causal/counter.go", "c.increments = c.increments.with(w.Tally)",
		`if !isDelete && planted.Is("counter-sets-add-up") { return c, nil }`),
	insertBefore("client/datatype_counter_writer.go", "w.tally.Sequence++",
		`if planted.Is("tally-without-total") { w.tally.Total = 0 }`),
	insertBefore("node/kv/counter_writer.go", "w.tally.Sequence++",
		`if planted.Is("node-tally-without-total") { w.tally.Total = 0 }`),
	insertAfter("node/kv/counter_writer.go", "recordOutcome(sent causal.Tally, err error) {",
		`if planted.Is("count-rejected-increment") { err = nil }`),
	extendExpr("causal/view.go", "if !s.LiveAt(now)", `|| s.Versions[newest].Tombstone && planted.Is("remove-wins")`),
	extendExpr("causal/mint.go", "p == AddWins && !w.Tombstone && w.Context.IsZero()",
		`|| p == AddWins && planted.Is("remove-unobserved")`),
}
