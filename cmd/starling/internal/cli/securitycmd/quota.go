package securitycmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/node/config"
)

func userQuotaCommand(env *cmdenv.Env) *cobra.Command {
	requests, bytes := cmdflag.Limit{}, cmdflag.SizeLimit(config.ParseBytes)
	cmd := &cobra.Command{
		Use:   "quota [USER]",
		Short: "Set or list the maximum rates of users",
		Long: `Limit a user's requests and bytes per second in the whole cluster. Each item of a batch or
transaction counts as a request. Deletes are delayed. A limit that you omit keeps its value.

Without flags, the command lists the quota of USER, or all quotas. -o raw prints only the names of
the users. The command requires the admin permission.`,
		Example: `  starling user quota app --requests 2000 --bytes 10MiB
  starling user quota app --bytes none
  starling user quota`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			change := client.UserQuotaChange{
				RequestsPerSecond: requests.Value, NoRequestLimit: requests.None,
				BytesPerSecond: bytes.Value, NoByteLimit: bytes.None,
			}
			isChange := change != client.UserQuotaChange{}
			if isChange && len(args) == 0 {
				return cmdenv.Usagef("user quota: --requests and --bytes require a user")
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				if !isChange {
					return listUserQuotas(cmd.Context(), env, c, args)
				}
				quota, err := c.SetUserQuota(cmd.Context(), args[0], change)
				if err != nil {
					return err
				}
				return showUserQuotas(env, []client.UserQuota{quota})
			})
		},
	}
	cmd.Flags().Var(&requests, "requests", "maximum requests per second, or none")
	cmd.Flags().Var(&bytes, "bytes", "maximum bytes read and written per second, such as 10MiB, or none")
	return cmd
}

// listUserQuotas prints the quota of the user in args, or all quotas if args is empty.
func listUserQuotas(ctx context.Context, env *cmdenv.Env, c *client.Client, args []string) error {
	quotas, err := c.ListUserQuotas(ctx)
	if err != nil {
		return err
	}
	if len(args) == 0 {
		return showUserQuotas(env, quotas)
	}
	quota := client.UserQuota{User: args[0]}
	if i := slices.IndexFunc(quotas, func(q client.UserQuota) bool { return q.User == args[0] }); i >= 0 {
		quota = quotas[i]
	}
	return showUserQuotas(env, []client.UserQuota{quota})
}

func showUserQuotas(env *cmdenv.Env, quotas []client.UserQuota) error {
	switch env.Output {
	case cmdenv.JSON:
		objects := make([]any, len(quotas))
		for i, q := range quotas {
			objects[i] = render.JSONValue(q)
		}
		return render.EncodeJSON(env.Stdout, map[string]any{"quotas": objects})
	case cmdenv.Raw:
		for _, q := range quotas {
			fmt.Fprintln(env.Stdout, q.User)
		}
		return nil
	}
	t := render.NewTable("USER", "REQUESTS/S", "BYTES/S").AlignRight(1, 2)
	for _, q := range quotas {
		requests, bytes := "none", "none"
		if q.RequestsPerSecond != 0 {
			requests = strconv.FormatInt(q.RequestsPerSecond, 10)
		}
		if q.BytesPerSecond != 0 {
			bytes = humanize.Bytes(uint64(q.BytesPerSecond))
		}
		t.Add(humanize.Printable([]byte(q.User)), requests, bytes)
	}
	t.Write(env.Stdout, nil)
	return nil
}
