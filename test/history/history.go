// Package history defines the record of a test run: the operations that clients issued, their
// outcomes, and the final state of the cluster. Simulated and real runs both produce a [Run], and
// the checkers in test/check consume it. A history is append-only and independent of the cluster's
// implementation.
package history

import (
	"encoding/hex"
	"fmt"
	"time"

	"github.com/starling-db/starling/causal"
)

// Kind is the type of an operation.
type Kind string

// Operation kinds. A query is recorded as one Read per item in its range, including absent items.
const (
	Put    Kind = "put"
	Delete Kind = "delete"
	Read   Kind = "read"
	Add    Kind = "add" // increments a counter in a linearizable bucket
)

// Outcome is the result of an operation as the client knows it after all attempts.
type Outcome string

// Outcomes. A read without a response is Refused or Unknown; checkers ignore it in both cases.
const (
	Done    Outcome = "done"
	Refused Outcome = "refused" // the write did not and will not take effect
	Unknown Outcome = "unknown" // the write may have taken effect, or may do so later
)

// Key names an item.
type Key struct {
	Bucket    string `json:"bucket"`
	Partition string `json:"partition"`
	Sort      string `json:"sort,omitempty"`
}

func (k Key) String() string { return fmt.Sprintf("%s/%s/%s", k.Bucket, k.Partition, k.Sort) }

// WriteID identifies a write across all its attempts. It is the request ID in hexadecimal;
// handwritten histories may use any string.
type WriteID string

// IDOf returns the WriteID for a request ID.
func IDOf(id causal.RequestID) WriteID { return WriteID(hex.EncodeToString(id[:])) }

// NoWrite is the ID of a tombstone that records a rejected write in a linearizable bucket. No
// client write created such a tombstone.
var NoWrite = IDOf(causal.RequestID{})

// Version is one version of an item as a client or a checker sees it.
type Version struct {
	Write     WriteID    `json:"write"`
	Dot       causal.Dot `json:"dot"`
	Value     string     `json:"value,omitempty"`
	Tombstone bool       `json:"tombstone,omitempty"`
}

// Op is one client operation. Times are relative to the start of the run. The operation had no
// effect before Start, and the client stopped waiting for it at End.
type Op struct {
	Index    int           `json:"index"`
	Session  int           `json:"session"` // the operations of a session are sequential
	Kind     Kind          `json:"kind"`
	Key      Key           `json:"key"`
	Start    time.Duration `json:"start"`
	End      time.Duration `json:"end"`
	Outcome  Outcome       `json:"outcome"`
	Error    string        `json:"error,omitempty"` // error of the last attempt
	Attempts int           `json:"tries"`
	// Quorum is R for a read and W for a write, as a number of replicas.
	Quorum int  `json:"quorum"`
	Strict bool `json:"strict,omitempty"`
	// ReadFromOwners reports that only owners answered a sloppy read, or the reads of all attempts of a sloppy write.
	ReadFromOwners bool `json:"readFromOwners,omitempty"`
	// NeedsOwners reports that a read or a delete without a context, even a sloppy one, had to be confirmed by half of
	// the owners or be marked as Stale. It is not set if the client or the nodes may be those of release 0.8.
	NeedsOwners bool `json:"needsOwners,omitempty"`
	// Stale reports that the answer to a read was marked as stale.
	Stale bool `json:"stale,omitempty"`
	// FromQuery marks a read that is one item in the result of a query.
	FromQuery bool `json:"fromQuery,omitempty"`
	// Level is set if the request had a datacenter-aware consistency level. Quorum is then its minimum size.
	Level DatacenterLevel `json:"level,omitempty"`
	// Datacenter is where a request at LocalQuorum had its quorum, if that is known.
	Datacenter string `json:"datacenter,omitempty"`
	// HasToken reports that the request carried its session's token, for the session guarantees.
	HasToken bool `json:"token,omitempty"`

	// The following fields apply to writes.
	Write            WriteID `json:"write,omitzero"`
	Value            string  `json:"value,omitempty"`  // unique in the run; empty for a delete
	MemoryDurability bool    `json:"memory,omitempty"` // acknowledged before sync, so a crash may lose it
	// ContextWrites lists the writes that the request's causal context covers: the versions returned by a
	// read, or the one write whose response carried the context. Blind reports that the request had
	// no context.
	ContextWrites []WriteID `json:"saw,omitempty"`
	Blind         bool      `json:"blind,omitempty"`
	// ReplacesAll marks a set, or a delete without a context, which supersedes the versions that the server finds.
	ReplacesAll bool `json:"coversAll,omitempty"`
	// MayBeOptimistic reports that the attempts of such a write named their expiry, so the server may have stored it
	// before it read the item.
	MayBeOptimistic bool `json:"mayBeOptimistic,omitempty"`
	// If is the condition of a write in a linearizable bucket, and Amount is the increment of an
	// Add. The resulting sum is in Value.
	If     Condition `json:"if,omitzero"`
	Amount int64     `json:"amount,omitempty"`
	// ConditionFailed reports that the write was Refused because If did not hold. Versions then
	// holds the item's current version, unless VersionsOmitted is set.
	ConditionFailed bool `json:"judged,omitempty"`
	VersionsOmitted bool `json:"vague,omitempty"`
	// DeclaresRetries reports that every attempt said whether it was a retry, to nodes that understand that.
	DeclaresRetries bool `json:"declaresRetries,omitempty"`
	// ResentUntil is the end of the last request that repeated the write after its acknowledgement, or zero. Such a
	// request stands for a delayed attempt, so it must not make a new promise.
	ResentUntil time.Duration `json:"resentUntil,omitempty"`
	// Resends holds the results of later calls with the same request ID, in order.
	Resends []ResendResult `json:"again,omitempty"`
	// The following fields apply to writes that are Done.
	Dot       causal.Dot `json:"dot,omitzero"` // zero for a duplicate of a superseded write
	Acks      int        `json:"acks,omitempty"`
	Fallbacks int        `json:"fallbacks,omitempty"`
	Repeated  bool       `json:"repeated,omitempty"`
	// AckedBy lists the nodes that acknowledged, if the client requested that information.
	AckedBy []Ack `json:"ackedBy,omitempty"`

	// Versions is the result of a read that is Done. Tombstones are returned only together with a
	// value: an item with only tombstones reads as if it had never been written. The context of
	// such an empty read is never used.
	Versions []Version `json:"versions,omitempty"`
	// DuringFault reports whether a fault was active during the operation.
	DuringFault bool `json:"faulted,omitempty"`
}

