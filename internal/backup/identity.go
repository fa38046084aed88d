package backup

// A proxy must write to the sender's archive. Addresses cannot establish that: one archive can have
// different URLs or mount paths on different nodes, and one path can lead to different disks. Nodes
// therefore compare archive IDs. The ID is the random salt of the archive's marker, so it differs
// for every archive made by "backup init" or "backup copy", even with the same key. A byte-for-byte
// copy made with another tool has the same ID as its source.

// archiveIdentity is the ID of the archive that this node last opened, and the address that it
// used.
type archiveIdentity struct{ id, address string }

// expectedArchiveID returns the ID of the archive that must receive this node's objects, or "" if
// it is unknown. A node that has never opened its archive accepts the one that a majority of the
// other members use.
func (u *Uploader) expectedArchiveID() string {
	members := u.o.State.Snapshot().Members()
	if id := u.conn.currentIdentity().idFor(u.o.Config.Archive); id != "" {
		return id
	}
	var reported []string
	for _, m := range members {
		if m.ID != u.o.Self {
			reported = append(reported, string(u.peers.report(m.ID).GetArchiveId()))
		}
	}
	return majority(reported)
}

// idFor returns the ID if it applies to the configured address, and "" if the operator has changed
// the address since. A node that has lost its archive setting keeps the ID.
func (i archiveIdentity) idFor(address string) string {
	if address != "" && address != i.address {
		return ""
	}
	return i.id
}

// majority returns the value that makes up more than half of ids, or "" if there is none.
func majority(ids []string) string {
	counts := make(map[string]int)
	for _, id := range ids {
		if counts[id]++; 2*counts[id] > len(ids) {
			return id
		}
	}
	return ""
}
