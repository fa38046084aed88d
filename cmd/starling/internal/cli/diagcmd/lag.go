package diagcmd

import (
	"fmt"
	"strconv"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// maxPartitionRows is the maximum number of partitions that "starling status --partitions" lists in
// its table.
const maxPartitionRows = 20

// showLagWarnings prints one line for each warning or alarm that the nodes report about their
// repair lag, which is the time since anti-entropy last verified that the replicas match.
func showLagWarnings(env *cmdenv.Env, nodes []client.NodeStatus) {
	first := true
	for _, n := range nodes {
		if n.Lag == nil {
			continue
		}
		for _, f := range n.Lag.Findings {
			if first {
				fmt.Fprintln(env.Stdout)
				first = false
			}
			fmt.Fprintf(env.Stdout, "%s is %s: %s\n", n.Name, env.ColorizeSeverity(f.Severity, f.Severity.String()), f)
		}
	}
}

func showPartitionLags(env *cmdenv.Env, s *client.Status) error {
	env.CommandResponse = s
	if env.Output == cmdenv.Raw {
		for _, p := range s.Lags {
			fmt.Fprintf(env.Stdout, "%d\t%d\n", p.N, p.Partition)
		}
		return nil
	}
	name := s.Node.String()
	for _, n := range s.Nodes {
		if n.ID == s.Node {
			name = n.Name
		}
	}
	if len(s.Lags) == 0 {
		fmt.Fprintf(env.Stdout, "%s owns no partitions\n", name)
		return nil
	}
	showClusterHeader(env, s)
	t := render.NewTable("PARTITION", "N", "REPAIR LAG", "REASON").AlignRight(0, 1, 2)
	for _, p := range s.Lags[:min(len(s.Lags), maxPartitionRows)] {
		reason := p.Reason
		if p.Rebuilding && reason == "" {
			reason = "rebuilding"
		}
		replicas := strconv.Itoa(p.N)
		if p.Bucket != "" {
			replicas += " (" + humanize.Printable([]byte(p.Bucket)) + ")"
		}
		t.Add(p.Partition, replicas, humanize.Lag(&client.Lag{Worst: &p}), reason)
	}
	t.Write(env.Stdout, nil)
	if more := len(s.Lags) - maxPartitionRows; more > 0 {
		env.Notef("%d more partitions of %s are not shown. Use -o json to list them all.", more, name)
	}
	return nil
}
