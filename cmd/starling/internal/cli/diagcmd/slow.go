package diagcmd

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func debugSlowCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "slow",
		Short: "Show slow requests and where they spent their time",
		Long: `Show requests that took longer than the node's --slow-request threshold, newest first. Each node
retains its last 100 slow requests until it restarts. Nodes that do not respond are listed on
stderr. A forwarded write is reported by both of the nodes that handled it, and only the first
of them names the user.

Keys are not shown. TOKEN is the position of the partition key on the ring; to look up the token of
a key, run starling ring KEY.

WAITED FOR lists each node that the request waited for, what the node did and how long it took. With
-o json, the output includes every message sent to a replica, as it does with --explain.`,
		Example: `  starling debug slow
  starling debug slow --local --addr 10.0.0.2:7400
  starling debug slow -o json`,
		Args: cobra.NoArgs,
		RunE: cmdenv.SingleRequestRunE(env, (*client.Client).SlowRequests, showSlowRequests),
	}
	cmdenv.AddLocalFlag(cmd)
	return cmd
}

func showSlowRequests(env *cmdenv.Env, s *client.SlowRequests) error {
	env.CommandResponse = s
	if len(s.Missing) > 0 {
		env.Notef("No response from %s: slow requests recorded there are not shown.", strings.Join(s.Missing, ", "))
	}
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(s)
	}
	if len(s.Requests) == 0 {
		fmt.Fprintln(env.Stdout, "no slow requests")
		return nil
	}
	t := render.NewTable("TIME", "NODE", "OP", "BUCKET", "USER", "TOKEN", "DURATION", "OUTCOME", "WAITED FOR").
		AlignRight(6)
	for _, r := range s.Requests {
		token := "-"
		if r.Token != 0 {
			token = humanize.Hex(r.Token)
		}
		t.Add(humanize.Time(r.Time), r.Node, r.Op, r.Bucket, cmp.Or(r.User, "-"), token,
			r.Took.Round(time.Millisecond), r.Outcome, r.WaitedFor)
	}
	t.Write(env.Stdout, nil)
	return nil
}
