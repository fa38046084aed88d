package repair

import (
	"slices"
	"sync"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/ring"
)

// noHintConfirmations records which members have confirmed, since the last ring change, that they
// hold no old hints for a partition. A hint is old if its timestamp is at or below the low
// watermark that a watermark round proposes. The leader of the partition's rounds keeps this
// record.
//
// A node that was an eligible coordinator in an earlier ring may still hold hints, and there is no
// list of such nodes. After a ring change, every member therefore takes part in a partition's
// rounds until that member reports no old hints. One report is enough: afterwards the member can
// acquire hints only if it is an eligible coordinator in the current ring, and those nodes take
// part in every round.
//
// The record is not persisted. A new or restarted leader asks all members again, which is safe.
type noHintConfirmations struct {
	mu    sync.Mutex
	epoch uint64 // ring epoch in which the confirmations were received
	// confirmedByPartition holds, for each partition, the members that have confirmed that they
	// have no old hints. It covers only one ring epoch, which bounds its size.
	confirmedByPartition map[antientropy.GroupPartition]map[ring.NodeID]bool
}

// resetLocked discards the recorded confirmations if they belong to a different ring epoch. The
// caller must hold mu.
func (c *noHintConfirmations) resetLocked(epoch uint64) {
	if c.epoch != epoch || c.confirmedByPartition == nil {
		c.epoch, c.confirmedByPartition = epoch, make(map[antientropy.GroupPartition]map[ring.NodeID]bool)
	}
}

// roundParticipants returns the nodes that must take part in a partition's watermark round. The eligible
// coordinators always take part. The holders argument lists all nodes that may hold acknowledged
// writes. After a ring change, each holder also takes part until it confirms that it has no old
// hints (see noHintConfirmations).
func (c *noHintConfirmations) roundParticipants(
	epoch *ring.Epoch, part antientropy.GroupPartition, holders []ring.NodeID,
) []ring.NodeID {
	coordinators := epoch.Guardians(part.Partition, part.Group)
	if epoch.Number == 0 {
		return coordinators
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resetLocked(epoch.Number)
	out := slices.Clone(coordinators)
	for _, id := range holders {
		if !c.confirmedByPartition[part][id] && !slices.Contains(coordinators, id) {
			out = append(out, id)
		}
	}
	return out
}

// recordReply records a node's reply to the first step of a watermark round, in which it promises
// to reject new writes up to a timestamp. The hinted argument holds the indexes, within parts, of
// the partitions for which the node still has hints at or below that timestamp.
func (c *noHintConfirmations) recordReply(
	epoch uint64, id ring.NodeID, parts []antientropy.GroupPartition, hinted []uint32,
) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if epoch == 0 || epoch < c.epoch {
		return
	}
	c.resetLocked(epoch)
	for i, p := range parts {
		if slices.Contains(hinted, uint32(i)) {
			continue
		}
		if c.confirmedByPartition[p] == nil {
			c.confirmedByPartition[p] = make(map[ring.NodeID]bool)
		}
		c.confirmedByPartition[p][id] = true
	}
}
