package sim

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// The operator of a healing run acts only on a status that says "blocked", and does only what its remedy says. If
// the simulation has given no cause for the block, the operator does nothing, and the liveness check fails.

// followRemedy applies the first possible alternative of the current remedy, and reports whether there was one.
func (h *healingRun) followRemedy(ctx context.Context) bool {
	status, _ := h.clusterStatus(ctx) // the next call tries again
	healing, rebalance := status.GetSelfHealing(), status.GetBlockedRebalance()
	reason, remedy := rebalance.GetReason(), rebalance.GetRemedy()
	if healing.GetState() == pb.SelfHealingStatus_STATE_BLOCKED {
		if reason, remedy = healing.GetReason(), healing.GetRemedy(); remedy == "" {
			h.violated(livenessChecker, "self-healing is blocked without a remedy: %v", healing)
		}
	}
	if !h.hasCause(reason) {
		return false
	}
	for alternative := range strings.SplitSeq(remedy, "; or ") {
		if h.apply(ctx, alternative) {
			h.trace.add(clientHost, "followed the remedy %q of %v", alternative, healing)
			h.count("remedy for " + reason)
			return true
		}
	}
	return false
}

// hasCause reports whether the simulation has caused an obstacle of this kind.
func (h *healingRun) hasCause(reason string) bool {
	t := h.truth
	t.mu.Lock()
	defer t.mu.Unlock()
	switch reason {
	case "data_loss":
		return t.hasWeakBucket
	case "node_down":
		return t.hasWeakBucket || t.poweredOff != noHost
	case "no_majority": // a node abstains after its rollback
		return t.poweredOff != noHost
	case "empty_disk":
		return !t.hasEphemeralDisks && len(t.emptied) > 1
	case "daily_limit":
		return len(t.removals) >= t.maxPerDay-1
	}
	return reason == "disk_space" || reason == "placement" // apply checks the named nodes
}

// apply performs one alternative of a remedy, and reports whether that was possible.
func (h *healingRun) apply(ctx context.Context, remedy string) (applied bool) {
	var hosts []int
	words := strings.Fields(strings.ReplaceAll(remedy, ",", ""))
	for i := range h.c.members {
		if slices.Contains(words, nodeName(i)) {
			hosts = append(hosts, i)
		}
	}
	steps, commands, hasCommands := strings.Cut(remedy, "run starling ")
	switch {
	case hasCommands:
		for step := range strings.SplitSeq(steps, " and ") {
			if step != "" && !h.apply(ctx, step) {
				return false
			}
		}
		for command := range strings.SplitSeq(commands, " && starling ") {
			if !h.runCommand(ctx, strings.Fields(command)) {
				return false
			}
		}
		return true
	case strings.HasPrefix(remedy, "stop "):
		return h.stopSickNode(ctx, words[1])
	case strings.HasPrefix(remedy, "free disk space on "):
		for _, i := range hosts {
			applied = h.freeDisk(i) || applied
		}
	case strings.HasPrefix(remedy, "start a spare node in the zone of "):
		return slices.ContainsFunc(hosts, func(i int) bool { return h.replaceIrremovableNode(ctx, i) })
	case strings.HasPrefix(remedy, "start ") && slices.Equal(hosts, []int{h.truth.poweredOffHost()}):
		applied = h.c.isInactive(hosts[0])
		h.in.activate(hosts[0])
	}
	return applied
}

// stopSickNode takes a node away for good, if it is the one that the incident has made sick.
func (h *healingRun) stopSickNode(ctx context.Context, name string) bool {
	i := h.hostNamed(name)
	if i < 0 || h.c.isInactive(i) || h.c.idOf(i) != h.truth.sickNode() {
		return false
	}
	h.in.destroy(i)
	return sleep(ctx, noticeTime) == nil
}

func (h *healingRun) hostNamed(name string) int {
	return slices.IndexFunc(h.c.members, func(m *member) bool { return m.cfg.Name == name })
}

