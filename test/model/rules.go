package model

import (
	"fmt"
	"reflect"
)

// Rules has one switch for each rule of the design. The safe model enables all of them. Tests
// disable one at a time and expect lost or resurrected data. Rules are selected by field name.
type Rules struct {
	// Rules for writes, actor IDs and request IDs.
	FreshActors        bool // a restarted process uses new actors
	ActorDiesWithHint  bool // deleting a hint record retires its actor
	RememberRequestIDs bool // causal histories and contexts list superseded request IDs
	MintWindow         bool // a version is created only within its request ID's retry window
	StandInCounts      bool // a fallback's copy counts only in place of an unreachable owner
	WholeStates        bool // replication sends an item's whole state, never one version

	// Hints.
	HandoffExact          bool // a hint is deleted for an owner only if it synced the current record
	FallbackClaimsNothing bool // a fallback reports no watermarks

	// Low watermarks.
	ClaimsInMerges   bool // replica watermarks apply in reads, repair and anti-entropy
	FloorRefutes     bool // a replica keeps its versions if its low watermark reaches the peer's GC threshold
	FloorFromData    bool // a low watermark comes from a round or anti-entropy, never from gossip
	FloorAfterData   bool // a low watermark becomes durable only after the data that it covers
	RefuseBelowFloor bool // a new write at or below the low watermark is rejected

	// Rebuilding.
	NoticePutBack      bool // a disk older than peers remember triggers a rebuild
	RebuildingAbstains bool // a rebuilding owner does not close timestamps
	RebuildingUnread   bool // a rebuilding owner does not count for reads
	RebuildFromAll     bool // a rebuild ends only after anti-entropy with all other owners
	RebuildingDenies   bool // a rebuilding owner rejects unknown versions below the GC threshold
	RebuildAtOneLevel  bool // a rebuild restarts if a source has a higher GC threshold

	// Watermark rounds. T is the watermark that a round proposes.
	AllAttest           bool // a round waits for nodes that are down
	HintsBlockAttest    bool // a node with a hint at or below T does not close T
	AttestLifts         bool // closing T advances the clock to the round's start
	AttestRefuses       bool // a node that closed T rejects new writes up to T
	AttestSurvives      bool // a restarted node rejects writes up to its closed timestamp and the watermark
	LowestFloorPurges   bool // the GC threshold is the participants' minimum low watermark
	AnyFloorAttests     bool // an owner closes T even if its low watermark lags
	ExchangeAfterAttest bool // only anti-entropy begun after all nodes closed T counts
	AllPairs            bool // every pair of owners runs anti-entropy
	WholeExchange       bool // anti-entropy counts only if it covered all items
	VoidOnRestart       bool // a participant's restart aborts the round
	RaiseByParticipant  bool // only participating processes raise their low watermarks
	StartHearsAll       bool // a starting node learns the newest watermarks, not just one peer's
	StartLifts          bool // a starting node advances its clock to the watermark

	// Tombstone GC.
	PurgeByWatermark   bool // GC follows the watermark, not the wall clock
	PurgeBelowPrevious bool // GC uses the previous watermark, not the current one
	PurgeMargin        bool // GC lags the threshold by the retry window plus the clock offset
	PurgeWholePast     bool // a causal history is dropped whole, based on its version's dot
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
