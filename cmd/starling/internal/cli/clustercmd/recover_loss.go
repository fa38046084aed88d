package clustercmd

import (
	"cmp"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// printLoss prints the share of each bucket that has no replica on the survivors.
func printLoss(env *cmdenv.Env, r *client.Ring, survivors []client.NodeStatus) {
	env.Notef("Share of each bucket that has no surviving replica:")
	total := r.Epoch.Partitions()
	for _, b := range r.Buckets {
		lost := lostPartitions(r, r.Epoch.Column(b.ID, cmp.Or(b.SharedGroup, b.N)), survivors)
		env.Notef("  %s: %s (%d of %d partitions)",
			humanize.Printable([]byte(b.Name)), humanize.Percent(float64(lost)/float64(total)), lost, total)
	}
	env.Notef("The other partitions can lack recent writes that reached only the missing nodes.")
	if r.Epoch.Joint() {
		env.Notef("The copies that the unfinished rebalance has made are not counted, because they may be incomplete.")
	}
}

// lostPartitions counts the partitions of a replication group that no survivor owns.
func lostPartitions(r *client.Ring, group int, survivors []client.NodeStatus) (lost int) {
	for p := range r.Epoch.Partitions() {
		owners := r.Epoch.Owners(p, group)
		if !slices.ContainsFunc(survivors, func(n client.NodeStatus) bool { return slices.Contains(owners, n.ID) }) {
			lost++
		}
	}
	return lost
}
