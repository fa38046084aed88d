package ring

import "slices"

// PlanLocalJoins is like [PlanChanges] for additions and replacements, but changes no owner outside the new nodes'
// datacenters. An added node takes its share of the places of the nodes in its zone, or in its datacenter if the zone
// is new. The layout is as diverse as l, but may be less balanced than that of PlanChanges, so it is meant for outages.
// PlanChanges must accept the changes. The result is false if they cannot be made in this way.
func PlanLocalJoins(l *Layout, changes []Change, version uint64) (*Layout, bool) {
	var added []Member
	replacements := make(map[NodeID]Member)
	for _, c := range changes {
		switch replaced, _ := l.Member(c.Node); {
		case c.Kind == AddNode && l.NodesIn(Datacenter(c.Zone)) > 0 && l.replicas == MaxReplicas:
			added = append(added, Member{ID: c.Node, Zone: c.Zone, Weight: c.Weight})
		case c.Kind == ReplaceNode && c.Zone == replaced.Zone:
			replacements[c.Node] = Member{ID: c.With, Zone: c.Zone, Weight: replaced.Weight}
		default:
			return nil, false
		}
	}
	return l.withReplacements(replacements).withLocalAdditions(added, version)
}

func (l *Layout) withLocalAdditions(added []Member, version uint64) (*Layout, bool) {
	members, err := validatePlanInput(PlanInput{Members: slices.Concat(l.members, added), Partitions: l.Partitions(), Replicas: l.replicas})
	if err != nil {
		return nil, false
	}
	var old, joining []uint16 // indexes into members, which is sorted like l.members
	for i, m := range members {
		if _, isOld := l.Member(m.ID); isOld {
			old = append(old, uint16(i))
		} else {
			joining = append(joining, uint16(i))
		}
	}
	owners := make([]uint16, len(l.owners))
	for i, member := range l.owners {
		owners[i] = old[member]
	}
	for _, node := range joining {
		takePlaces(slices.Collect(slices.Chunk(owners, l.replicas)), members, node, donorsFor(members, old, members[node].Zone))
		old = append(old, node)
	}
	return newLayout(version, members, l.Partitions(), l.replicas, owners), true
}

// donorsFor returns the candidates in a zone or, if there are none, those in its datacenter.
func donorsFor(members []Member, candidates []uint16, zone string) []uint16 {
	donors := slices.DeleteFunc(slices.Clone(candidates), func(i uint16) bool { return members[i].Zone != zone })
	if len(donors) > 0 {
		return donors
	}
	return slices.DeleteFunc(slices.Clone(candidates), func(i uint16) bool { return Datacenter(members[i].Zone) != Datacenter(zone) })
}

// takePlaces gives a node its share of each donor's places in each position of the owner lists.
func takePlaces(lists [][]uint16, members []Member, node uint16, donors []uint16) {
	weight := int64(members[node].Weight)
	total := weight
	for _, donor := range donors {
		total += int64(members[donor].Weight)
	}
	owed := make(map[uint16]int64) // in units of 1/total places; the donors start at different fractions
	for i, donor := range donors {
		owed[donor] = total * int64(2*i+1) / int64(2*len(donors))
	}
	for position := range lists[0] {
		for _, list := range lists {
			donor := list[position]
			if _, isDonor := owed[donor]; !isDonor {
				continue
			}
			if owed[donor] += weight; owed[donor] >= total && !slices.Contains(list, node) {
				owed[donor] -= total
				list[position] = node
			}
		}
	}
}
