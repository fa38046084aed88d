package ring

import (
	"encoding/binary"
	"maps"
	"math/bits"
	"slices"
)

// Nodes agree on, persist and exchange epochs in the following encoding, and clients route requests
// with it. The encoding is canonical: varints are minimal, and names and IDs are sorted.
//
//	epoch     = format | kind | number | layout | [layout] | history | [dedicated]
//	history   = table | table | [table]
//	layout    = version | log2 partitions | replicas | zones | members | owners
//	zones     = count, then each: length | name            (sorted; each has a member)
//	members   = count, then each: ID | zone index | weight (sorted by ID)
//	owners    = replicas member indexes per partition; 1 byte each up to 256 members, else 2
//	table     = runs of (length | epoch number) that cover MaxReplicas cells per partition
//	            of the finer layout; adjacent runs differ
//	dedicated = count, then each: bucket ID | original N | since | N | [centers] |
//	            [next N | [centers]] | history with one cell per partition
//	centers   = count, then each: length | datacenter name | replicas (sorted)
//
// The format, kind, log2 partitions and all replica counts are one byte each. Node IDs are 16 bytes
// and bucket IDs are 8. IDs and owner indexes are big-endian, and every other number is an unsigned
// varint. The history tables are lastChanged, origin and nextOwnersSince, in that order. Only a joint
// epoch (one with a rebalance in progress) has the second layout (with at least as many
// partitions), the third table and the next N.
//
// Format 2 adds "dedicated": the replication groups of buckets whose replication was changed. At
// least one group must be present. Format 3 also adds "centers": replica counts per datacenter,
// which at least one group must have. Format 4 allows an N above MaxReplicas. An epoch uses the lowest
// format that can represent it, so that it has only one encoding.
const (
	epochFormat              = 1 // the basic format: layouts and ownership history
	dedicatedGroupsFormat    = 2 // adds the buckets whose replication was changed
	datacenterReplicasFormat = 3 // adds replica counts per datacenter
	wideGroupsFormat         = 4 // allows up to MaxPlacedReplicas replicas
	kindStable               = 0 // the epoch has one layout
	kindJoint                = 1 // a rebalance is in progress, so the epoch has two layouts
)

// format returns the lowest encoding format that can represent e.
func (e *Epoch) format() byte {
	switch {
	case slices.ContainsFunc(e.dedicatedGroups, dedicatedGroup.Wide):
		return wideGroupsFormat
	case slices.ContainsFunc(e.dedicatedGroups, func(c dedicatedGroup) bool {
		return c.Centers != nil || c.NextCenters != nil
	}):
		return datacenterReplicasFormat
	case len(e.dedicatedGroups) > 0:
		return dedicatedGroupsFormat
	}
	return epochFormat
}

// AppendEpoch appends the binary encoding of e to dst; see [DecodeEpoch].
func AppendEpoch(dst []byte, e *Epoch) []byte {
	format, kind := e.format(), byte(kindStable)
	if e.Joint() {
		kind = kindJoint
	}
	dst = append(dst, format, kind)
	dst = binary.AppendUvarint(dst, e.Number)
	dst = appendLayout(dst, e.Base)
	if e.Joint() {
		dst = appendLayout(dst, e.Next)
	}
	dst = appendHistory(dst, &e.ownerHistory, e.numHistoryCells(), e.Joint())
	if len(e.dedicatedGroups) == 0 {
		return dst
	}
	dst = binary.AppendUvarint(dst, uint64(len(e.dedicatedGroups)))
	for i := range e.dedicatedGroups {
		c := &e.dedicatedGroups[i]
		dst = append(binary.BigEndian.AppendUint64(dst, c.Bucket), byte(c.Made))
		dst = appendReplicas(binary.AppendUvarint(dst, c.Since), c.N, c.Centers, format)
		if e.Joint() {
			dst = appendReplicas(dst, c.Next, c.NextCenters, format)
		}
		dst = appendHistory(dst, &c.ownerHistory, e.Partitions(), e.Joint())
	}
	return dst
}

// appendReplicas encodes the replication factor n and, if the format supports them, the replica
// counts per datacenter.
func appendReplicas(dst []byte, n int, centers Centers, format byte) []byte {
	dst = append(dst, byte(n))
	if format < datacenterReplicasFormat {
		return dst
	}
	dst = binary.AppendUvarint(dst, uint64(len(centers)))
	for _, name := range slices.Sorted(maps.Keys(centers)) {
		dst = append(binary.AppendUvarint(dst, uint64(len(name))), name...)
		dst = append(dst, byte(centers[name]))
	}
	return dst
}

// appendHistory encodes the tables that record when partitions changed owners. cells is the number
// of entries per table. joint is true if a rebalance is in progress.
func appendHistory(dst []byte, t *ownerHistory, cells int, joint bool) []byte {
	dst = appendEpochTable(appendEpochTable(dst, t.lastChanged, cells), t.ownersSince, cells)
	if joint {
		dst = appendEpochTable(dst, t.nextOwnersSince, cells)
	}
	return dst
}

func appendLayout(dst []byte, l *Layout) []byte {
	dst = binary.AppendUvarint(dst, l.version)
	dst = append(dst, byte(bits.TrailingZeros(uint(l.Partitions()))), byte(l.replicas))
	zones := zoneNames(l.members)
	dst = binary.AppendUvarint(dst, uint64(len(zones)))
	for _, z := range zones {
		dst = binary.AppendUvarint(dst, uint64(len(z)))
		dst = append(dst, z...)
	}
	dst = binary.AppendUvarint(dst, uint64(len(l.members)))
	for i, m := range l.members {
		dst = append(dst, m.ID[:]...)
		dst = binary.AppendUvarint(dst, uint64(l.memberZone[i]))
		dst = binary.AppendUvarint(dst, uint64(m.Weight))
	}
	dst = slices.Grow(dst, len(l.owners)*memberIndexBytes(len(l.members)))
	for _, o := range l.owners {
		if memberIndexBytes(len(l.members)) == 1 {
			dst = append(dst, byte(o))
		} else {
			dst = binary.BigEndian.AppendUint16(dst, o)
		}
	}
	return dst
}

// memberIndexBytes returns the encoded size of a member index in bytes.
func memberIndexBytes(members int) int {
	if members <= 1<<8 {
		return 1
	}
	return 2
}

// appendEpochTable appends the run-length encoding of m. cells is the number of entries in the
// table. It must be passed separately because a table of zeros may be nil.
func appendEpochTable(dst []byte, m epochTable, cells int) []byte {
	if m == nil {
		dst = binary.AppendUvarint(dst, uint64(cells))
		return binary.AppendUvarint(dst, 0)
	}
	for start := 0; start < cells; {
		end := start + 1
		for end < cells && m[end] == m[start] {
			end++
		}
		dst = binary.AppendUvarint(dst, uint64(end-start))
		dst = binary.AppendUvarint(dst, m[start])
		start = end
	}
	return dst
}