// DatacenterLevel is a datacenter-aware consistency level.
type DatacenterLevel string

// Datacenter-aware consistency levels.
const (
	LocalQuorum DatacenterLevel = "local_quorum"
	EachQuorum  DatacenterLevel = "each_quorum"
)

// Condition is the precondition of a write in a linearizable bucket. The zero value always holds.
type Condition struct {
	// Absent requires that the item has no value.
	Absent bool `json:"absent,omitempty"`
	// LastWrite requires that the item's current version comes from this write.
	LastWrite WriteID `json:"is,omitempty"`
	// AtLeast requires that the item is a counter with at least this value. Zero disables it.
	AtLeast int64 `json:"least,omitempty"`
}

// ResendResult is the response to a call that repeated an already answered write.
type ResendResult struct {
	Op      int        `json:"op"` // index of the operation that resent the write
	Refused bool       `json:"refused,omitempty"`
	Dot     causal.Dot `json:"dot,omitzero"` // zero if the write has been superseded
}

// Ack is the acknowledgement of one node.
type Ack struct {
	Node string `json:"node"`
	// Fallback reports that the node acknowledged in place of an owner.
	Fallback bool `json:"fallback,omitempty"`
}

// Policy is a bucket's conflict resolution policy for concurrent writes.
type Policy string

// Conflict resolution policies.
const (
	Siblings Policy = "siblings"
	LWW      Policy = "lww"
	Linear   Policy = "linear" // linearizable: owners order all writes by consensus
)

// SingleVersion reports whether an item keeps only the version with the highest dot.
func (p Policy) SingleVersion() bool { return p == LWW || p == Linear }

// Bucket holds the bucket settings that checkers need.
type Bucket struct {
	Policy Policy `json:"policy"`
	N      int    `json:"n"`
	// SharedGroup is the replication group of a bucket that was created with replicas per datacenter.
	SharedGroup int `json:"shared_group,omitempty"`
	// R and W are the default levels, as numbers of replicas. Zero is a majority.
	R int `json:"r,omitempty"`
	W int `json:"w,omitempty"`
}

// ReplicaState is one node's replica of an item at the end of the run, read from its disk.
type ReplicaState struct {
	Node  string `json:"node"`
	Owner bool   `json:"owner"`
	// State is the encoded state, including causal history. It is empty if there is no record.
	State    []byte    `json:"state,omitempty"`
	Versions []Version `json:"versions,omitempty"`
}

// FinalState is the state of an item after all faults have ended and all hints have been delivered.
type FinalState struct {
	Key Key `json:"key"`
	// Read is the result of a read from all owners. As in Op, it includes tombstones only together
	// with a value.
	Read   []Version      `json:"read,omitempty"`
	Copies []ReplicaState `json:"copies,omitempty"` // nil if the disks cannot be inspected
	// CopiesPrecedeRead reports that Copies show the result of hinted handoff, without the repairs of Read.
	CopiesPrecedeRead bool `json:"copiesPrecedeRead,omitempty"`
}

