package planted

// replicationEdits plant the bugs in durability, hinted handoff, quorums and conflict resolution.
var replicationEdits = []edit{
	// Durability.
	replace("storage/engine_commit.go", "if c == nil {\n\t\treturn nil\n\t}\n\tselect {",
		`if c == nil || planted.Is("ack-before-fsync") {
			return nil
		}
		select {`),
	replace("storage/engine_commit.go", "w.c == nil {\n\t\tf(nil)", `w.c == nil || planted.Is("ack-before-fsync") { f(nil)`),
	extendExpr("storage/disk_failstop.go", "err := fn()\n\tif err == nil",
		`|| op == "sync" && planted.Is("ignore-fsync-error")`),

	// Hinted handoff.
	extendExpr("hinted/pass.go", "case !pending", `|| planted.OneIn("drop-hints", 100)`),
	replace("hinted/pass.go", "HintAck{Hint: hints[i]}",
		"HintAck{Hint: hints[i], SentDigest: state.Digest(), DropIfHandedOff: !p.opts.Sender.IsLocalOwner(hints[i].Key)}"),
	replace("hinted/pass.go", "errs[i] == nil {\n\t\t\tacked",
		`errs[i] == nil || planted.Is("delete-batch-on-error") { acked`),
	extendExpr("storage/hint_ack.go", "!ack.covers(it.old.state)",
		`&& !planted.Is("settle-changed-hint")`),

	// The hint-overwrites bug passes a flag from the peer request down to the store.
	insertAfter("coordinator/messages.go", "type WriteRequest struct {", "Handoff bool"),
	insertAfter("node/replica/service.go", "metadata.PolicyFromProto(h.GetConflict())",
		`out.Handoff = planted.Is("hint-overwrites")`),
	insertAfter("node/replica/replica.go", "append(merges, storage.MergeRequest{", "Overwrite: req.Handoff,"),
	insertAfter("storage/write_merge.go", "type MergeRequest struct {", "Overwrite bool"),
	insertAfter("storage/write_merge.go", "merged := s.mergeAndPurge(it, m)", "if m.Overwrite { merged = m.State }"),

	// Quorums.
	insertAfter("coordinator/quorum/put.go", "count.Fallbacks++",
		`if planted.Is("count-fallback-twice") { count.Received++ }`),
	replace("coordinator/quorum/put.go", "p.Strict {\n\t\treturn nil",
		`p.Strict && !planted.Is("fallback-for-strict") { return nil`),
	extendExpr("coordinator/get.go", "case verdict == quorum.ReadAgreed", `|| planted.Is("skip-write-back")`),
	replace("client/direct_read_run.go", "bytes.Equal(direct.GetDigest(), r.value.GetDigest())",
		`(bytes.Equal(direct.GetDigest(), r.value.GetDigest()) || planted.Is("compare-nothing"))`),

	// Batches.
	insertBefore("coordinator/batch_put.go", "m.outcomes = outcomes",
		`if planted.Is("batch-acks-rejected") {
			outcomes, err = slices.Repeat([]WriteOutcome{WriteStored}, len(m.writes)), nil
		}`),
	replace("coordinator/batch_get.go", "remote.Digest == local[item].Digest",
		`(remote.Digest == local[item].Digest || planted.Is("batch-ignores-digest"))`),

	// Conflict resolution.
	insertBefore("coordinator/put.go", "if s.Owner != s.Replica {\n\t\twrite.HintFor",
		`if planted.Is("break-prefix-closure") && !r.localWrite.IsDuplicate {
			write.State, write.EncodedState = causal.State{Versions: []causal.Version{r.localWrite.Version}}, nil
		}`),
	extendExpr("node/kv/write.go", "res.State.Versions[0].Dot == res.Version.Dot",
		`|| planted.Is("context-of-unseen")`),
	insertAfter("causal/mint.go", "historyReplacingUnread(expiredBy, w.Context)).excluding(v.Dot, v.RequestID).compact(s, h)",
		`if planted.Is("forget-replaced-ids") { v.Past = NewPast(v.Past.Vector(), nil) }`),
	insertAfter("causal/merge.go", "func compareDots(a, b *Version) int {",
		`if a.Dot.HLC == b.Dot.HLC && planted.Is("lww-by-hlc") { return 0 }`),
}
