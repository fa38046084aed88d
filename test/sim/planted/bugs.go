// Package planted tests the simulation's checkers by mutation: it enables one deliberate bug at a
// time and verifies that the simulation detects it.
//
// Each bug consists of text edits, which Overlay applies to copies of the source files for go build
// -overlay. All bugs are compiled into one test binary, and an environment variable selects the
// active bug. Release builds contain neither the bugs nor their switches.
package planted

import "slices"

// Bug describes a planted bug and how to detect it.
type Bug struct {
	Name string
	// Description states how the database misbehaves when the bug is enabled.
	Description string
	// Seed is a seed of TestSeeds that is known to detect the bug. It is tried first to save time.
	Seed uint64
	// Test names the simulation test that detects the bug. If it is empty, TestSeeds is used.
	Test string
}

// These simulation tests detect bugs that the random schedules of TestSeeds do not trigger.
const (
	deletesTest      = "TestDeletedStaysDeleted"
	watermarksTest   = "TestLowWatermarkInvariant"
	rebalanceTest    = "TestRebalanceGuarantees"
	fsyncTest        = "TestFailedSyncIsNotAcknowledged"
	tiesTest         = "TestLWWTiesConverge"
	changedHintTest  = "TestChangedHintIsSentAgain"
	fullStateTest    = "TestWritesReplicateFullState"
	dataTypesTest    = "TestDataTypesInPartitions"
	restoreTest      = "TestRestoreResolvesLocks"
	hotKeysTest      = "TestHotKeys"
	linearizableTest = "TestPaxosRules"
	guaranteesTest   = "TestSessionGuarantees"
	formerOwnerTest  = "TestFormerOwnerReturns"
	batchWriteTest   = "TestBatchWriteNeedsQuorum"
	batchReadTest    = "TestBatchReadComparesDigests"
)

// Bugs lists all planted bugs.
var Bugs = slices.Concat(singleItemBugs, commitBugs)

