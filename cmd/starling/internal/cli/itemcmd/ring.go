package itemcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func ringCommand(env *cmdenv.Env) *cobra.Command {
	f := requestFlags{env: env}
	cmd := &cobra.Command{
		Use:   "ring KEY",
		Short: "Show the preference list of a key",
		Long: `Show which nodes store a key. Consistent hashing maps the key to a token on the ring, and the token
to a partition. The command prints the token, the partition and its preference list. The first N
nodes in the list are the owners of the key. The fallbacks after them accept requests on behalf of
unreachable owners (sloppy quorum).`,
		Example: `  starling ring greeting
  starling ring greeting -o raw | head -n 3`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := f.key(args[0])
			if err != nil {
				return err
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				stored, err := toStoredKey(cmd.Context(), c, f.bucket, key)
				if err != nil {
					return err
				}
				l, err := c.Locate(cmd.Context(), f.bucket, stored.Partition)
				if err != nil {
					return err
				}
				return showLocation(env, f.bucket, key, l)
			})
		},
	}
	f.addBucketFlag(cmd)
	return cmd
}

func showLocation(env *cmdenv.Env, bucket string, key client.Key, l *client.Location) error {
	env.CommandResponse = l
	switch env.Output {
	case cmdenv.JSON:
		plain, encoded := render.TextOrBase64(key.Partition)
		return env.WriteJSON(render.KeyLocation{
			Bucket: bucket, PartitionKey: plain, PartitionKeyBase64: encoded, Location: l,
		})
	case cmdenv.Raw:
		for _, p := range l.Preference {
			fmt.Fprintln(env.Stdout, p.Name)
		}
		return nil
	}
	fmt.Fprintf(env.Stdout, "token %s, partition %d, epoch %d, N=%d\n\n",
		humanize.Hex(l.Token), l.Partition, l.Epoch, l.N)
	t := render.NewTable("#", "NODE", "ZONE", "ROLE", "STATE").AlignRight(0)
	for i, p := range l.Preference {
		role := "only forwards requests"
		switch {
		case p.Owner:
			role = "owner"
		// Guardian marks an eligible coordinator: one of the first 2N nodes in the list.
		case p.Guardian:
			role = "fallback"
		}
		t.Add(i+1, p.Name, p.Zone, role, humanize.Liveness(p.Liveness))
	}
	t.Write(env.Stdout, nil)
	return nil
}
