package ring

import "slices"

// topology maps members to zones and datacenters (DCs). Zones and datacenters are indexed in name
// order.
type topology struct {
	memberZone []uint16 // zone index of each member
	zoneSize   []int    // number of members in each zone
	zoneDC     []uint16 // datacenter index of each zone
	dcNames    []string // name of each datacenter
	dcSize     []int    // number of members in each datacenter
	dcZones    [][]int  // zone indexes of each datacenter
	allDCs     []int    // the datacenter indexes 0, 1, ...
}

func newTopology(members []Member) topology {
	zones := zoneNames(members)
	var names []string
	for _, zone := range zones {
		names = append(names, Datacenter(zone))
	}
	slices.Sort(names)
	names = slices.Compact(names)
	t := topology{
		memberZone: make([]uint16, len(members)), zoneSize: make([]int, len(zones)), zoneDC: make([]uint16, len(zones)),
		dcNames: names, dcSize: make([]int, len(names)), dcZones: make([][]int, len(names)),
	}
	for d := range names {
		t.allDCs = append(t.allDCs, d)
	}
	for z, zone := range zones {
		d, _ := slices.BinarySearch(names, Datacenter(zone))
		t.zoneDC[z] = uint16(d)
		t.dcZones[d] = append(t.dcZones[d], z)
	}
	for i, m := range members {
		z, _ := slices.BinarySearch(zones, m.Zone)
		t.memberZone[i] = uint16(z)
		t.zoneSize[z]++
		t.dcSize[t.zoneDC[z]]++
	}
	return t
}

// memberDC returns the datacenter index of member i.
func (t *topology) memberDC(i int) int { return int(t.zoneDC[t.memberZone[i]]) }

// zoneNames returns the distinct zones of members, sorted.
func zoneNames(members []Member) []string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Zone
	}
	slices.Sort(names)
	return slices.Compact(names)
}