var singleItemBugs = []Bug{
	{
		Name: "ack-before-fsync", Test: fsyncTest,
		Description: "a write is acknowledged before it is durable",
	},
	{
		Name: "ignore-fsync-error", Test: fsyncTest,
		Description: "a failed fsync is treated as successful",
	},
	{
		Name: "fold-before-threshold", Test: dataTypesTest,
		Description: "a counter is folded before all owners have its tallies",
	},
	{
		Name: "sum-equal-tallies", Test: dataTypesTest,
		Description: "two copies of an increment both count",
	},
	{
		Name: "tally-without-total", Test: dataTypesTest,
		Description: "a counter writer sends only its last increment",
	},
	{
		Name: "remove-wins", Test: dataTypesTest,
		Description: "a newer tombstone hides a concurrent add",
	},
	{
		Name: "remove-unobserved", Test: dataTypesTest,
		Description: "a remove covers adds that it has not read",
	},
	{
		Name: "index-second-batch", Test: indexEntriesTest,
		Description: "index entries are written in a separate batch",
	},
	{
		Name: "index-skips-repair", Test: indexEntriesTest,
		Description: "repair does not update index entries",
	},
	{
		Name: "index-without-latch", Test: indexEntriesTest,
		Description: "an index build reads records without their latches",
	},
	{
		Name: "index-answers-early", Test: indexEntriesTest,
		Description: "a node answers index queries during its build",
	},
	{
		Name: "index-skips-pending", Test: indexEntriesTest,
		Description: "a lock's pending value has no index entry",
	},
	{
		Name: "index-one-owner", Test: indexQueriesTest,
		Description: "an index query accepts one owner per partition",
	},
	{
		Name: "index-one-layout", Test: indexQueriesTest,
		Description: "an index query ignores the next ring layout",
	},
	{
		Name: "index-farthest-limit", Test: indexQueriesTest,
		Description: "an index page ends at the farthest limit of a node",
	},
	{
		Name: "index-trusts-entries", Test: indexQueriesTest,
		Description: "an index query does not check its candidates' values",
	},
	{
		Name: "index-bounds-only", Test: indexQueriesTest,
		Description: "a candidate's term is compared only with the query's bounds",
	},
	{
		Name: "drop-hints", Seed: 15,
		Description: "one hint in 100 is deleted without being sent",
	},
	{
		Name: "delete-batch-on-error", Seed: 10,
		Description: "a whole batch of hints is deleted although some were not acknowledged",
	},
	{
		Name: "hint-overwrites", Seed: 2,
		Description: "a hint overwrites the owner's replica instead of being merged into it",
	},
	{
		Name: "keep-actor-over-restart", Seed: 56,
		Description: "an item keeps its actor across a restart that may have lost writes",
	},
	{
		Name: "keep-actor-after-drop", Seed: 23,
		Description: "an item reuses its actor after hinted handoff deleted its record",
	},
	{
		Name: "count-fallback-twice", Seed: 2,
		Description: "one fallback counts as two replicas",
	},
	{
		Name: "fallback-for-strict", Seed: 1,
		Description: "a fallback counts toward a strict write quorum",
	},
	{
		Name: "break-prefix-closure", Test: fullStateTest,
		Description: "replicas receive a new version without its siblings",
	},
	{
		Name: "context-of-unseen", Seed: 1,
		Description: "a put returns a context that covers siblings the client has not read",
	},
	{
		Name: "forget-replaced-ids", Seed: 1,
		Description: "the request IDs of overwritten versions are discarded",
	},
	{
		Name: "unbounded-history", Test: hotKeysTest,
		Description: "a causal history retains the request ID of every overwrite",
	},
	{
		Name: "ignore-horizon", Test: hotKeysTest,
		Description: "a retry is applied again after a hot item has evicted its request ID",
	},
	{
		Name: "actor-for-each-restart", Test: hotKeysTest,
		Description: "a long version vector still gains an entry at each restart",
	},
	{
		Name: "truncate-vector", Test: hotKeysTest,
		Description: "a long version vector is pruned before every owner has seen the overwrites",
	},
	{
		Name: "skip-write-back", Seed: 38,
		Description: "a quorum read returns before its result is stored on a quorum",
	},
	{
		Name: "compare-nothing", Seed: 1,
		Description: "a client-coordinated read ignores digest mismatches between replicas",
	},
	{
		Name: "batch-acks-rejected", Test: batchWriteTest,
		Description: "a batch counts a replica's rejection toward the write quorum",
	},
	{
		Name: "batch-ignores-digest", Test: batchReadTest,
		Description: "a batch read returns the local state although another replica's digest differs",
	},
	{
		Name: "token-omits-writes", Test: guaranteesTest,
		Description: "a session token does not record writes, which breaks read-your-writes",
	},
	{
		Name: "token-omits-reads", Test: guaranteesTest,
		Description: "a session token does not record reads, which breaks monotonic reads",
	},
	{
		Name: "write-without-dependencies", Test: guaranteesTest,
		Description: "a coordinator does not fetch the session's versions, which breaks monotonic writes",
	},
	{
		Name: "clock-ignores-token", Test: guaranteesTest,
		Description: "a write's timestamp may precede the session's reads, which breaks writes-follow-reads",
	},
	{
		Name: "token-ignores-horizon", Test: guaranteesTest,
		Description: "a read may miss the versions that a full session token has evicted",
	},
	{
		Name: "lww-by-hlc", Test: tiesTest,
		Description: "last-write-wins does not break timestamp ties, so each replica keeps its own version",
	},
	{
		Name: "settle-changed-hint", Test: changedHintTest,
		Description: "a hint is deleted although its item changed during delivery",
	},
	{
		Name: "purge-by-wall-clock", Test: deletesTest,
		Description: "tombstones are purged by age, even if an owner has not received them",
	},
	{
		Name: "floor-from-gossip", Test: deletesTest,
		Description: "a stale owner adopts its peers' GC threshold as its low watermark instead of rebuilding",
	},
	{
		Name: "no-floors", Test: deletesTest,
		Description: "merges ignore low watermarks and GC thresholds",
	},
	{
		Name: "skip-tree-update", Seed: 1,
		Description: "one write batch in 50 does not update its Merkle leaves",
	},
	{
		Name: "round-without-down-member", Test: watermarksTest,
		Description: "a watermark round proceeds without an eligible coordinator that is down",
	},
	{
		Name: "exchange-before-attest", Test: watermarksTest,
		Description: "a watermark round runs anti-entropy before closing the timestamp",
	},
	{
		Name: "purge-at-present-watermark", Test: watermarksTest,
		Description: "owners purge up to the latest round's low watermark instead of the previous round's",
	},
	{
		Name: "partial-round-is-full", Test: watermarksTest,
		Description: "a watermark round succeeds although anti-entropy between two owners failed",
	},
	{
		Name: "no-fence-on-writes", Test: rebalanceTest,
		Description: "replicas accept writes from a stale ring epoch",
	},
	{
		Name: "no-fence-on-reads", Test: rebalanceTest,
		Description: "replicas serve reads from a stale ring epoch",
	},
	{
		Name: "no-fence-on-pulls", Test: rebalanceTest,
		Description: "a source streams ranges to a new owner before learning of the rebalance",
	},
	{
		Name: "epoch-in-memory", Test: rebalanceTest,
		Description: "a node serves requests under a ring epoch that it has not persisted",
	},
	{
		Name: "compare-owner-sets", Test: rebalanceTest,
		Description: "a stale ring epoch is accepted because its owners match the current owners",
	},
	{
		Name: "read-next-alone", Test: rebalanceTest,
		Description: "reads during a rebalance contact only the new owners",
	},
	{
		Name: "one-source", Test: rebalanceTest,
		Description: "a new owner reports its replica complete after streaming from only one old owner",
	},
	{
		Name: "stayers-do-not-pull", Test: rebalanceTest,
		Description: "owners that keep a partition report it complete without streaming from the others",
	},
	{
		Name: "commit-unfenced", Test: rebalanceTest,
		Description: "a rebalance commits before the old owners have learned of it",
	},
	{
		Name: "drop-early", Test: rebalanceTest,
		Description: "old owners delete their replicas before all new replicas are complete",
	},
	{
		Name: "keep-lead", Seed: 7,
		Description: "a prepared ballot is reused after a proposal with that ballot failed",
	},
	{
		Name: "refuse-without-note", Seed: 8,
		Description: "a rejection is not recorded although an earlier attempt may still take effect",
	},
	{
		Name: "accept-with-stale-plan", Test: rebalanceTest,
		Description: "acceptors serve Paxos requests from a stale ring epoch",
	},
	{
		Name: "repair-votes", Test: linearizableTest,
		Description: "a linearizable value received through repair or a hint counts as a Paxos vote",
	},
	{
		Name: "rebuilt-copy-votes", Test: linearizableTest,
		Description: "a replica takes part in Paxos while it is being rebuilt",
	},
	{
		Name: "votes-ignore-purge", Test: formerOwnerTest,
		Description: "a deleted value on a former owner wins over the owners that purged it",
	},
	{
		Name: "scans-ignore-purge", Test: formerOwnerTest,
		Description: "a scan returns a former owner's copy of a deleted item that the others purged",
	},
	{
		Name: "context-outlives-purge", Test: formerOwnerTest,
		Description: "a causal context from before a delete becomes valid again after the purge",
	},
	{
		Name: "restore-ignores-records", Test: restoreTest,
		Description: "a restore drops the locks of committed transactions",
	},
	{
		Name: "sum-of-lost-proposal", Test: linearizableTest,
		Description: "an add returns the sum from its own failed proposal although its retry took effect",
	},
	{
		Name: "hint-to-old-owner", Test: rebalanceTest,
		Description: "a hint is delivered to its original target although the owners have changed",
	},
}
