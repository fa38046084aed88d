package clustercmd

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func clusterRotateKeysCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "rotate-keys",
		Short: "Rotate the keys that protect gossip, access tokens and causal contexts",
		Long: `Rotate the shared keys that protect gossip, access tokens and causal contexts. Only clusters that
use TLS (--certs) have these keys. If a machine or disk is stolen, remove its node, replace the CA,
and then run this command.

Rotation does not require restarts. All existing access tokens expire within six minutes of the
rotation, so users must log in again and programs need new tokens. If a node does not confirm the
new keys, the command exits with 8; that node receives them when it reconnects.`,
		Example: `  starling cluster rotate-keys`,
		Args:    cobra.NoArgs,
		RunE: cmdenv.SingleRequestRunE(env, (*client.Client).ChangeKeys,
			func(env *cmdenv.Env, change client.KeysChange) error {
				if env.Output == cmdenv.JSON {
					return env.WriteJSON(map[string]int64{
						"used_from_ms": change.UsedFrom.UnixMilli(), "refused_from_ms": change.RefusedFrom.UnixMilli(),
					})
				}
				env.Notef("Nodes will start using the new key at %s. Starting at %s, "+
					"they will reject gossip that uses the old key.",
					change.UsedFrom.Format(time.TimeOnly), change.RefusedFrom.Format(time.TimeOnly))
				return nil
			}),
	}
}
