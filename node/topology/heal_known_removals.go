package topology

import (
	"maps"
	"slices"
	"sync"

	"github.com/starling-db/starling/ring"
)

// knownRemovalsMetaKey names the record that holds knownRemovals.epochs.
const knownRemovalsMetaKey = "healing/known-removals"

// knownRemovals remembers which automatic removals each member has learned of. Gossip has the members'
// epochs, but a node that restarts loses those of the dead ones.
type knownRemovals struct {
	mu sync.Mutex
	// epochs holds each member's epoch, but at most that of the latest such removal.
	epochs map[ring.NodeID]uint64
}

// knownRemoval is the stored form of an entry of knownRemovals.epochs.
type knownRemoval struct {
	Member ring.NodeID `json:"member"`
	Epoch  uint64      `json:"epoch"`
}

func (m *Manager) loadKnownRemovals() {
	var saved []knownRemoval
	m.loadHealingRecord(knownRemovalsMetaKey, &saved)
	m.knownRemovals.epochs = make(map[ring.NodeID]uint64)
	for _, entry := range saved {
		m.knownRemovals.epochs[entry.Member] = entry.Epoch
	}
}

// updateKnownRemovals brings the epochs up to date, and returns them. The result must not be modified.
func (m *Manager) updateKnownRemovals() map[ring.NodeID]uint64 {
	k := &m.knownRemovals
	k.mu.Lock()
	defer k.mu.Unlock()
	snap := m.opts.Metadata.Snapshot()
	var latest uint64
	for _, d := range snap.Departed {
		if d.Automatic {
			latest = max(latest, d.Epoch)
		}
	}
	epochs := make(map[ring.NodeID]uint64)
	for _, member := range snap.Members() {
		peer, _ := m.opts.View.Node(member.ID)
		epoch := max(k.epochs[member.ID], min(peer.Meta.GetEpoch(), latest))
		if member.ID == m.opts.Self { // gossip lists only the peers
			epoch = latest
		}
		if epoch > 0 {
			epochs[member.ID] = epoch
		}
	}
	k.epochs = epochs
	return epochs
}

func storedRemovals(epochs map[ring.NodeID]uint64) (entries []knownRemoval) {
	for _, id := range slices.SortedFunc(maps.Keys(epochs), ring.NodeID.Compare) {
		entries = append(entries, knownRemoval{id, epochs[id]})
	}
	return entries
}
