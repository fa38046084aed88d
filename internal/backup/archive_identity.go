package backup

import "github.com/starling-db/starling/ring"

// A node can upload through a peer (a proxy), but only if both use the same archive. Comparing
// addresses is not enough: one archive can have different URLs or mount paths on different nodes,
// and one path can lead to different disks. Nodes therefore compare archive IDs. The ID is the
// random salt of the object that is written when the archive is created (archive.MarkerName). It
// differs for every archive made by "backup init" or "backup copy", even with the same key. A
// byte-for-byte copy made with another tool has the same ID as its source.

// archiveIdentity is the ID of the archive that this node last opened, and the address that it
// used.
type archiveIdentity struct{ id, address string }

// expectedArchiveID returns the ID of the archive that must receive this node's objects, or "" if
// it is unknown. If this node has never opened its archive, the result is the ID that a majority of
// the other members report.
func (u *Uploader) expectedArchiveID() string {
	members := u.opts.Metadata.Snapshot().Members()
	if id := u.conn.currentIdentity().idFor(u.opts.Config.ArchiveLocation); id != "" {
		return id
	}
	var reported []string
	for _, m := range members {
		if m.ID != u.opts.Self {
			reported = append(reported, string(u.peers.report(m.ID).GetArchiveId()))
		}
	}
	return majorityID(reported)
}

// idFor returns the remembered archive ID, given the currently configured address. It returns "" if
// the operator has changed the address since the archive was opened. An empty address (a lost
// setting) does not count as a change.
func (i archiveIdentity) idFor(address string) string {
	if address != "" && address != i.address {
		return ""
	}
	return i.id
}

// majorityID returns the value that makes up more than half of ids, or "" if there is none.
func majorityID(ids []string) string {
	counts := make(map[string]int)
	for _, id := range ids {
		if counts[id]++; 2*counts[id] > len(ids) {
			return id
		}
	}
	return ""
}

// memberWithOtherArchive returns the name of a live member that uses a different archive, or "".
func (u *Uploader) memberWithOtherArchive() string {
	for _, m := range u.opts.Metadata.Snapshot().Members() {
		if u.usesOtherArchive(m.ID) {
			return u.opts.Members.Name(m.ID)
		}
	}
	return ""
}

// usesOtherArchive reports whether a peer is live and reports another archive ID than this node expects.
func (u *Uploader) usesOtherArchive(peer ring.NodeID) bool {
	own, id := u.expectedArchiveID(), string(u.peers.report(peer).GetArchiveId())
	return own != "" && id != "" && id != own && u.opts.Members.Responsive(peer)
}
