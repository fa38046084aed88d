package backup

import (
	"maps"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// peerReports holds the latest archive report of each peer. It is safe for concurrent use. Callers
// must not modify the reports.
type peerReports struct {
	mu               sync.Mutex
	reports          map[ring.NodeID]*peerpb.ArchiveReport
	lastContactTimes map[ring.NodeID]time.Time // when each peer last contacted this node
}

func newPeerReports() *peerReports {
	return &peerReports{reports: make(map[ring.NodeID]*peerpb.ArchiveReport),
		lastContactTimes: make(map[ring.NodeID]time.Time)}
}

// record stores r as the peer's latest report, and notes the time of contact.
func (p *peerReports) record(id ring.NodeID, r *peerpb.ArchiveReport, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reports[id], p.lastContactTimes[id] = r, now
}

// recordContact notes the time of a peer's message that carried no archive report.
func (p *peerReports) recordContact(id ring.NodeID, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastContactTimes[id] = now
}

// report returns a peer's latest report, or nil if it has sent none.
func (p *peerReports) report(id ring.NodeID) *peerpb.ArchiveReport {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reports[id]
}

func (p *peerReports) all() map[ring.NodeID]*peerpb.ArchiveReport {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.reports)
}

func (p *peerReports) lastContact(id ring.NodeID) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lastContactTimes[id]
}
