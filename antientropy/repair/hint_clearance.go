package repair

import (
	"slices"
	"sync"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/ring"
)

// noHintConfirmations records, for each partition whose watermark rounds this node leads, which
// members have confirmed since the last ring change that they hold no hints at or below a round's
// proposed low watermark.
//
// Any eligible coordinator of an earlier layout may still hold hints, and those nodes are not
// tracked. After a ring change, a partition's rounds therefore include each member until it has
// once reported no such hints. From then on it can acquire hints only as a current coordinator, and
// current coordinators take part in every round. The state is not persisted: a new or restarted
// leader asks all members again, which is safe.
type noHintConfirmations struct {
	mu    sync.Mutex
	epoch uint64
	// The members that have confirmed, by partition. The map covers only one ring epoch, which
	// bounds its size.
	confirmedByPartition map[antientropy.GroupPartition]map[ring.NodeID]bool
}

// resetLocked discards the state if it belongs to a different epoch. The caller must hold mu.
func (c *noHintConfirmations) resetLocked(epoch uint64) {
	if c.epoch != epoch || c.confirmedByPartition == nil {
		c.epoch, c.confirmedByPartition = epoch, make(map[antientropy.GroupPartition]map[ring.NodeID]bool)
	}
}

// participants returns the nodes that a partition's round needs: its eligible coordinators, plus
// any node in holders that has not yet confirmed that it has no old hints (see
// noHintConfirmations). holders lists all nodes that may hold acknowledged writes.
func (c *noHintConfirmations) participants(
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
// to reject new writes up to a timestamp. hinted holds the indexes of the partitions for which the
// node still has hints at or below that timestamp.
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
