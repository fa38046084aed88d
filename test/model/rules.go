package model

import (
	"fmt"
	"reflect"
)

// Rules has one switch for each rule of the design. The safe model enables all of them. Tests
// disable one at a time and expect lost or resurrected data. Rules are selected by field name.
type Rules struct {
	// Rules for writes, actor IDs and request IDs.
	FreshActors              bool // a restarted process uses new actors
	RetireActorWithHint      bool // deleting a hint record retires its actor
	RememberRequestIDs       bool // causal histories and contexts list superseded request IDs
	EnforceRetryWindow       bool // a version is created only within its request ID's retry window
	FallbackReplacesOneOwner bool // a fallback's copy counts only in place of an unreachable owner
	ReplicateWholeStates     bool // replication sends an item's whole state, never one version

	// Hints.
	KeepHintUntilSynced     bool // a hint is deleted for an owner only if it synced the current record
	FallbackHasNoWatermarks bool // a fallback reports no watermarks

	// Low watermarks.
	WatermarksInMerges        bool // replica watermarks apply in reads, repair and anti-entropy
	WatermarkProtectsVersions bool // a replica keeps its versions if its low watermark reaches the peer's GC threshold
	WatermarkNotFromGossip    bool // a low watermark comes from a round or anti-entropy, never from gossip
	SyncDataBeforeWatermark   bool // a low watermark becomes durable only after the data that it covers
	RejectBelowWatermark      bool // a new write at or below the low watermark is rejected

	// Rebuilding.
	DetectDiskRollback      bool // a disk older than peers remember triggers a rebuild
	NoCloseWhileRebuilding  bool // a rebuilding owner does not close timestamps
	NoReadsWhileRebuilding  bool // a rebuilding owner does not count for reads
	RebuildFromAll          bool // a rebuild ends only after anti-entropy with all other owners
	RebuildRejectsPurged    bool // a rebuilding owner rejects unknown versions below the GC threshold
	RebuildAtOneGCThreshold bool // a rebuild restarts if a source has a higher GC threshold

	// Watermark rounds. T is the watermark that a round proposes.
	AllNodesCloseTimestamp   bool // a round waits for nodes that are down
	HintsBlockClose          bool // a node with a hint at or below T does not close T
	CloseAdvancesClock       bool // closing T advances the clock to the round's start
	RejectClosedTimestamps   bool // a node that closed T rejects new writes up to T
	PersistClosedTimestamp   bool // a restarted node rejects writes up to its closed timestamp and the watermark
	GCAtLowestWatermark      bool // the GC threshold is the participants' minimum low watermark
	LaggingOwnerCloses       bool // an owner closes T even if its low watermark lags
	RepairAfterClose         bool // only anti-entropy begun after all nodes closed T counts
	RepairAllPairs           bool // every pair of owners runs anti-entropy
	RepairAllItems           bool // anti-entropy counts only if it covered all items
	AbortRoundOnRestart      bool // a participant's restart aborts the round
	OnlyParticipantsAdvance  bool // only participating processes raise their low watermarks
	StartLearnsAllWatermarks bool // a starting node learns the newest watermarks, not just one peer's
	StartAdvancesClock       bool // a starting node advances its clock to the watermark

	// Tombstone GC.
	PurgeByWatermark   bool // GC follows the watermark, not the wall clock
	PurgeBelowPrevious bool // GC uses the previous watermark, not the current one
	PurgeMargin        bool // GC lags the threshold by the retry window plus the clock offset
	PurgeWholeHistory  bool // a causal history is dropped whole, based on its version's dot
}

// AllRules returns the safe model, with every rule enabled.
func AllRules() Rules {
	var r Rules
	for v, i := reflect.ValueOf(&r).Elem(), 0; i < v.NumField(); i++ {
		v.Field(i).SetBool(true)
	}
	return r
}

// RuleNames lists the fields of Rules.
func RuleNames() []string {
	var names []string
	for t, i := reflect.TypeFor[Rules](), 0; i < t.NumField(); i++ {
		names = append(names, t.Field(i).Name)
	}
	return names
}

// Without returns the safe model with the named rules disabled.
func Without(names ...string) (Rules, error) {
	r := AllRules()
	for _, name := range names {
		f := reflect.ValueOf(&r).Elem().FieldByName(name)
		if !f.IsValid() {
			return Rules{}, fmt.Errorf("model: no rule is called %q", name)
		}
		f.SetBool(false)
	}
	return r, nil
}