// runCommand makes the request of a "starling cluster" command. It repeats the request for a while, because the
// plan's brief faults can make it fail.
func (h *healingRun) runCommand(ctx context.Context, args []string) bool {
	call, epoch := h.requestOf(args[1], args[2:]), h.newestEpoch().Number
	if call == nil {
		return false
	}
	err := h.await("the command to succeed", blockedTime, func(context.Context) error {
		if err := h.callMember(ctx, call); err != nil && h.newestEpoch().Number == epoch {
			return err
		}
		return nil
	})
	if err != nil {
		h.violated(livenessChecker, "the remedy %q does not work: %v", args, err)
	}
	return err == nil
}

// requestOf also lifts the checker's rules that the command overrides.
func (h *healingRun) requestOf(command string, args []string) func(context.Context, pb.ClusterClient) error {
	switch command {
	case "self-healing":
		if slices.Equal(args, []string{"on", "--disks", "ephemeral"}) {
			h.truth.update(func(t *healingTruth) { t.hasEphemeralDisks = true })
			return adminCall(pb.ClusterClient.SetSelfHealing, &pb.SetSelfHealingRequest{Disks: pb.DiskKind_DISK_KIND_EPHEMERAL})
		}
		limit, _ := strconv.Atoi(args[len(args)-1]) // the cluster rejects zero
		h.truth.update(func(t *healingTruth) { t.maxPerDay = limit })
		return adminCall(pb.ClusterClient.SetSelfHealing, &pb.SetSelfHealingRequest{MaxPerDay: proto.Uint32(uint32(limit))})
	case "remove", "replace":
		change := &pb.RingChange{Kind: pb.RingChange_KIND_REMOVE, Node: args[0]}
		if command == "replace" {
			change.Kind, change.With = pb.RingChange_KIND_REPLACE, strings.Join(args[1:], "")
		}
		m := h.memberOn(h.hostNamed(args[0]))
		if h.c.idOf(h.hostNamed(args[0])) == m.ID || command == "remove" && len(args) > 1 {
			return nil // a node that still has its disk is about to return
		}
		h.truth.update(func(t *healingTruth) { t.nodes[m.ID].givenUp = true })
		return adminCall(pb.ClusterClient.StageChanges, &pb.StageChangesRequest{Changes: []*pb.RingChange{change}})
	case "apply":
		return adminCall(pb.ClusterClient.ApplyChanges, &pb.ApplyChangesRequest{})
	case "skip":
		names := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return arg == "--accept-loss" })
		acceptsLoss := len(names) < len(args)
		h.truth.update(func(t *healingTruth) {
			t.acceptedLoss = t.acceptedLoss || acceptsLoss && t.plan.Healing.WeakLevel == "W"
		})
		return adminCall(pb.ClusterClient.SkipNodes, &pb.SkipNodesRequest{Nodes: names, AcceptLoss: acceptsLoss})
	}
	return nil
}

func adminCall[Request, Response, Option any](
	method func(pb.ClusterClient, context.Context, Request, ...Option) (Response, error), req Request,
) func(context.Context, pb.ClusterClient) error {
	return func(ctx context.Context, admin pb.ClusterClient) error {
		_, err := method(admin, ctx, req)
		return err
	}
}

// freeDisk deletes the files of the other program, and reports whether there were any.
func (h *healingRun) freeDisk(i int) bool {
	space := h.c.members[i].disk.space
	before := space.FreeBytes()
	space.SetFiller(0)
	return space.FreeBytes() > before
}

func (h *healingRun) memberOn(host int) (none ring.Member) {
	for _, m := range h.newestEpoch().Base.Members() {
		if h.truth.hostOf(m.ID) == host {
			return m
		}
	}
	return none
}

// replaceIrremovableNode gives a destroyed or sick member an empty disk, unless a spare can replace it or its
// removal certainly keeps the placement.
func (h *healingRun) replaceIrremovableNode(ctx context.Context, i int) bool {
	e, m := h.newestEpoch(), h.memberOn(i)
	if h.findSpare(e, m.Zone) >= 0 || h.isRemovable(e, m) {
		return false
	}
	h.stopSickNode(ctx, nodeName(i))
	wasDown := h.c.isInactive(i)
	h.in.activate(i)
	return wasDown
}
