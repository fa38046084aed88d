package clustercmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// unrecordedLossWarning describes a loss that was accepted earlier, and whose record the cluster lacks.
// The cluster keeps only its latest records.
const unrecordedLossWarning = "the cluster has no record of the loss; " +
	"restores will not warn of it, and consumers of DynamoDB streams can skip records"

// noteLoss tells the operator whether an accepted loss was recorded. loss is nil if it was not.
func noteLoss(env *cmdenv.Env, loss *client.AcceptedLoss) {
	switch {
	case loss == nil:
		env.Notef("Warning: %s.", unrecordedLossWarning)
	case len(loss.Buckets) > 0:
		env.Notef("The loss is recorded. starling cluster history lists the buckets that may have lost writes.")
	}
}

// printLosses prints one table for each accepted loss.
func printLosses(env *cmdenv.Env, losses []client.AcceptedLoss) {
	for _, loss := range losses {
		fmt.Fprintf(env.Stdout, "\nLoss of %s, accepted at %s (%s):\n", strings.Join(loss.Nodes, ", "),
			humanize.Time(loss.Time), strings.TrimSpace(loss.Kind.String()+" "+loss.Datacenter))
		buckets := slices.DeleteFunc(slices.Clone(loss.Buckets), func(b client.AffectedBucket) bool { return b.Name == "" })
		if len(buckets) == 0 {
			fmt.Fprintln(env.Stdout, "No existing bucket lost writes.")
			continue
		}
		t := render.NewTable("BUCKET", "MAY HAVE LOST")
		for _, b := range buckets {
			t.Add(humanize.Printable([]byte(b.Name)), describeAffected(b))
		}
		t.Write(env.Stdout, nil)
	}
}

func describeAffected(b client.AffectedBucket) string {
	switch b.Extent {
	case client.LostAllItems:
		return "all items"
	case client.LostPartitions:
		return "all items in some partitions, and recent writes"
	}
	kinds := map[client.LossExtent]string{client.LostWeakWrites: "weak writes", client.LostTransactions: "transactions"}
	writes := cmp.Or(kinds[b.Extent], "writes")
	if b.SafeBefore.IsZero() {
		return writes + " of any age"
	}
	return writes + " since " + humanize.Time(b.SafeBefore)
}
