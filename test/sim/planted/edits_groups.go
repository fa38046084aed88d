package planted

// groupBugs affect only groups of single writes, so that a client's batch cannot reveal them.
var groupBugs = []Bug{
	{
		Name: "group-acks-before-quorum", SwarmSeed: 12, SeedSchedule: 9, Checker: "session",
		Description: "a group takes its first acknowledgment for those of all owners",
	},
	{
		Name: "group-swaps-replies", SwarmSeed: 4, Checker: "phantom",
		Description: "a grouped write is answered with the result of another write",
	},
	{
		Name: "group-recycles-unsent-buffer", SwarmSeed: 9, Checker: "simulation",
		Description: "a group recycles its encoded states before the transport has sent them",
	},
	{
		Name: "replica-recycles-unstored-buffer", SwarmSeed: 4, Checker: "simulation",
		Description: "a replica recycles the buffer of a group before it has staged the writes",
	},
}

var groupEdits = []edit{
	insertBefore("coordinator/group.go", "t.ack(m.to)",
		`if planted.Is("group-acks-before-quorum") && !g.req.settings.Bulk {
			for _, owner := range t.pl.owners() { t.ack(owner) }
		}`),
	insertBefore("coordinator/group.go", "if !w.mayHaveSiblings {",
		`if planted.Is("group-swaps-replies") && !g.req.settings.Bulk {
			for i := range g.writes {
				if other := i ^ 1; &g.writes[i] == w && other < len(g.writes) {
					result.Version, result.State = g.writes[other].state.Version, g.writes[other].state.State
				}
			}
		}`),
	insertAfter("coordinator/group.go", "g.send(i, created)\n\t}",
		`if planted.Is("group-recycles-unsent-buffer") && !g.req.settings.Bulk {
			g.encodedStates.Release()
			g.encodedStates = nil
		}`),
	insertBefore("node/replica/batch_write.go", "errs, commit := s.store.StartMerge(",
		`if planted.Is("replica-recycles-unstored-buffer") && m.GetSingleWrites() { req.ReleaseBody() }`),
}
