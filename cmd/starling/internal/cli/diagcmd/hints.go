package diagcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func hintsCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "hints",
		Short: "Show writes that are waiting for hinted handoff",
		Long: `Show pending hints. A hint is a write that one node (HOLDER) stores on behalf of an unreachable
owner (TARGET). Hinted handoff delivers the write when the owner recovers. Nodes that do not respond
are listed on stderr, and their hints are not shown.`,
		Example: `  starling hints
  starling hints --local -o json`,
		Args: cobra.NoArgs,
		RunE: cmdenv.SingleRequestRunE(env, (*client.Client).Hints, showHints),
	}
	cmdenv.AddLocalFlag(cmd)
	return cmd
}

func showHints(env *cmdenv.Env, h *client.Hints) error {
	env.CommandResponse = h
	if len(h.Missing) > 0 {
		env.Notef("No response from %s: hints stored there are not shown.", strings.Join(h.Missing, ", "))
	}
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(h)
	}
	if len(h.Hints) == 0 && len(h.Missing) > 0 {
		fmt.Fprintln(env.Stdout, "no hints on the nodes that responded")
		return nil
	}
	if len(h.Hints) == 0 {
		fmt.Fprintln(env.Stdout, "no hints")
		return nil
	}
	t := render.NewTable("HOLDER", "TARGET", "ITEMS", "BYTES", "OLDEST").AlignRight(2, 3, 4)
	for _, s := range h.Hints {
		t.Add(s.Holder, s.Target, s.Items, humanize.Bytes(s.Bytes), humanize.Duration(s.Oldest))
	}
	t.Write(env.Stdout, nil)
	return nil
}
