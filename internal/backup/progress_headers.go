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
// A restore takes a peer's entry as proof that one of the peer's uploads ended at that time.
// However, a process that has just started reports progress before its first upload, because it has
// no writes to archive yet. Each entry is therefore rounded down to the end of an upload.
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
			archived = l.lastUploadEnd(id, archived)
		}
		members = append(members, archive.MemberProgress{Node: id, ArchivedUntil: archived})
	}
	return members, partial
}

// lastUploadEnd returns the latest known end of a peer's upload that is not after limit, or 0.
//
// A pending takeover keeps the limit at an ended process's progress while the next process uploads.
// The limit itself may then lie inside that process's first segment, where a restore would take it
// for a lost object (see history/rollback.go).
func (l *progressLedger) lastUploadEnd(id ring.NodeID, limit causal.HLC) (end causal.HLC) {
	if uploaded := l.uploadedUntil(id); uploaded <= limit {
		return uploaded
	}
	for _, e := range l.endedProcesses {
		if e.node == id && e.uploadedAtExit <= limit {
			end = max(end, e.uploadedAtExit)
		}
	}
	return end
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
