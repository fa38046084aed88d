package topology

import (
	"bytes"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/topology/healing"
	"github.com/starling-db/starling/ring"
)

// formerWsMetaKey names the record that holds this node's healing.FormerW entries.
const formerWsMetaKey = "healing/former-w"

// recentWPeriod is how long a member must stay well after a change of W. A member that seems well may have
// failed already, or may have yet to deliver its writes at the former W.
const recentWPeriod = time.Minute

// formerWs remembers the buckets whose W changed during or shortly before a member's failure. The cluster metadata
// has only the current W, which says nothing about the writes that the member acknowledged earlier.
type formerWs struct {
	mu   sync.Mutex
	seen *metadata.Snapshot // the latest snapshot whose buckets have been compared
	// lastDown holds the monotonic time at which each entry's member was last down.
	lastDown map[healing.FormerW]time.Duration
	// changedAt holds the monotonic time of each recent change whose member has been well ever since.
	changedAt map[healing.FormerW]time.Duration
}

func (m *Manager) loadFormerWs() {
	f := &m.formerWs
	f.seen = m.opts.Metadata.Snapshot() // from before the node learns what changed while it was stopped
	f.lastDown = make(map[healing.FormerW]time.Duration)
	f.changedAt = make(map[healing.FormerW]time.Duration)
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
	for _, entry := range changedWs(f.seen, snap) {
		f.changedAt[entry] = now
	}
	f.seen = snap
	for entry, changedAt := range f.changedAt {
		if !m.isWell(entry.Member) {
			f.lastDown[entry] = now
			delete(f.changedAt, entry)
		} else if now-changedAt >= recentWPeriod {
			delete(f.changedAt, entry)
		}
	}
	for entry, lastDown := range f.lastDown {
		_, exists := snap.BucketByID(entry.Bucket)
		alive := m.isWell(entry.Member)
		if !exists || !snap.IsMember(entry.Member) || alive && now-lastDown >= snap.SelfHealing.Delay {
			delete(f.lastDown, entry)
		} else if !alive {
			f.lastDown[entry] = now
		}
	}
	all := maps.Clone(f.lastDown)
	maps.Copy(all, f.changedAt) // these must survive a restart too
	return slices.SortedFunc(maps.Keys(all), healing.FormerW.Compare)
}

// FormerWs returns, by bucket ID, the values that W had during or shortly before the failure of one of the given
// members. It works whether or not self-healing is on.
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
func (m *Manager) ownFormerWs(report *peerpb.HealingReport) (entries []healing.FormerW) {
	for _, f := range report.GetFormerWs() {
		if bytes.Equal(f.GetMember(), m.opts.Self[:]) {
			entries = append(entries, healing.FormerW{Member: m.opts.Self, Bucket: f.GetBucket(), W: int(f.GetW())})
		}
	}
	return entries
}

// changedWs returns an entry for each member and each bucket whose W differs in after. Levels cannot be ordered by
// their size: two nodes of different datacenters satisfy W = 2, but not a local quorum of two.
func changedWs(before, after *metadata.Snapshot) (entries []healing.FormerW) {
	if before == after {
		return nil
	}
	for _, b := range after.Buckets() {
		if old, existed := before.BucketByID(b.ID); existed && old.W != b.W {
			for _, member := range after.Members() {
				entries = append(entries, healing.FormerW{Member: member.ID, Bucket: b.ID, W: old.W})
			}
		}
	}
	return entries
}
