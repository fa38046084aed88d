package archive

import (
	"encoding/binary"
	"slices"

	"github.com/starling-db/starling/causal"
)

// The encoding of a log header has no fields for MembersTruncated and Metadata. They are stored as
// extra entries (pseudo-members) in the member list. The entries must not change the result of the
// function Frontier, which takes the minimum ArchivedUntil of all members.
//
// MembersTruncated is an entry with the zero node ID and ArchivedUntil 0. The minimum is then 0, so
// only the headers' Frontier fields count, as with an empty list.
//
// Metadata is stored in the node ID of an entry whose ArchivedUntil is causal.MaxHLC, which never
// lowers the minimum.

// HasMember reports whether the header lists a node as a member.
func (l LogHeader) HasMember(node [16]byte) bool {
	return slices.ContainsFunc(l.Members, func(m MemberProgress) bool { return m.Node == node })
}

// OmitsMember reports whether the header lists all members and the node is not among them.
func (l LogHeader) OmitsMember(node [16]byte) bool { return l.listsAllMembers() && !l.HasMember(node) }

// RetractsMemberProgress reports whether any member in the earlier header is missing from l, or has
// a lower ArchivedUntil in l. This happens when the member goes down or restarts.
func (l LogHeader) RetractsMemberProgress(earlier LogHeader) bool {
	return slices.ContainsFunc(earlier.Members, func(prev MemberProgress) bool {
		return !slices.ContainsFunc(l.Members, func(m MemberProgress) bool {
			return m.Node == prev.Node && m.ArchivedUntil >= prev.ArchivedUntil
		})
	})
}

func (l LogHeader) listsAllMembers() bool { return len(l.Members) > 0 && !l.MembersTruncated }

// memberEntries returns the member list to encode: l.Members, followed by the pseudo-members that
// represent l.MembersTruncated and l.Metadata.
func (l LogHeader) memberEntries() []MemberProgress {
	out := slices.Clip(l.Members)
	hasMetadata := l.Metadata != MetadataName{}
	if l.MembersTruncated || hasMetadata && len(out) == 0 {
		out = append(out, MemberProgress{})
	}
	if hasMetadata {
		m := MemberProgress{ArchivedUntil: causal.MaxHLC}
		binary.BigEndian.PutUint64(m.Node[:], uint64(l.Metadata.At))
		binary.BigEndian.PutUint64(m.Node[8:], l.Metadata.Fingerprint)
		out = append(out, m)
	}
	return out
}

// addMemberEntry applies a decoded entry of the member list to l. The entry is a member, or a
// pseudo-member that sets l.MembersTruncated or l.Metadata.
func (l *LogHeader) addMemberEntry(m MemberProgress) {
	switch {
	case m == MemberProgress{}:
		l.MembersTruncated = true
	case m.ArchivedUntil == causal.MaxHLC:
		l.Metadata = MetadataName{causal.HLC(binary.BigEndian.Uint64(m.Node[:])),
			binary.BigEndian.Uint64(m.Node[8:])}
	default:
		l.Members = append(l.Members, m)
	}
}
