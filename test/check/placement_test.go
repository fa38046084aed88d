package check_test

import (
	"testing"

	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/placement"
	"github.com/starling-db/starling/test/history"
)

func view(node string) history.LayoutView {
	return history.LayoutView{
		Node: node, Epoch: 4, Digest: "d", N: 3, Nodes: []string{"n1", "n2", "n3", "n4"},
		Owners: [][]string{{"n1", "n2", "n3"}, {"n4", "n1", "n2"}},
	}
}

func TestPlacementCheck(t *testing.T) {
	with := func(change func(v *history.LayoutView)) func(*history.Run) {
		return func(run *history.Run) {
			run.Layouts = []history.LayoutView{view("n1"), view("n2"), view("n3")}
			change(&run.Layouts[1])
		}
	}
	nothing := func(*historytest.Builder) {}
	historytest.RunCases(t, placement.Check, []historytest.Case{
		{Name: "layouts not collected", Build: nothing},
		{Name: "agreed", Build: nothing, Edit: with(func(*history.LayoutView) {})},
		{Name: "few nodes", Build: nothing, Edit: func(run *history.Run) {
			run.Layouts = []history.LayoutView{{Node: "n1", N: 3, Nodes: []string{"n1", "n2"}, Owners: [][]string{{"n2", "n1"}}}}
		}},

		{Name: "epochs differ", Build: nothing, Edit: with(func(v *history.LayoutView) { v.Epoch = 5 }), Want: "n2 is at epoch 5, but n1 is at 4"},
		{Name: "layouts differ", Build: nothing, Edit: with(func(v *history.LayoutView) { v.Digest = "x" }), Want: "n2 and n1 have different layouts"},
		{Name: "one node twice", Build: nothing, Edit: with(func(v *history.LayoutView) { v.Owners[1] = []string{"n1", "n2", "n1"} }),
			Want: "partition 1, owners [n1 n2 n1]: n1 is listed twice"},
		{Name: "too few owners", Build: nothing, Edit: with(func(v *history.LayoutView) { v.Owners[0] = []string{"n1", "n2"} }), Want: "2 owners, want 3"},
		{Name: "too many owners", Build: nothing, Edit: with(func(v *history.LayoutView) { v.Owners[0] = v.Nodes }), Want: "4 owners, want 3"},
		{Name: "owner outside the layout", Build: nothing, Edit: with(func(v *history.LayoutView) { v.Owners[0] = []string{"n1", "n2", "n9"} }),
			Want: "n9 is not in the layout"},
		{Name: "no partitions", Build: nothing, Edit: with(func(v *history.LayoutView) { v.Owners = nil }), Want: "n2 reports no partitions"},
		{Name: "same invalid layout on all nodes", Build: nothing, Want: "n1 is listed twice", Edit: func(run *history.Run) {
			v := view("n1")
			v.Owners[0] = []string{"n1", "n1", "n2"}
			run.Layouts = []history.LayoutView{v, v}
		}},
	})
}
