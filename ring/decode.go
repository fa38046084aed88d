package ring

import (
	"encoding/binary"
	"math"
	"math/bits"
	"strings"

	"github.com/starling-db/starling/internal/encoding/strict"
)

// DecodeEpoch decodes the output of [AppendEpoch]. Any other input, such as trailing bytes, a
// non-minimal varint, an unknown format or an invalid layout, yields an error that wraps
// [ErrEncoding] and gives the offset.
//
// DecodeEpoch allocates a small multiple of len(b), plus the ownership history tables. Each table
// is proportional to the owner lists in b and takes at most 4 MiB. The epoch does not retain b.
func DecodeEpoch(b []byte) (*Epoch, error) {
	d := decoder{strict.Reader{B: b, Sentinel: ErrEncoding}}
	format := d.Byte("format")
	if d.Err == nil && (format < epochFormat || format > wideGroupsFormat) {
		d.FailAt(0,
			"unsupported format %d (this version supports %d to %d); use the Starling version that wrote the data, or a newer version",
			format, epochFormat, wideGroupsFormat)
	}
	kind := d.Byte("kind")
	if kind > kindJoint {
		d.Fail("invalid epoch kind %d: must be %d (stable) or %d (joint)", kind, kindStable, kindJoint)
	}
	e := &Epoch{Number: d.Uvarint("epoch number", 0, math.MaxUint64)}
	e.Base = d.layout()
	if kind == kindJoint {
		e.Next = d.layout()
		if d.Err == nil && e.Next.Partitions() < e.Base.Partitions() {
			d.Fail("partition count cannot decrease from %d to %d", e.Base.Partitions(), e.Next.Partitions())
		}
	}
	if d.Err == nil {
		e.ownerHistory = d.history(e, e.numHistoryCells())
	}
	if d.Err == nil && format != epochFormat {
		d.dedicatedGroups(e, format)
	}
	if d.ExpectEOF(); d.Err != nil {
		return nil, d.Err
	}
	return e, nil
}

// decoder decodes the parts of an epoch.
type decoder struct{ strict.Reader }

// layout decodes one layout. On failure, it sets d.Err and returns nil.
func (d *decoder) layout() *Layout {
	version := d.Uvarint("layout version", 0, math.MaxUint64)
	log2 := d.Byte("partitions")
	if int(log2) > bits.TrailingZeros(MaxPartitions) {
		d.Fail("too many partitions: 2^%d (maximum %d)", log2, MaxPartitions)
	}
	replicas := int(d.Byte("replicas"))
	zones := d.zones()
	members := d.members(zones)
	if replicas < 1 || replicas > min(MaxReplicas, len(members)) {
		d.Fail("invalid preference list length %d for %d members: must be 1 to %d", replicas, len(members), MaxReplicas)
	}
	if d.Err != nil {
		return nil
	}
	owners := d.owners(1<<log2, replicas, len(members))
	if d.Err != nil {
		return nil
	}
	return newLayout(version, members, 1<<log2, replicas, owners)
}

// zones decodes a layout's zone names, which must be sorted and distinct.
func (d *decoder) zones() []string {
	n := int(d.Uvarint("number of zones", 0, MaxMembers))
	var zones []string
	for i := 0; i < n && d.Err == nil; i++ {
		size := int(d.Uvarint("zone name length", 0, MaxZoneBytes))
		zone := string(d.Bytes("zone name", size))
		if i > 0 && strings.Compare(zones[i-1], zone) >= 0 {
			d.Fail("zones are not sorted: %q follows %q", zone, zones[i-1])
		}
		zones = append(zones, zone)
	}
	return zones
}

// members decodes a layout's members, which refer to their zones by index into zones.
func (d *decoder) members(zones []string) []Member {
	n := int(d.Uvarint("number of members", 0, MaxMembers))
	used := make([]bool, len(zones))
	var members []Member
	for i := 0; i < n && d.Err == nil; i++ {
		var m Member
		copy(m.ID[:], d.Bytes("member id", len(m.ID)))
		zone := d.Uvarint("member zone", 0, uint64(max(len(zones), 1)-1))
		m.Weight = uint32(d.Uvarint("member weight", 1, math.MaxUint32))
		switch {
		case d.Err != nil:
		case len(zones) == 0:
			d.Fail("layout has members but no zones")
		case m.ID.IsZero() || i > 0 && members[i-1].ID.Compare(m.ID) >= 0:
			d.Fail("members are not sorted: member %v is out of order", m.ID)
		default:
			m.Zone, used[zone] = zones[zone], true
			members = append(members, m)
		}
	}
	for z, u := range used {
		if !u {
			d.Fail("zone %q has no members", zones[z])
		}
	}
	return members
}

// owners decodes the concatenated owner lists of all partitions, as member indexes.
func (d *decoder) owners(partitions, replicas, members int) []uint16 {
	width := memberIndexBytes(members)
	start := d.Off
	raw := d.Bytes("owners", partitions*replicas*width)
	if d.Err != nil {
		return nil
	}
	owners := make([]uint16, partitions*replicas)
	for i := range owners {
		if width == 1 {
			owners[i] = uint16(raw[i])
		} else {
			owners[i] = binary.BigEndian.Uint16(raw[2*i:])
		}
		if int(owners[i]) >= members {
			d.FailAt(start+i*width, "owner index %d is out of range for %d members", owners[i], members)
			return nil
		}
		for j := i - i%replicas; j < i; j++ {
			if owners[j] == owners[i] {
				d.FailAt(start+i*width, "member %d is listed twice as an owner of partition %d", owners[i], i/replicas)
				return nil
			}
		}
	}
	return owners
}
