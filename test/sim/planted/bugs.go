// Package planted tests the simulation's checkers by mutation: it enables one deliberate bug at a
// time and verifies that the simulation detects it.
//
// Each bug consists of text edits, which Overlay applies to copies of the source files for go build
// -overlay. All bugs are compiled into one test binary, and an environment variable selects the
// active bug. Release builds contain neither the bugs nor their switches.
package planted

import (
	"cmp"
	"slices"
)

// Bug describes a planted bug and how to detect it.
type Bug struct {
	Name string
	// Description states how the database misbehaves when the bug is enabled.
	Description string
	// DetectingSeed is a seed of TestSeeds, with its basic plans and without anti-entropy, that fails with
	// the bug and passes without it.
	DetectingSeed uint64
	// SwarmSeed is like DetectingSeed, but for TestSeeds with its default flags.
	SwarmSeed uint64
	// HealingSeed is like DetectingSeed, but for TestHealingSeeds.
	HealingSeed uint64
	// RetrySeed is like DetectingSeed, but for TestRetrySeeds.
	RetrySeed uint64
	// Checker, if set, names the checker that must report the bug in a seed.
	Checker string
	// ViolatesInvariant is set if an invariant check must also detect the bug in DetectingSeed.
	ViolatesInvariant bool
	// DetectingTest names a scripted test that must detect the bug, if any.
	DetectingTest string
	// SeedSchedule and TestSchedule are the values of -schedule for the seed and the test. Zero means 1.
	SeedSchedule, TestSchedule uint64
}

// seed returns the seed that is known to detect the bug, or 0.
func (b Bug) seed() uint64 { return cmp.Or(b.RetrySeed, b.HealingSeed, b.SwarmSeed, b.DetectingSeed) }

// These simulation tests detect bugs that the random schedules of TestSeeds rarely trigger.
const (
	deletesTest      = "TestDeletedStaysDeleted"
	watermarksTest   = "TestLowWatermarkInvariant"
	rebalanceTest    = "TestRebalanceGuarantees"
	fsyncTest        = "TestFailedSyncIsNotAcknowledged"
	lwwTiesTest      = "TestLWWTiesConverge"
	changedHintTest  = "TestChangedHintIsSentAgain"
	fullStateTest    = "TestWritesReplicateFullState"
	dataTypesTest    = "TestDataTypesInPartitions"
	restoreTest      = "TestRestoreResolvesLocks"
	hotKeysTest      = "TestHotKeys"
	linearizableTest = "TestPaxosRules"
	guaranteesTest   = "TestSessionGuarantees"
	formerOwnerTest  = "TestFormerOwnerReturns"
	handoverTest     = "TestHandover"
	batchWriteTest   = "TestBatchWriteNeedsQuorum"
	deadSpansTest    = "TestDeadSpans"
	leafHashTest     = "TestLeafHashDescribesReturnedState"
	batchReadTest    = "TestBatchReadComparesDigests"
)

// Bugs lists all planted bugs.
var Bugs = slices.Concat(singleItemBugs, spanBugs, lagBugs, regionBugs, rangeDeleteBugs, erasureBugs, commitBugs, schemaBugs, cloneBugs,
	expiryBugs, scarcityBugs, healingBugs, batchBugs, leafHashBugs, retryBugs, lateBugs, setBugs, defaultBugs,
	sharingBugs, ownerBugs)

var expiryBugs = []Bug{
	{
		Name: "touch-without-value", SwarmSeed: 20, DetectingTest: "TestTouchRestoresDiscardedValue",
		Description: "a touch revives a copy that discarded its value, without bringing the value",
	},
}

var scarcityBugs = []Bug{
	{
		Name: "expiry-waits-for-round", SwarmSeed: 4, Checker: "liveness",
		Description: "expired values wait for a watermark round, which the hints for a full node prevent",
	},
	{
		Name: "deadline-includes-queue", SwarmSeed: 9, Checker: "liveness",
		Description: "a hint's fixed deadline includes its time in the queue, so a thin link resends it forever",
	},
}

