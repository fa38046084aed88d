package antientropy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// GroupPartition identifies a partition within a replication group. Buckets with the same
// replication factor normally share a group. A bucket whose factor was changed gets a separate
// group.
type GroupPartition struct{ Group, Partition int }

// RoundParticipants lists the nodes that take part in a partition's watermark round. Coordinators
// holds the eligible coordinators, which include the owners.
type RoundParticipants struct {
	GroupPartition
	Owners, Coordinators []ring.NodeID
}

// OwnerPair names two owners that must sync with each other during a watermark round, and the
// partitions to sync. All the partitions belong to one replication group.
type OwnerPair struct {
	A, B       ring.NodeID // A has the lower ID
	Group      int         // replication group
	Partitions []int       // partition numbers in ascending order
}

// WatermarkUpdate tells one owner which low watermarks to advance. The update is valid only if the
// owner has not restarted during the round. A restart changes the owner's process ID, so the owner
// checks that its ID still equals ProcessID.
type WatermarkUpdate struct {
	Node       ring.NodeID // the owner that receives the update
	ProcessID  uint64
	Partitions []GroupPartition // the owner's partitions for which the round succeeded
	// GCThresholds[i] is the new GC threshold of Partitions[i]. Thresholds are never lowered.
	GCThresholds []causal.HLC
	// Settled[i] is the time up to which the ballots of Partitions[i] are settled, or zero.
	Settled []causal.HLC
}

// Round is the state machine of one watermark round. A round has three steps. First, all
// coordinators close the timestamp, that is, they promise to reject new writes at or below
// LowWatermark. Then all pairs of owners sync. Finally, all coordinators confirm that they have not
// restarted. Round does no I/O; RoundLeader drives it. See docs/internals/anti-entropy.md for the
// safety argument.
type Round struct {
	// LowWatermark is the timestamp to which a successful round advances the low watermarks.
	LowWatermark causal.HLC
	partitions   []*partitionState // progress of each partition that the round covers
	// partitionsToCloseByNode lists, for each coordinator, the partitions in the CloseTimestamp request
	// sent to it. The coordinator's reply refers to partitions by their index in this list.
	partitionsToCloseByNode map[ring.NodeID][]*partitionState
	// processIDs holds each coordinator's process ID at the start of the round. A different ID at
	// the end shows that the coordinator restarted.
	processIDs map[ring.NodeID]uint64
}

// partitionState is the progress of a watermark round for one partition.
type partitionState struct {
	RoundParticipants
	failureReason string    // why the round failed for this partition, or empty
	failureCause  WaitCause // classifies failureReason
	// minOwnerLowWatermark is the lowest low watermark that the owners have reported in this round. If the
	// round succeeds, it becomes the partition's tombstone GC threshold.
	minOwnerLowWatermark causal.HLC
	maxOwnerLowWatermark causal.HLC              // the highest one
	pendingPairs         map[[2]ring.NodeID]bool // pairs of owners that have yet to sync
	// minOwnerGCThreshold and lastVoteLoss are as in register.Round. settled is the result of Settle.
	minOwnerGCThreshold, lastVoteLoss, settled causal.HLC
}

// NewRound starts a round. Each partition must have at least one owner, and every owner must also
// be listed as a coordinator.
func NewRound(lowWatermark causal.HLC, parts []RoundParticipants) *Round {
	r := &Round{
		LowWatermark: lowWatermark, partitionsToCloseByNode: make(map[ring.NodeID][]*partitionState),
		processIDs: make(map[ring.NodeID]uint64),
	}
	for _, s := range parts {
		p := &partitionState{RoundParticipants: s, minOwnerLowWatermark: causal.MaxHLC, minOwnerGCThreshold: causal.MaxHLC,
			pendingPairs: make(map[[2]ring.NodeID]bool)}
		for i, a := range s.Owners {
			for _, b := range s.Owners[i+1:] {
				p.pendingPairs[sortedPair(a, b)] = true
			}
		}
		r.partitions = append(r.partitions, p)
	}
	return r
}

func sortedPair(a, b ring.NodeID) [2]ring.NodeID {
	if slices.Compare(a[:], b[:]) > 0 {
		a, b = b, a
	}
	return [2]ring.NodeID{a, b}
}

// Coordinators returns the nodes that must close the timestamp, that is, promise to reject new
// writes at or below r.LowWatermark. They are sorted by ID.
func (r *Round) Coordinators() []ring.NodeID {
	seen := make(map[ring.NodeID]bool)
	var out []ring.NodeID
	for _, p := range r.partitions {
		for _, id := range p.Coordinators {
			if !seen[id] {
				seen[id] = true
				out = append(out, id)
			}
		}
	}
	slices.SortFunc(out, func(a, b ring.NodeID) int { return slices.Compare(a[:], b[:]) })
	return out
}

