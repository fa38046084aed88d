package ring

import (
	"fmt"
	"testing"
)

func TestCouldAcknowledge(t *testing.T) {
	var members []Member
	for i := range 12 {
		members = append(members, Member{ID: simNodeID(i), Weight: 1, Zone: fmt.Sprintf("%c/", 'a'+i%2)})
	}
	e := Genesis(newLayout(0, members, 1, 6, []uint16{0, 1, 2, 3, 4, 5}))
	list := e.Base.Preference(0) // with N = 3: three owners, three fallbacks and six others
	for _, c := range []struct {
		n, w    int
		holders Holders
		silent  []int
		want    bool
	}{
		{3, 1, OwnersAndFallbacks, []int{5}, true},
		{3, 1, OwnersAndFallbacks, []int{6, 7}, false},
		{3, LocalOne, OwnersAndFallbacks, []int{5}, true},
		{3, 1, AnyNodes, nil, false},
		{3, 2, OwnersOnly, []int{0, 3, 4}, false},
		{3, 2, OwnersOnly, []int{0, 2}, true},
		{3, Majority, OwnersAndFallbacks, []int{0, 3}, true},
		{3, Majority, OwnersAndFallbacks, []int{3, 4}, true},
		{3, Majority, OwnersAndFallbacks, []int{0, 6}, false},
		{3, Majority, AnyNodes, []int{0, 6}, true},
		{3, All, AnyNodes, []int{0, 1}, false},
		{6, LocalQuorum, AnyNodes, []int{0, 1, 6, 7, 8}, false},
		{6, LocalQuorum, AnyNodes, []int{0, 2}, true},
		{6, EachQuorum, AnyNodes, []int{0, 2, 4, 1, 6}, false},
		{6, EachQuorum, AnyNodes, []int{0, 2, 1, 3}, true},
	} {
		var silent []NodeID
		for _, i := range c.silent {
			silent = append(silent, list[i])
		}
		if got := e.CouldAcknowledge(silent, 0, Quorums{N: c.n, W: c.w}, c.holders); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
