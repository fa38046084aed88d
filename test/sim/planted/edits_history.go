package planted

// historyEdits plant the bugs in actor selection and in the size limits of causal histories.
var historyEdits = []edit{
	insertBefore("storage/write_actor.go", "if it.new.actorProcessID == a.engine.processID {",
		`if it.new.actorProcessID != a.engine.processID && it.new.actor != 0 && planted.Is("keep-actor-over-restart") {
			it.new.actorProcessID = a.engine.processID
		}
		if saved := planted.SavedActor(a, string(it.dbKey)); it.new.actorProcessID != a.engine.processID && saved != 0 {
			it.new.actorProcessID, it.new.actor = a.engine.processID, causal.Actor(saved)
		}
		defer func() { planted.SaveActor(a, string(it.dbKey), uint64(it.new.actor)) }()`),
	extendExpr("storage/write_actor.go", "vectorLen >= vectorLenToUseDurableActor",
		`&& !planted.Is("actor-for-each-restart")`),
	extendExpr("storage/write_request_log.go", "if !policy.MayHaveForgotten(state, id)", `|| planted.Is("ignore-horizon")`),
	extendExpr("causal/compact.go", "if excess <= 0", `|| planted.Is("unbounded-history")`),
	insertBefore("causal/compact.go", "checkpoint := p.vectorEntry(checkpointTimeActor)\n",
		`if len(p.vector) > 32 && planted.Is("truncate-vector") {
			newest := p.LatestExcept(0)
			p.vector = slices.DeleteFunc(slices.Clone(p.vector), func(d Dot) bool {
				return !d.Actor.Reserved() && d.HLC < newest
			})
		}`),
}