// PartitionsToClose returns the partitions for which coordinator id must promise to reject new
// writes at or below r.LowWatermark. It omits a partition if the round has already failed for that
// partition. OnTimestampClosed expects the reply to list the partitions in the same order.
func (r *Round) PartitionsToClose(id ring.NodeID) []GroupPartition {
	var out []GroupPartition
	r.partitionsToCloseByNode[id] = nil
	for _, p := range r.partitionsCoordinatedBy(id) {
		if p.failureReason == "" {
			r.partitionsToCloseByNode[id] = append(r.partitionsToCloseByNode[id], p)
			out = append(out, p.GroupPartition)
		}
	}
	return out
}

// partitionsCoordinatedBy returns the round's partitions that list node id among their
// coordinators.
func (r *Round) partitionsCoordinatedBy(id ring.NodeID) []*partitionState {
	var out []*partitionState
	for _, p := range r.partitions {
		if slices.Contains(p.Coordinators, id) {
			out = append(out, p)
		}
	}
	return out
}

// failf marks the watermark round as failed for this partition. Only the first reason is kept.
func (p *partitionState) failf(format string, args ...any) {
	p.failWithCause(WaitRepair, format, args...)
}

// failWithCause is like failf, for a failure that has a more specific cause than WaitRepair.
func (p *partitionState) failWithCause(cause WaitCause, format string, args ...any) {
	if p.failureReason == "" {
		p.failureCause = cause
		p.failureReason = fmt.Sprintf(format, args...)
	}
}

// OnTimestampClosed records a coordinator's reply to the round's first step, in which the
// coordinator promises to reject new writes at or below r.LowWatermark. name is the node's display
// name, used in failure reasons.
func (r *Round) OnTimestampClosed(id ring.NodeID, name string, reply *peerpb.AttestReply, err error) {
	parts := r.partitionsToCloseByNode[id]
	if err != nil {
		parts = r.partitionsCoordinatedBy(id)
	} else if len(reply.GetFloors()) != len(parts) || reply.GetProcess() == 0 {
		parts = r.partitionsCoordinatedBy(id)
		err = fmt.Errorf("%w: the reply covers %d partitions, expected %d",
			ErrInvalidMessage, len(reply.GetFloors()), len(parts))
	}
	if err != nil {
		cause := WaitRepair
		if errors.Is(err, errNodeDown) {
			cause = WaitNodeDown
		}
		for _, p := range parts {
			p.failWithCause(cause, "%s did not take part in the anti-entropy watermark round: %v", name, err)
		}
		return
	}
	r.processIDs[id] = reply.GetProcess()
	rebuilding, hinted := toSet(reply.GetRebuilding()), toSet(reply.GetHinted())
	handingOver := toSet(reply.GetHandingOver())
	gcThresholds := TimesFromDeltas(reply.GetPurgeLevelDeltas(), len(parts)) // release 0.8 reports none
	for i, p := range parts {
		switch {
		case rebuilding[i]:
			p.failWithCause(WaitRebuild, "%s is rebuilding its replica", name)
		case handingOver[i]:
			p.failWithCause(WaitHandover, "%s has not handed over its former replica", name)
		case hinted[i]:
			p.failWithCause(WaitHints,
				"%s still holds undelivered hints for writes made before the anti-entropy watermark round", name)
		case slices.Contains(p.Owners, id):
			p.minOwnerLowWatermark = min(p.minOwnerLowWatermark, causal.HLC(reply.GetFloors()[i]))
			p.minOwnerGCThreshold = min(p.minOwnerGCThreshold, gcThresholds[i])
			p.maxOwnerLowWatermark = max(p.maxOwnerLowWatermark, causal.HLC(reply.GetFloors()[i]))
		}
	}
}

func toSet(list []uint32) map[int]bool {
	out := make(map[int]bool, len(list))
	for _, i := range list {
		out[int(i)] = true
	}
	return out
}

// PairsToSync returns the pairs of owners that must run an anti-entropy session in this round. Call
// it after OnTimestampClosed has recorded the replies of all coordinators.
func (r *Round) PairsToSync() []OwnerPair {
	type pairKey struct {
		pair [2]ring.NodeID
		// n is the replication group.
		n int
	}
	byPair := make(map[pairKey][]int)
	for _, p := range r.partitions {
		r.failUnlessTimestampClosed(p)
		if p.failureReason != "" {
			continue
		}
		for pair := range p.pendingPairs {
			byPair[pairKey{pair, p.Group}] = append(byPair[pairKey{pair, p.Group}], p.Partition)
		}
	}
	var out []OwnerPair
	for key, partitions := range byPair {
		slices.Sort(partitions)
		out = append(out, OwnerPair{key.pair[0], key.pair[1], key.n, partitions})
	}
	slices.SortFunc(out, func(x, y OwnerPair) int {
		if c := slices.Compare(x.A[:], y.A[:]); c != 0 {
			return c
		}
		if c := slices.Compare(x.B[:], y.B[:]); c != 0 {
			return c
		}
		return x.Group - y.Group
	})
	return out
}

