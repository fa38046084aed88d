package ring

import "testing"

// Moving an owner to another datacenter changes the local quorums, so the partition must be
// streamed even though it has the same owners. Suppose that a write is on nodes a and c of
// datacenter {a, b, c}. If c swaps datacenters with f, then {b, f} is a local quorum that lacks the
// write. Renaming a datacenter to an unused name needs no streaming.
func TestDatacenterChangeMovesPartition(t *testing.T) {
	layout := func(version uint64, zones [6]string) *Layout {
		var members []Member
		for i, zone := range zones {
			members = append(members, Member{ID: NodeID{byte(i + 1)}, Zone: zone, Weight: 1})
		}
		return newLayout(version, members, 2, 6, []uint16{0, 3, 1, 4, 2, 5, 5, 2, 4, 1, 3, 0})
	}
	twoDCs := [6]string{"eu/1", "eu/2", "eu/3", "us/1", "us/2", "us/3"}
	for _, c := range []struct {
		what         string
		from, to     [6]string
		wantMoveAtN3 bool // whether the first three owners of partition 0, nodes 1, 4 and 2, move
		wantMoveAtN6 bool
	}{
		{"zones change within datacenters", twoDCs,
			[6]string{"eu/2", "eu/1", "eu/1", "us/7", "us/2", "us/3"}, false, false},
		{"two nodes swap datacenters", twoDCs, [6]string{"eu/1", "eu/2", "us/3", "us/1", "us/2", "eu/3"}, false, true},
		{"one node changes datacenter", twoDCs, [6]string{"eu/1", "us/2", "eu/3", "us/1", "us/2", "us/3"}, true, true},
		{"datacenters swap names", twoDCs, [6]string{"us/1", "us/2", "us/3", "eu/1", "eu/2", "eu/3"}, true, true},
		{"datacenter renamed", twoDCs, [6]string{"eu/1", "eu/2", "eu/3", "asia/1", "asia/2", "asia/3"}, false, false},
		{"unnamed datacenter gets a name", [6]string{"1", "2", "3", "1", "2", "3"}, [6]string{"eu/1", "eu/2", "eu/3", "eu/1", "eu/2", "eu/3"}, false, false},
		{"datacenter splits", [6]string{"1", "2", "3", "1", "2", "3"}, twoDCs, true, true},
		{"datacenters merge", twoDCs, [6]string{"1", "2", "3", "1", "2", "3"}, true, true},
	} {
		e, err := Genesis(layout(1, c.from)).Begin(layout(2, c.to))
		if err != nil {
			t.Fatal(err)
		}
		if e.Moves(0, 3) != c.wantMoveAtN3 || e.Moves(0, 6) != c.wantMoveAtN6 || e.Moves(1, 6) != c.wantMoveAtN6 {
			t.Errorf("%s: partition 0 moves at N=3: %v, want %v; both at N=6: %v and %v, want %v",
				c.what, e.Moves(0, 3), c.wantMoveAtN3, e.Moves(0, 6), e.Moves(1, 6), c.wantMoveAtN6)
		}
	}
}
