package planted

// batchBugs affect only batches of single writes, so that a client's batch cannot reveal them.
var batchBugs = []Bug{
	{
		Name: "group-acks-before-quorum", SwarmSeed: 12, SeedSchedule: 10, Checker: "session",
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

var batchEdits = []edit{
	insertBefore("coordinator/batch_put.go", "t.ack(m.to)",
		`if planted.Is("group-acks-before-quorum") && !b.req.settings.Bulk {
			for _, owner := range t.pl.owners() { t.ack(owner) }
		}`),
	insertBefore("coordinator/batch_put.go", "if !w.mayHaveSiblings {",
		`if planted.Is("group-swaps-replies") && !b.req.settings.Bulk {
			for i := range b.writes {
				if other := i ^ 1; &b.writes[i] == w && other < len(b.writes) {
					result.Version, result.State = b.writes[other].state.Version, b.writes[other].state.State
				}
			}
		}`),
	insertAfter("coordinator/batch_put.go", "b.send(i, created)\n\t}",
		`if planted.Is("group-recycles-unsent-buffer") && !b.req.settings.Bulk {
			b.encodedStates.Release()
			b.encodedStates = nil
		}`),
	insertBefore("node/replica/batch_write.go", "errs, commit := s.store.StartMerge(",
		`if planted.Is("replica-recycles-unstored-buffer") && m.GetSingleWrites() { req.ReleaseBody() }`),
}
