package ring

// Leaving returns the members that the rebalance in progress removes, sorted by ID.
func (e *Epoch) Leaving() []NodeID { return membersOnlyIn(e.Base, e.Next) }

// Joining returns the nodes that the rebalance in progress adds, sorted by ID.
func (e *Epoch) Joining() []NodeID { return membersOnlyIn(e.Next, e.Base) }

func membersOnlyIn(l, other *Layout) (ids []NodeID) {
	if l == nil || other == nil {
		return nil
	}
	for _, m := range l.members {
		if _, ok := other.Member(m.ID); !ok {
			ids = append(ids, m.ID)
		}
	}
	return ids
}
