package healing

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/topology/planner"
	"github.com/starling-db/starling/ring"
)

// Reason classifies what blocks self-healing or a rebalance. The values are public, as labels of metrics.
type Reason string

// The reasons.
const (
	ReasonNoMajority   Reason = "no_majority"
	ReasonStagedChange Reason = "staged_change"
	ReasonOutage       Reason = "outage"
	ReasonDataLoss     Reason = "data_loss"
	ReasonPlacement    Reason = "placement"
	ReasonDiskSpace    Reason = "disk_space"
	ReasonUpgrade      Reason = "upgrade"
	ReasonDailyLimit   Reason = "daily_limit"
	ReasonNodeDown     Reason = "node_down"
	ReasonNodeNotReady Reason = "node_not_ready"
	ReasonUnstable     Reason = "unstable"
	ReasonStreaming    Reason = "streaming"
	ReasonHandoff      Reason = "handoff"
	ReasonArchive      Reason = "archive"
	ReasonConsensus    Reason = "consensus"
	ReasonEmptyDisk    Reason = "empty_disk"
)

// Reasons lists all reasons.
var Reasons = []Reason{
	ReasonNoMajority, ReasonStagedChange, ReasonOutage, ReasonDataLoss, ReasonPlacement, ReasonDiskSpace, ReasonUpgrade,
	ReasonDailyLimit, ReasonNodeDown, ReasonNodeNotReady, ReasonUnstable, ReasonStreaming, ReasonHandoff, ReasonArchive,
	ReasonConsensus, ReasonEmptyDisk,
}

// A remedy lists alternatives, best first. The console presents the commands in it as safe to copy, so
// it must not contain text that a tenant controls, such as the name of a bucket.
const (
	orElse         = "; or "
	abortRebalance = "run starling cluster abort"
	sameRelease    = "upgrade all members to the same release"
	thenApply      = " && starling cluster apply"
)

// withRemedy completes a blocked decision. It returns nil if d is nil.
func (d *Decision) withRemedy(reason Reason, remedy string) *Decision {
	if d != nil {
		d.Reason, d.Remedy = reason, remedy
	}
	return d
}

func (in *Input) start(ids ...ring.NodeID) string {
	if slices.Contains(ids, in.sick) {
		return in.repair(ids...)
	}
	return "start " + in.list(ids)
}

func (in *Input) repair(ids ...ring.NodeID) string    { return "fix the fault of " + in.list(ids) }
func (in *Input) restart(ids ...ring.NodeID) string   { return "restart " + in.list(ids) }
func (in *Input) freeSpace(ids ...ring.NodeID) string { return "free disk space on " + in.list(ids) }

func (in *Input) run(subcommand string, ids []ring.NodeID, flags ...string) string {
	return "run " + shellquote.Command("starling cluster "+subcommand, in.Names(ids), flags...)
}

// startOrGiveUp is the remedy for dead members that self-healing may not give up, but an operator may.
func (in *Input) startOrGiveUp(dead []ring.NodeID) string {
	command := in.run("remove", dead)
	if full := in.nodesWhere(Report.lacksSpace); len(full) > 0 { // a removal gives them more data
		command = in.freeSpace(full...) + " and " + command
	}
	if len(dead) == 1 {
		spares := slices.DeleteFunc(in.replacements(dead[0]), func(o Outsider) bool { return o.LacksDataKey })
		if len(spares) > 0 {
			names := slices.Compact([]string{in.node(dead[0]).Name, spares[0].Name})
			command = in.emptyFirst(spares[0]) + "run " + shellquote.Command("starling cluster replace", names)
		}
	}
	if slices.Contains(dead, in.sick) { // the commands treat a running node differently
		command = "stop " + in.list(dead) + " and " + command
	}
	return in.start(dead...) + orElse + command + thenApply
}

// emptyFirst returns the step that must precede a command that adds the nodes, or "". A former member cannot be
// added until it has given up its data.
func (in *Input) emptyFirst(nodes ...Outsider) string {
	var former []ring.NodeID
	for _, o := range nodes {
		if slices.Contains(in.Returned, o.ID) {
			former = append(former, o.ID)
		}
	}
	if len(former) == 0 {
		return ""
	}
	return in.restart(former...) + " with an empty data directory and "
}

