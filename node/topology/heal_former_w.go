package topology

import (
	"bytes"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/topology/healing"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// formerWsMetaKey names the record that holds this node's healing.FormerW entries.
const formerWsMetaKey = "healing/former-w"

// formerWs remembers the buckets whose W was raised while a member was down. The cluster metadata has only
// the current W, which says nothing about the writes that the member acknowledged earlier.
type formerWs struct {
	mu   sync.Mutex
	seen *metadata.Snapshot // the latest snapshot whose buckets have been compared
	// lastDown holds the monotonic time at which each entry's member was last down.
	lastDown map[healing.FormerW]time.Duration
}

func (m *Manager) loadFormerWs() {
	f := &m.formerWs
	f.seen = m.opts.Metadata.Snapshot() // from before the node learns what changed while it was stopped
	f.lastDown = make(map[healing.FormerW]time.Duration)
	var saved []healing.FormerW
	m.loadHealingRecord(formerWsMetaKey, &saved)
	for _, entry := range saved {
		f.lastDown[entry] = m.opts.View.MonotonicNow()
	}
}

// updateFormerWs brings the entries up to date, and returns them. An entry lasts until its member has been
// back for the delay, has left, or until the bucket is dropped.
func (m *Manager) updateFormerWs() []healing.FormerW {
	f := &m.formerWs
	f.mu.Lock()
	defer f.mu.Unlock()
	snap, now := m.opts.Metadata.Snapshot(), m.opts.View.MonotonicNow()
	for _, entry := range m.raisedWhileDown(f.seen, snap) {
		f.lastDown[entry] = now
	}
	f.seen = snap
	for entry, lastDown := range f.lastDown {
		_, exists := snap.BucketByID(entry.Bucket)
		alive := m.isWell(entry.Member)
		if !exists || !snap.IsMember(entry.Member) || alive && now-lastDown >= snap.SelfHealing.Delay {
			delete(f.lastDown, entry)
		} else if !alive {
			f.lastDown[entry] = now
		}
	}
	return slices.SortedFunc(maps.Keys(f.lastDown), healing.FormerW.Compare)
}

// FormerWs returns, by bucket ID, the values that W had before it was raised while one of the given members
// was down. It works whether or not self-healing is on.
func (m *Manager) FormerWs(members []ring.NodeID) map[uint64][]int {
	byBucket := make(map[uint64][]int)
	for _, entry := range m.updateFormerWs() {
		if slices.Contains(members, entry.Member) {
			byBucket[entry.Bucket] = append(byBucket[entry.Bucket], entry.W)
		}
	}
	return byBucket
}

// ownFormerWs returns a peer's entries for this node, which does not see itself as down or sick.
func (m *Manager) ownFormerWs(report *pb.HealingReport) (entries []healing.FormerW) {
	for _, f := range report.GetFormerWs() {
		if bytes.Equal(f.GetMember(), m.opts.Self[:]) {
			entries = append(entries, healing.FormerW{Member: m.opts.Self, Bucket: f.GetBucket(), W: int(f.GetW())})
		}
	}
	return entries
}

// raisedWhileDown returns an entry for each member that is down and each bucket whose W is higher in after.
func (m *Manager) raisedWhileDown(before, after *metadata.Snapshot) (entries []healing.FormerW) {
	if before == after {
		return nil
	}
	for _, b := range after.Buckets() {
		old, existed := before.BucketByID(b.ID)
		if !existed || old.W == b.W {
			continue
		}
		group := after.Epoch.Column(b.ID, b.ReplicationGroup)
		if after.Epoch.SmallestQuorum(group, old.W) >= after.Epoch.SmallestQuorum(group, b.W) {
			continue
		}
		for _, member := range after.Members() {
			if !m.isWell(member.ID) {
				entries = append(entries, healing.FormerW{Member: member.ID, Bucket: b.ID, W: old.W})
			}
		}
	}
	return entries
}
