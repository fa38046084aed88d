package backup

import (
	"maps"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/ring"
)

// numPeersInTruncatedHeader is the number of peers that a log header lists in a cluster with more than
// maxHeaderMembers members. Each node lists the peers that follow it in ID order. Every node thus
// appears in other nodes' headers, so a restore notices if a node's log is missing.
const numPeersInTruncatedHeader = 8

// headerMembers returns the member list of a log header, given how far each member has archived.
//
// A restore takes a peer's entry as proof that the peer has uploaded objects up to that time.
// However, a process that has just started reports progress before its first upload, because it has
// no writes to archive yet. Each entry is therefore capped at the end of the peer's uploaded log.
func (l *progressLedger) headerMembers(
	progress map[ring.NodeID]causal.HLC,
) (members []archive.MemberProgress, partial bool) {
	ids := slices.SortedFunc(maps.Keys(progress), ring.NodeID.Compare)
	if partial = len(ids) > maxHeaderMembers; partial {
		self := slices.Index(ids, l.self)
		ids = slices.Concat(ids[self+1:], ids[:self])[:numPeersInTruncatedHeader]
	}
	for _, id := range ids {
		archived := progress[id]
		if id != l.self {
			archived = min(archived, l.uploadedUntil(id))
		}
		members = append(members, archive.MemberProgress{Node: id, ArchivedUntil: archived})
	}
	return members, partial
}

// uploadedUntil returns the known end of the uploaded log of a current or removed peer.
func (l *progressLedger) uploadedUntil(id ring.NodeID) (end causal.HLC) {
	if m := l.members[id]; m != nil {
		return m.uploadedUntil
	}
	for _, e := range l.endedProcesses {
		if e.node == id {
			end = max(end, e.uploadedUntil)
		}
	}
	return end
}