// join is the remedy that adds a node without self-healing.
func (in *Input) join(o Outsider) string {
	return in.emptyFirst(o) + in.run("join", []ring.NodeID{o.ID}) + thenApply
}

// orBypass adds startOrGiveUp to a remedy, if there are dead members.
func (in *Input) orBypass(remedy string, dead []ring.NodeID) string {
	if len(dead) == 0 {
		return remedy
	}
	return remedy + orElse + in.startOrGiveUp(dead)
}

func (in *Input) startSpare(dead []ring.NodeID) string {
	return "start a spare node in the zone of " + in.list(dead)
}

// silentMembers returns the members that did not answer.
func (in *Input) silentMembers() (ids []ring.NodeID) {
	for _, m := range in.members() {
		if _, answered := in.Reports[m.ID]; !answered {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// restoreMajority is the remedy if too few members vote. Without --unsafe, the recovery only shows what it
// would lose.
func (in *Input) restoreMajority() string {
	if in.canCommitEpoch() { // a recovery has staged the removal of the others
		return "run starling cluster apply"
	}
	var remedies []string
	if silent := in.silentMembers(); len(silent) > 0 {
		remedies = append(remedies, in.start(silent...))
	}
	switch voting, abstaining := in.voters(); {
	case len(voting) == 0:
		remedies = append(remedies, "restore a backup into a new cluster")
	case len(abstaining) > 0: // a recovery is refused while a majority is running
		remedies = append(remedies, "stop "+in.list(abstaining)+" and "+in.run("recover", voting))
	default:
		remedies = append(remedies, in.run("recover", voting))
	}
	return strings.Join(remedies, orElse)
}

// checkLogs is the remedy if proposals fail although enough members can vote.
func (in *Input) checkLogs() string {
	voting, _ := in.voters()
	return "check the logs of " + in.list(voting)
}

func (in *Input) raiseDailyLimit(dead []ring.NodeID) string {
	if in.RecentActions >= metadata.MaxHealingsPerDay {
		return in.startOrGiveUp(dead)
	}
	return in.orBypass(fmt.Sprint("run starling cluster self-healing on --max-per-day ", in.RecentActions+1), dead)
}

// quorumError means that a bucket's R and W keep a rebalance from finishing without an operator.
type quorumError struct{ error }

// RefusePlan returns the decision for an option that Plan has refused.
func (in *Input) RefusePlan(o Option, err error) *Decision {
	d := blockf("%v", err)
	if _, ok := errors.AsType[quorumError](err); ok {
		return d.withRemedy(ReasonDataLoss, in.startOrGiveUp(o.dead))
	}
	if len(o.dead) > 0 {
		return cmp.Or(in.checkDataKeys(o.dead), d.withRemedy(ReasonPlacement, in.startSpare(o.dead)+orElse+in.start(o.dead...)))
	}
	var joining []ring.NodeID
	for _, c := range o.Changes {
		joining = append(joining, ring.NodeID(c.GetNodeId()))
	}
	return d.withRemedy(ReasonPlacement, in.run("join", joining)+" && starling cluster plan")
}

// RefuseSpace returns the decision for an option whose data does not fit, or nil if it fits.
func (in *Input) RefuseSpace(o Option, space planner.Space) *Decision {
	err := o.CheckSpace(space)
	if err == nil {
		return nil
	}
	var short, unknown []ring.NodeID
	for _, n := range space {
		switch {
		case o.removes && n.Sizes == nil:
			unknown = append(unknown, n.ID)
		case o.CheckSpace(planner.Space{n}) != nil:
			short = append(short, n.ID)
		}
	}
	if len(short) == 0 {
		return blockf("%v", err).withRemedy(ReasonNodeNotReady, in.orBypass(in.restart(unknown...), o.dead))
	}
	remedy := in.freeSpace(short...)
	if o.removes {
		remedy += orElse + in.startSpare(o.dead)
	}
	return blockf("%v", err).withRemedy(ReasonDiskSpace, remedy)
}

// RefuseAutoJoin returns the decision for an automatic join whose data does not fit.
func RefuseAutoJoin(view *planner.View, joint *ring.Epoch, space planner.Space) *Decision {
	in := Input{View: view}
	d := in.RefuseSpace(Option{}, space)
	d.Detail = in.list(joint.Joining()) + " cannot join automatically, because " + d.Detail
	return d
}