var cloneBugs = []Bug{
	{
		Name: "clone-is-admitted", SwarmSeed: 2, Checker: "linear",
		Description: "a copy of a running node serves and votes beside the original",
	},
}

var spanBugs = []Bug{
	{
		Name: "span-survives-write", DetectingTest: deadSpansTest,
		Description: "a cached dead span hides an item that was written into it",
	},
	{
		Name: "span-digests-ignored", DetectingTest: deadSpansTest,
		Description: "a query skips a tombstone that only one replica has, without repairing it",
	},
	{
		Name: "repair-without-values", DetectingTest: deadSpansTest,
		Description: "a keys-only scan writes back a state that lacks its values",
	},
}

var singleItemBugs = []Bug{
	{
		Name: "ack-before-fsync", SwarmSeed: 23, DetectingTest: fsyncTest, SeedSchedule: 2,
		Description: "a write is acknowledged before it is durable",
	},
	{
		Name: "ignore-fsync-error", DetectingTest: fsyncTest,
		Description: "a failed fsync is treated as successful",
	},
	{
		Name: "fold-before-threshold", SwarmSeed: 25, DetectingTest: dataTypesTest, TestSchedule: 2,
		Description: "a counter is folded before all owners have its tallies",
	},
	{
		Name: "sum-equal-tallies", SwarmSeed: 7, DetectingTest: dataTypesTest,
		Description: "two copies of an increment both count",
	},
	{
		Name: "counter-sets-add-up", DetectingTest: dataTypesTest,
		Description: "the value of a counter's set counts like an increment",
	},
	{
		Name: "tally-without-total", SwarmSeed: 25, DetectingTest: dataTypesTest,
		Description: "a counter writer sends only its last increment",
	},
	{
		Name: "node-tally-without-total", DetectingTest: dataTypesTest,
		Description: "a node's counter writer sends only its last increment",
	},
	{
		Name: "count-rejected-increment", DetectingTest: dataTypesTest, TestSchedule: 4,
		Description: "a node's counter writer keeps a rejected increment in its total",
	},
	{
		Name: "remove-wins", SwarmSeed: 25, DetectingTest: dataTypesTest,
		Description: "a newer tombstone hides a concurrent add",
	},
	{
		Name: "remove-unobserved", SwarmSeed: 7, DetectingTest: dataTypesTest, SeedSchedule: 3,
		Description: "a remove covers adds that it has not read",
	},
	{
		Name: "index-second-batch", DetectingTest: indexEntriesTest,
		Description: "index entries are written in a separate batch",
	},
	{
		Name: "index-skips-repair", SwarmSeed: 1, DetectingTest: indexEntriesTest, SeedSchedule: 4,
		Description: "repair does not update index entries",
	},
	{
		Name: "index-without-latch", DetectingTest: indexEntriesTest,
		Description: "an index build reads records without their latches",
	},
	{
		Name: "index-answers-early", DetectingTest: indexEntriesTest,
		Description: "a node answers index queries during its build",
	},
	{
		Name: "index-skips-pending", DetectingTest: indexEntriesTest,
		Description: "a lock's pending value has no index entry",
	},
	{
		Name: "index-gap-hides-touch", DetectingTest: "TestIndexQueryFindsLateTouch",
		Description: "a touch leaves its item in a cached range of expired index entries",
	},
	{
		Name: "survey-one-owner", DetectingTest: "TestSparseScan",
		Description: "a scan skips the partitions that one owner reports as empty",
	},
	{
		Name: "index-one-owner", DetectingTest: indexQueriesTest,
		Description: "an index query accepts one owner per partition",
	},
	{
		Name: "index-one-layout", DetectingTest: indexQueriesTest,
		Description: "an index query ignores the next ring layout",
	},
	{
		Name: "index-farthest-limit", DetectingTest: indexQueriesTest,
		Description: "an index page ends at the farthest limit of a node",
	},
	{
		Name: "index-trusts-entries", DetectingTest: indexQueriesTest,
		Description: "an index query does not check its candidates' values",
	},
	{
		Name: "index-bounds-only", DetectingTest: indexQueriesTest,
		Description: "a candidate's term is compared only with the query's bounds",
	},
	{
		Name: "drop-hints", DetectingSeed: 15, SeedSchedule: 4,
		Description: "one hint in 100 is deleted without being sent",
	},
	{
		Name: "delete-batch-on-error", DetectingSeed: 10,
		Description: "a whole batch of hints is deleted although some were not acknowledged",
	},
	{
		Name: "hint-overwrites", DetectingSeed: 2, SeedSchedule: 1,
		Description: "a hint overwrites the owner's replica instead of being merged into it",
	},
	{
		Name: "keep-actor-over-restart", DetectingSeed: 56, SeedSchedule: 6,
		Description: "an item keeps its actor across a restart that may have lost writes",
	},
	{
		Name: "keep-actor-after-drop", DetectingSeed: 23, SeedSchedule: 2,
		Description: "an item reuses its actor after hinted handoff deleted its record",
	},
	{
		Name: "count-fallback-twice", DetectingSeed: 2, SeedSchedule: 9, ViolatesInvariant: true,
		Description: "one fallback counts as two replicas",
	},
	{
		Name: "fallback-for-strict", DetectingSeed: 1,
		Description: "a fallback counts toward a strict write quorum",
	},
	{
		Name: "break-prefix-closure", DetectingTest: fullStateTest,
		Description: "replicas receive a new version without its siblings",
	},
	{
		Name: "context-of-unseen", DetectingSeed: 2,
		Description: "a put returns a context that covers siblings the client has not read",
	},
	{
		Name: "forget-replaced-ids", DetectingSeed: 1,
		Description: "the request IDs of overwritten versions are discarded",
	},
	{
		Name: "unbounded-history", DetectingTest: hotKeysTest,
		Description: "a causal history retains the request ID of every overwrite",
	},
	{
		Name: "ignore-horizon", DetectingTest: hotKeysTest,
		Description: "a retry is applied again after a hot item has evicted its request ID",
	},
	{
		Name: "actor-for-each-restart", DetectingTest: hotKeysTest,
		Description: "a long version vector still gains an entry at each restart",
	},
	{
		Name: "truncate-vector", DetectingTest: hotKeysTest,
		Description: "a long version vector is pruned before every owner has seen the overwrites",
	},
	{
		Name: "skip-write-back", DetectingSeed: 38,
		Description: "a quorum read returns before its result is stored on a quorum",
	},
	{
		Name: "compare-nothing", DetectingSeed: 1, SeedSchedule: 10,
		Description: "a client-coordinated read ignores digest mismatches between replicas",
	},
	{
		Name: "batch-acks-rejected", DetectingTest: batchWriteTest,
		Description: "a batch counts a replica's rejection toward the write quorum",
	},
	{
		Name: "batch-ignores-digest", DetectingTest: batchReadTest,
		Description: "a batch read returns the local state although another replica's digest differs",
	},
	{
		Name: "token-omits-writes", SwarmSeed: 23, DetectingTest: guaranteesTest, SeedSchedule: 4,
		Description: "a session token does not record writes, which breaks read-your-writes",
	},
	{
		Name: "token-omits-reads", SwarmSeed: 2, DetectingTest: guaranteesTest,
		Description: "a session token does not record reads, which breaks monotonic reads",
	},
	{
		Name: "write-without-dependencies", DetectingTest: guaranteesTest,
		Description: "a coordinator does not fetch the session's versions, which breaks monotonic writes",
	},
	{
		Name: "clock-ignores-token", SwarmSeed: 2, DetectingTest: guaranteesTest,
		Description: "a write's timestamp may precede the session's reads, which breaks writes-follow-reads",
	},
	{
		Name: "token-ignores-horizon", DetectingTest: guaranteesTest,
		Description: "a read may miss the versions that a full session token has evicted",
	},
	{
		Name: "lww-by-hlc", DetectingTest: lwwTiesTest,
		Description: "last-write-wins does not break timestamp ties, so each replica keeps its own version",
	},
	{
		Name: "settle-changed-hint", DetectingTest: changedHintTest,
		Description: "a hint is deleted although its item changed during delivery",
	},
	{
		Name: "purge-by-wall-clock", DetectingTest: deletesTest,
		Description: "tombstones are purged by age, even if an owner has not received them",
	},
	{
		Name: "purge-queue-not-loaded", DetectingTest: deletesTest,
		Description: "tombstones that were queued before a restart are never purged",
	},
	{
		Name: "floor-from-gossip", DetectingTest: deletesTest,
		Description: "a stale owner adopts its peers' GC threshold as its low watermark instead of rebuilding",
	},
	{
		Name: "no-floors", SwarmSeed: 19, DetectingTest: deletesTest,
		Description: "merges ignore low watermarks and GC thresholds",
	},
	{
		Name: "leaf-log-without-proof", DetectingTest: "TestWidePartitionKeyIsRepaired",
		Description: "anti-entropy trusts a Merkle leaf's recent changes although the bases differ",
	},
	{
		Name: "skip-tree-update", DetectingSeed: 1,
		Description: "one write batch in 50 does not update its Merkle leaves",
	},
	{
		Name: "round-without-down-member", DetectingTest: watermarksTest,
		Description: "a watermark round proceeds without an eligible coordinator that is down",
	},
	{
		Name: "exchange-before-attest", DetectingTest: watermarksTest, TestSchedule: 3,
		Description: "a watermark round runs anti-entropy before closing the timestamp",
	},
	{
		Name: "purge-at-present-watermark", DetectingTest: watermarksTest,
		Description: "owners purge up to the latest round's low watermark instead of the previous round's",
	},
	{
		Name: "partial-round-is-full", DetectingTest: watermarksTest,
		Description: "a watermark round succeeds although anti-entropy between two owners failed",
	},
	{
		Name: "no-fence-on-writes", DetectingTest: rebalanceTest,
		Description: "replicas accept writes from a stale ring epoch",
	},
	{
		Name: "no-fence-on-reads", DetectingTest: rebalanceTest,
		Description: "replicas serve reads from a stale ring epoch",
	},
	{
		Name: "no-fence-on-pulls", DetectingTest: rebalanceTest,
		Description: "a source streams ranges to a new owner before learning of the rebalance",
	},
	{
		Name: "epoch-in-memory", DetectingTest: rebalanceTest + "/SourcePersistsEpoch",
		Description: "a node serves requests under a ring epoch that it has not persisted",
	},
	{
		Name: "compare-owner-sets", DetectingTest: rebalanceTest,
		Description: "a stale ring epoch is accepted because its owners match the current owners",
	},
	{
		Name: "read-next-alone", DetectingTest: rebalanceTest,
		Description: "reads during a rebalance contact only the new owners",
	},
	{
		Name: "one-source", DetectingTest: rebalanceTest,
		Description: "a new owner reports its replica complete after streaming from only one old owner",
	},
	{
		Name: "stayers-do-not-pull", DetectingTest: rebalanceTest,
		Description: "owners that keep a partition report it complete without streaming from the others",
	},
	{
		Name: "commit-unfenced", DetectingTest: rebalanceTest,
		Description: "a rebalance commits before the old owners have learned of it",
	},
	{
		Name: "drop-early", DetectingTest: rebalanceTest,
		Description: "old owners delete their replicas before all new replicas are complete",
	},
	{
		Name: "drop-without-handover", SwarmSeed: 6,
		Description: "a former owner deletes writes that it has not sent to the current owners",
	},
	{
		Name: "derive-from-stale-replica", DetectingTest: "TestWritesThroughStaleReplica",
		Description: "a former owner increments its copy of a counter that was deleted and purged",
	},
	{
		Name: "round-ignores-handover", DetectingTest: handoverTest,
		Description: "a watermark round passes writes that a former owner has yet to hand over",
	},
	{
		Name: "handover-trusts-one-owner", DetectingTest: handoverTest + "/OneOwnerMatches",
		Description: "a handover omits writes that fewer owners than a write quorum have",
	},
	{
		Name: "handover-trusts-unsynced-hashes", DetectingTest: handoverTest + "/MatchIsNotDurable",
		Description: "an owner's Merkle hashes let a handover omit writes that are not on its disk",
	},
	{
		Name: "nearest-owners-suffice", DetectingTest: linearizableTest,
		Description: "a linearizable read returns although the nearest majority disagrees",
	},
	{
		Name: "keep-lead", DetectingSeed: 17, SeedSchedule: 2,
		Description: "a prepared ballot is reused after a proposal with that ballot failed",
	},
	{
		Name: "refuse-without-note", DetectingSeed: 8,
		Description: "a rejection is not recorded although an earlier attempt may still take effect",
	},
	{
		Name: "accept-with-stale-plan", DetectingTest: rebalanceTest,
		Description: "acceptors serve Paxos requests from a stale ring epoch",
	},
	{
		Name: "repair-votes", DetectingTest: linearizableTest,
		Description: "a linearizable value received through repair or a hint counts as a Paxos vote",
	},
	{
		Name: "rebuilt-copy-votes", DetectingTest: linearizableTest,
		Description: "a replica takes part in Paxos while it is being rebuilt",
	},
	{
		Name: "votes-ignore-purge", DetectingTest: formerOwnerTest,
		Description: "a deleted value on a former owner wins over the owners that purged it",
	},
	{
		Name: "scans-ignore-purge", DetectingTest: formerOwnerTest,
		Description: "a scan returns a former owner's copy of a deleted item that the others purged",
	},
	{
		Name: "context-outlives-purge", DetectingTest: formerOwnerTest,
		Description: "a causal context from before a delete becomes valid again after the purge",
	},
	{
		Name: "restore-ignores-records", DetectingTest: restoreTest,
		Description: "a restore drops the locks of committed transactions",
	},
	{
		Name: "export-drops-an-item", DetectingTest: "TestPastReadsAcrossRecreatedBuckets",
		Description: "an export from the archive omits an item of its last page",
	},
	{
		Name: "undo-drops-siblings", SwarmSeed: 10, Checker: "undo",
		Description: "an undo writes back only one of an item's siblings",
	},
	{
		Name: "recovery-spoils-exact-times", DetectingTest: "TestUndoAfterPartition/Down",
		SwarmSeed: 2, SeedSchedule: 4, Checker: "exactness",
		Description: "the first log segment of a new or restarted node makes all times that it spans inexact",
	},
	{
		Name: "node-takes-itself-over", DetectingTest: "TestUndoAfterPartition/RestartedAlone",
		Description: "a node archives a whole partition again when a returning peer reports it as dead",
	},
	{
		Name: "provisional-backup-skips-sync", DetectingTest: "TestProvisionalBackupSeeds/seed/1",
		Description: "a provisional full backup copies one owner without synchronizing it with the other live owners",
	},
	{
		Name: "restore-ignores-lost-batch", DetectingTest: "TestRestoreShares/LostBatch",
		Description: "a restore reports a share as complete although one of its batches was lost",
	},
	{
		Name: "sum-of-lost-proposal", DetectingTest: linearizableTest,
		Description: "an add returns the sum from its own failed proposal although its retry took effect",
	},
	{
		Name: "overflow-to-old-owner", DetectingTest: "TestHintOverflow",
		Description: "an overflow hint repairs only its target although the owners have changed",
	},
	{
		Name: "changed-region-left-behind", DetectingTest: "TestOutageRebalanceSeeds",
		Description: "a rebalance commits without the silent majority of a datacenter whose owners change",
	},
	{
		Name: "round-ignores-backlog", DetectingTest: "TestHintBacklogStopsWatermarks",
		Description: "a watermark round passes the hints of a target that has too many to scan",
	},
	{
		Name: "hint-to-old-owner", DetectingTest: rebalanceTest,
		Description: "a hint is delivered to its original target although the owners have changed",
	},
}
