package itemcmd

import (
	"bufio"
	"fmt"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// showExplain prints the request trace that --explain asks for: each replica that was contacted,
// and its response. It does nothing if x is nil.
func showExplain(w *bufio.Writer, x *client.Explain) {
	if x == nil {
		return
	}
	via := ""
	if x.ReceivedBy != "" && x.ReceivedBy != x.Coordinator {
		via = ", forwarded by " + x.ReceivedBy
	}
	fmt.Fprintf(w,
		"\ncoordinated by %s%s in %s: %d of %d required answers, N=%d, %s, partition %d, token %s, epoch %d\n\n",
		x.Coordinator, via, x.Duration.Round(time.Microsecond), x.Received, x.Required, x.N,
		x.Mode, x.Partition, humanize.Hex(x.Token), x.Epoch)
	switch x.StalenessProof {
	case "replica":
		fmt.Fprintf(w, "staleness: at most %s, as one replica proved\n\n", x.Staleness)
	case "reachable_nodes":
		fmt.Fprint(w, "staleness: none for the writes that the bound covers; all reachable nodes were read\n\n")
	case "all_nodes":
		fmt.Fprint(w, "staleness: none; no replica proved the bound, so all nodes were read\n\n")
	case "linearizable":
		fmt.Fprint(w, "staleness: none; the read was linearizable\n\n")
	}
	t := render.NewTable("NODE", "ZONE", "ROLE", "ACTION", "ASKED", "ANSWERED", "OUTCOME", "VERSIONS").AlignRight(4, 5)
	for _, r := range x.Replicas {
		answered := "-"
		if r.Answered > 0 {
			answered = r.Answered.String()
		}
		t.Add(r.Node, r.Zone, humanize.ReplicaRole(r), r.Action, r.Asked, answered, humanize.ReplicaOutcome(r),
			humanize.Dots(r.Versions))
	}
	t.Write(w, nil)
}

// explainOnStderr prints a request trace to stderr, for output formats that cannot include one.
func explainOnStderr(env *cmdenv.Env, x *client.Explain) error {
	w := bufio.NewWriter(env.Err)
	showExplain(w, x)
	return w.Flush()
}
