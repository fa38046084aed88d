package diagcmd

import (
	"fmt"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// showReplicationLag prints a row for each datacenter, if the cluster has several.
func showReplicationLag(env *cmdenv.Env, s *client.Status) {
	lags := humanize.ReplicationLags(s)
	if len(lags) == 0 {
		return
	}
	t := render.NewTable("DATACENTER", "REPLICATION LAG", "NOTE")
	for _, l := range lags {
		t.Add(l.Datacenter, l.Lag, l.Note)
	}
	fmt.Fprintln(env.Stdout)
	const lagColumn = 1
	t.Write(env.Stdout, func(row, column int, cell string) string {
		if column == lagColumn {
			return env.ColorizeSeverity(lags[row].Severity, cell)
		}
		return cell
	})
}
