// Package placement checks replica placement. All nodes must agree on the epoch and layout, and
// each partition must have N distinct owners from the layout, or all nodes if there are fewer than
// N.
package placement

import (
	"fmt"
	"slices"

	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "placement"

const noLayouts history.Excuse = "no layouts"

// Check validates the layouts that the nodes report at the end of the run. Each is one case.
func Check(run *history.Run) (out []history.Violation) {
	tally := run.Coverage.Tally(Name)
	if tally.Judge(len(run.Layouts)); len(run.Layouts) == 0 {
		tally.Count(noLayouts, 1)
	}
	violated := func(format string, args ...any) {
		out = append(out, history.Violation{Checker: Name, Op: -1, Message: fmt.Sprintf(format, args...)})
	}
	for i, v := range run.Layouts {
		if first := run.Layouts[0]; v.Epoch != first.Epoch {
			violated("%s is at epoch %d, but %s is at %d", v.Node, v.Epoch, first.Node, first.Epoch)
		} else if v.Digest != first.Digest {
			violated("%s and %s have different layouts of epoch %d", v.Node, first.Node, v.Epoch)
		}
		if i > 0 && slices.EqualFunc(v.Owners, run.Layouts[0].Owners, slices.Equal[[]string]) {
			continue // identical owners were already checked
		}
		if len(v.Owners) == 0 {
			violated("%s reports no partitions", v.Node)
		}
		for p, owners := range v.Owners {
			if fault := validateOwners(v, owners); fault != "" {
				violated("%s: partition %d, owners %v: %s", v.Node, p, owners, fault)
			}
		}
	}
	return out
}

// validateOwners describes the first problem with a partition's owners, or returns "".
func validateOwners(v history.LayoutView, owners []string) string {
	for i, o := range owners {
		if slices.Contains(owners[:i], o) {
			return o + " is listed twice"
		}
		if !slices.Contains(v.Nodes, o) {
			return o + " is not in the layout"
		}
	}
	if want := min(v.N, len(v.Nodes)); len(owners) != want {
		return fmt.Sprintf("%d owners, want %d", len(owners), want)
	}
	return ""
}
