// Package healing decides when and how a cluster replaces or removes dead members by itself, and adds
// them again when they return.
//
// [Decide] returns the changes to consider, or the reason to wait. [Input.Choose] then accepts or refuses
// each one. [Input.After] lets both answer for a failure that has not happened. [CheckRebalance] finds out
// whether any rebalance is blocked. The package does no I/O. See docs/internals/self-healing.md.
package healing

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/topology/planner"
	"github.com/starling-db/starling/ring"
)

// Report is one member's view of the cluster and of itself; see peerpb.HealingReport.
type Report struct {
	Epoch       uint64
	Version     string
	DeadFor     map[ring.NodeID]time.Duration
	Settled     time.Duration
	Impairment  string
	OldestHint  time.Duration
	HintBuckets []uint64
	Sick        map[ring.NodeID]Sickness

	OldestHintTarget ring.NodeID
	DiskFull         bool
	Abstains         bool
	// Streaming is true if the node has ranges to stream, and PausedForSpace if some of them do not fit.
	Streaming, PausedForSpace bool
	// Idle holds the time without progress for each kind of work that the node has yet to finish.
	Idle map[string]time.Duration
	// Waited holds the node's WaitTimers.
	Waited map[string]time.Duration
}

// Outsider is a live node that has never been a member.
type Outsider struct {
	planner.Node
	AutoJoin bool
	// Predecessor is the latest former member with the node's name, or the zero value.
	Predecessor metadata.Departure
	// PredecessorLeft is when that member left the ring, or zero if that is unknown.
	PredecessorLeft time.Time
	// Rejected is true if an operator has aborted a rebalance that added the node.
	Rejected bool
	// LacksDataKey is true if the cluster encrypts, and the node has not reported a data key. It is not even invited,
	// because it would then store the cluster's users and shared keys.
	LacksDataKey bool
	// InvitedFor is the time since the node was invited to adopt the cluster metadata, if Invited.
	Invited    bool
	InvitedFor time.Duration
}

// Returns reports whether the node takes the place of one that self-healing removed.
func (o Outsider) Returns() bool {
	return o.Predecessor.Automatic && o.Predecessor.Zone == o.Zone && !o.AutoJoin && !o.Rejected
}

// isSpare reports whether the node may replace any dead member of its zone. A node that an operator
// removed stays out, even after it has wiped its data.
func (o Outsider) isSpare() bool {
	return !o.AutoJoin && (o.Predecessor.Epoch == 0 || o.Predecessor.Automatic)
}

// Input is the state of the cluster on which a decision is based.
type Input struct {
	View     *planner.View
	Settings metadata.SelfHealing
	Now      time.Time
	// RecentActions is the number of replacements and removals in the last day.
	RecentActions int
	// Reports holds the reports of the members that answered.
	Reports map[ring.NodeID]Report
	// OtherReports holds those of the joining, departing and returned nodes.
	OtherReports map[ring.NodeID]Report
	// Returned lists the live nodes that self-healing has removed, which have yet to wipe their data.
	Returned []ring.NodeID
	// Rejoiners describes the nodes that those would become by wiping their data, under their present IDs. It omits
	// the nodes whose name a live member has taken, because they exit instead.
	Rejoiners []Outsider
	// EmptyReplacements lists the members that have been replaced by an empty node with their name.
	EmptyReplacements []metadata.EmptyReplacement
	// Voteless lists the members that a forced recovery has excluded.
	Voteless []ring.NodeID
	// Automatic is true during a rebalance that self-healing began.
	Automatic bool
	// Outsiders is sorted by name.
	Outsiders []Outsider
	// FormerWs holds the deciding node's entries, and those that its peers have for it.
	FormerWs []FormerW
	// Departed holds the former members.
	Departed map[ring.NodeID]metadata.Departure
	// KnownRemovals holds, for each member, an epoch up to which the deciding node knows it to have learned
	// of all automatic removals.
	KnownRemovals map[ring.NodeID]uint64

	sick ring.NodeID // set by Decide; see chooseSickMember
}

func (in *Input) node(id ring.NodeID) planner.Node {
	for _, n := range in.View.Nodes {
		if n.ID == id {
			return n
		}
	}
	return planner.Node{ID: id, Name: cmp.Or(in.Departed[id].Name, id.String())}
}

// Names returns the sorted names of the nodes.
func (in *Input) Names(ids []ring.NodeID) (names []string) {
	for _, id := range ids {
		names = append(names, in.node(id).Name)
	}
	slices.Sort(names)
	return names
}

func (in *Input) list(ids []ring.NodeID) string { return strings.Join(in.Names(ids), ", ") }

func (in *Input) members() []ring.Member { return in.View.Epoch.Base.Members() }

func (in *Input) majority() int { return len(in.members())/2 + 1 }

// agreed returns the longest duration that a majority of the members report or exceed.
func (in *Input) agreed(duration func(Report) time.Duration) time.Duration {
	var all []time.Duration
	for _, m := range in.members() {
		all = append(all, duration(in.Reports[m.ID]))
	}
	slices.Sort(all)
	return all[len(all)-in.majority()]
}

// deadFor returns how long a member has counted as dead.
func (in *Input) deadFor(id ring.NodeID) time.Duration {
	if id == in.sick {
		return max(in.sickFor(id), in.downFor(id))
	}
	return in.downFor(id)
}

// downFor returns how long a majority of the members have seen a member as dead without interruption.
func (in *Input) downFor(id ring.NodeID) time.Duration {
	return in.agreed(func(r Report) time.Duration { return r.DeadFor[id] })
}

// deadMembers returns the members that did not answer and that no member sees as alive.
//
// One member that sees the node as alive is a veto, because CPU starvation and broken links cause false
// deaths.
func (in *Input) deadMembers() (dead []ring.NodeID) {
	for _, m := range in.members() {
		_, answered := in.Reports[m.ID]
		if n := in.node(m.ID); !answered && !n.Alive && len(n.SeenAliveBy) == 0 {
			dead = append(dead, m.ID)
		}
	}
	return dead
}
