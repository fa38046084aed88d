// Package model is an executable model of low watermarks, watermark rounds and tombstone GC in one
// partition. It is small enough to check several hundred thousand random steps per second against
// an oracle.
//
// The model has three owners, two fallbacks and three items; all five nodes are eligible
// coordinators. Versions, contexts, merges and watermarks use the real causal package. It covers
// puts and deletes with and without contexts, retries, sloppy writes, strict writes with hints,
// read repair, interruptible anti-entropy sessions (exchanges), each phase of a round, GC,
// rebuilding, and gossip of clock bounds, the watermark and the GC threshold. Messages are delayed,
// duplicated or dropped. Crashes lose unsynced data. Disks are wiped or rolled back, with or
// without detection. Clocks jump arbitrarily, and safety does not depend on them. Request IDs,
// retry windows and margins work as in the product, but last only a few ticks.
//
// The oracle tracks the full set of writes that each writer had seen, and uses no dots, vectors or
// merges. After every step, each acknowledged write or a successor must exist somewhere, and no
// read that includes an owner may return a version that a collected tombstone or causal history had
// superseded. After healing, the owners must be identical and hold every acknowledged write or a
// successor, and no superseded version. Two more rounds must then collect all tombstones and causal
// histories, and messages that arrive after that must change nothing.
//
// Each rule is a switch in [Rules]. The tests disable one at a time, which in most cases loses or
// resurrects data; they explain the exceptions.
//
// An owner may also silently lose one item at a time and keep reporting its low watermark. The
// other replicas must then restore the item rather than drop their copies. The low watermarks are
// also checked directly against the data, which catches an unsound round before a second round
// turns it into data loss.
//
// A disk rollback within one lease of the clock bound is not detected. It loses no data that has
// another copy, but a quorum read may then miss a write, which the model does not report.
//
// The model omits last-write-wins, expiry, Merkle trees (anti-entropy compares every item),
// rebalancing and epochs, the rejection of far-future timestamps, and bounded queues. It never
// injects a fault that destroys the last copy of an acknowledged write or leaves all owners
// rebuilding.
//
// To run more seeds:
//
//	go test ./test/model -run TestNoViolationWithAllRules -seeds 100000 -steps 300
//	go test ./test/model -run TestWeakenedRulesAreCaught -rule HintsBlockClose -seeds 100000
//
// A failure prints its seed and a minimized trace.
package model