// failUnlessTimestampClosed fails the round for partition p unless all of p's coordinators have promised
// to reject new writes at or below r.LowWatermark.
func (r *Round) failUnlessTimestampClosed(p *partitionState) {
	for _, id := range p.Coordinators {
		if r.processIDs[id] == 0 {
			p.failf("a node did not take part in the anti-entropy watermark round")
		}
	}
}

// OnSynced records the result of the anti-entropy session between a pair of owners. The session
// must have started after the call to PairsToSync. The unresolved argument lists the partitions in
// which an item could not be repaired.
func (r *Round) OnSynced(pair OwnerPair, unresolved []uint32, err error) {
	isUnresolved := toSet(unresolved)
	for _, p := range r.partitions {
		if _, ok := slices.BinarySearch(pair.Partitions, p.Partition); !ok || p.Group != pair.Group {
			continue
		}
		switch {
		case err != nil:
			p.failf("anti-entropy between two owners of the partition failed: %v", err)
		case isUnresolved[p.Partition]:
			p.failf("a partition owner rejected an item during anti-entropy, or is still streaming the partition")
		default:
			delete(p.pendingPairs, sortedPair(pair.A, pair.B))
		}
	}
}

// OnConfirmed checks a coordinator after all anti-entropy sessions have finished. The reply has
// the coordinator's current process ID, which changes on every restart. If the
// coordinator has restarted or is unreachable, the round fails for all of that coordinator's
// partitions.
func (r *Round) OnConfirmed(id ring.NodeID, name string, reply *peerpb.AttestReply, err error) {
	for _, p := range r.partitionsCoordinatedBy(id) {
		switch {
		case err != nil:
			p.failf("%s became unreachable: %v", name, err)
		case reply.GetProcess() != r.processIDs[id]:
			p.failf("%s restarted during the anti-entropy watermark round", name)
		case slices.Contains(p.Owners, id): // release 0.8 reports no time, and has not synced its data
			p.lastVoteLoss = max(p.lastVoteLoss, cmp.Or(causal.HLC(reply.GetLastVoteLoss()), causal.MaxHLC))
		}
	}
}

// Settle reports each partition for which the round has succeeded to its settler, which it adds if necessary. Call it
// before WatermarkUpdates. end is as in register.Round.
func (r *Round) Settle(end causal.HLC, settlers map[GroupPartition]*register.Settler) {
	for _, p := range r.partitions {
		if r.failUnlessSynchronized(p); p.failureReason != "" {
			continue
		}
		if settlers[p.GroupPartition] == nil {
			settlers[p.GroupPartition] = new(register.Settler)
		}
		p.settled = settlers[p.GroupPartition].OnRound(register.Round{
			Time: r.LowWatermark, End: end, LastLoss: p.lastVoteLoss, GCThreshold: p.minOwnerGCThreshold,
		})
	}
}

// WatermarkUpdates returns the watermark updates to send to the owners. Call it after
// OnConfirmed has been called for every coordinator.
func (r *Round) WatermarkUpdates() []WatermarkUpdate {
	byNode := make(map[ring.NodeID]*WatermarkUpdate)
	for _, p := range r.partitions {
		r.failUnlessSynchronized(p)
		if p.failureReason != "" {
			continue
		}
		for _, id := range p.Owners {
			if byNode[id] == nil {
				byNode[id] = &WatermarkUpdate{Node: id, ProcessID: r.processIDs[id]}
			}
			update := byNode[id]
			update.Partitions, update.GCThresholds = append(update.Partitions, p.GroupPartition),
				append(update.GCThresholds, p.minOwnerLowWatermark)
			update.Settled = append(update.Settled, p.settled)
		}
	}
	var out []WatermarkUpdate
	for _, id := range r.Coordinators() {
		if byNode[id] != nil {
			out = append(out, *byNode[id])
		}
	}
	return out
}

// failUnlessSynchronized fails the round for partition p if one of its steps is unfinished.
func (r *Round) failUnlessSynchronized(p *partitionState) {
	r.failUnlessTimestampClosed(p)
	if p.failureReason == "" && len(p.pendingPairs) > 0 {
		p.failf("anti-entropy did not compare all replicas of the partition")
	}
}

// Failures returns the failure reason of each partition for which the round failed.
func (r *Round) Failures() map[GroupPartition]string {
	out := make(map[GroupPartition]string)
	for _, p := range r.partitions {
		if p.failureReason != "" {
			out[p.GroupPartition] = p.failureReason
		}
	}
	return out
}

// failureCauses classifies the results of Failures.
func (r *Round) failureCauses() map[GroupPartition]WaitCause {
	out := make(map[GroupPartition]WaitCause)
	for _, p := range r.partitions {
		if p.failureReason != "" {
			out[p.GroupPartition] = p.failureCause
		}
	}
	return out
}