// Run is the complete history of a test run.
type Run struct {
	Buckets map[string]Bucket `json:"buckets"`
	Ops     []Op              `json:"ops"` // ordered by End
	Finals  []FinalState      `json:"finals"`
	// PurgedBefore is the highest timestamp up to which any node may have garbage-collected
	// tombstones or causal histories by the end of the run. Zero means that none were collected.
	PurgedBefore causal.HLC `json:"purgedBefore,omitempty"`
	// DisksLost is the number of nodes that lost synced data through a wipe or a disk rollback. A
	// write with no more acknowledgements than that may be lost, and quorum reads may be stale.
	DisksLost int `json:"disksLost,omitempty"`
	// DiskLossTimes holds the times of the disk losses, as far as they are known. A loss does not
	// excuse the absence of a write that began later.
	DiskLossTimes []time.Duration `json:"diskLossTimes,omitempty"`
	// Crashes is the number of crashes that lost unsynced data. If it is zero, even writes with
	// memory durability must survive.
	Crashes int `json:"crashes,omitempty"`
	// MaxClockSkew bounds the difference between any two clocks, including those of the clients, outside ClockSteps.
	MaxClockSkew time.Duration `json:"maxClockSkew,omitempty"`
	ClockSteps   []ClockStep   `json:"clockSteps,omitempty"`
	// OwnerChanges are the periods in which items changed owners.
	OwnerChanges []OwnerChange `json:"ownerChanges,omitempty"`
	// HasUntimedRebalance reports that the topology changed at times that were not recorded, as in
	// the files of earlier releases. Checkers then treat the whole run as an OwnerChange of every
	// item.
	HasUntimedRebalance bool `json:"moves,omitempty"`
	// RemovedNodes lists the nodes that never restarted. Hints for them remain.
	RemovedNodes []string `json:"gone,omitempty"`

	// HintsLeft is the number of hints on each node at the end, or nil if it was not measured.
	HintsLeft map[string]int `json:"hintsLeft,omitempty"`
	// HandoffDuration is the time from the return of all nodes until the last hint was delivered.
	HandoffDuration time.Duration `json:"healedAfter,omitempty"`
	// Samples record resource usage, ordered by At. A node's first sample is taken when it is ready
	// and idle, and its last when it is idle again at the end of the run.
	Samples []Sample `json:"samples,omitempty"`
	// Limits bounds the resource usage in Samples.
	Limits Limits `json:"caps,omitzero"`
	// Layouts holds each node's view of partition ownership at the end of the run.
	Layouts []LayoutView `json:"layouts,omitempty"`

	// Coverage, if set, receives the checkers' counts.
	Coverage *Coverage `json:"-"`
}

// DisksLostSince returns the number of disks that may have been lost at or after the given time.
func (r *Run) DisksLostSince(start time.Duration) int {
	n := r.DisksLost
	for _, at := range r.DiskLossTimes {
		if at < start {
			n--
		}
	}
	return n
}

// Sample is a node's resource usage at one time. Unavailable values are zero. If all nodes share a
// process, Goroutines and HeapBytes cover that process and are in samples with an empty Node.
type Sample struct {
	At                time.Duration `json:"at"`
	Node              string        `json:"node,omitempty"`
	Goroutines        int           `json:"goroutines,omitempty"`
	HeapBytes         int64         `json:"heapBytes,omitempty"`
	InFlight          int           `json:"inFlight,omitempty"`  // client requests in flight
	PeerCallsInFlight int           `json:"peerCalls,omitempty"` // peer requests awaiting a response
	Repairs           int           `json:"repairs,omitempty"`   // queued or running repairs
	HintBytes         int64         `json:"hintBytes,omitempty"` // size of the stored hints
}

// Limits holds upper bounds for the fields of a Sample. Zero means unlimited.
type Limits struct {
	Goroutines        int   `json:"goroutines,omitempty"`
	HeapBytes         int64 `json:"heapBytes,omitempty"`
	InFlight          int   `json:"inFlight,omitempty"`
	PeerCallsInFlight int   `json:"peerCalls,omitempty"`
	Repairs           int   `json:"repairs,omitempty"`
	HintBytes         int64 `json:"hintBytes,omitempty"`
}

// LayoutView is one node's view of the ring layout.
type LayoutView struct {
	Node  string `json:"node"`
	Epoch uint64 `json:"epoch"`
	// Digest is a hash of the encoded layout.
	Digest string `json:"digest"`
	// Nodes lists all nodes in the layout. Owners holds the head of each partition's preference
	// list.
	Nodes  []string   `json:"nodes"`
	Owners [][]string `json:"owners"`
	// N is the replication factor. A partition has fewer owners only if there are fewer nodes.
	N int `json:"n"`
}

// Violation describes a broken guarantee that a checker found.
type Violation struct {
	Checker string `json:"checker"`
	Key     Key    `json:"key,omitzero"`
	Op      int    `json:"op"` // index of the offending operation, or -1
	Message string `json:"message"`
}

func (v Violation) String() string {
	where := ""
	if v.Key != (Key{}) {
		where = " " + v.Key.String()
	}
	if v.Op >= 0 {
		where += fmt.Sprintf(" (operation %d)", v.Op)
	}
	return v.Checker + ":" + where + ": " + v.Message
}
