package securitycmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func userCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user",
		Short: "Manage users, roles, permissions, passwords and tokens",
		Long: `Manage users, roles and permissions (role-based access control). A user authenticates with a client
certificate (see starling cert client), a password or a token. The admin user has all permissions.
Other users have only the permissions that you grant them:

  read, write, delete, manage    bucket permissions (with --bucket and, optionally, --prefix)
  view, operate, admin           cluster permissions

A name that starts with '@' is a role. Grant permissions to the role, then grant the role to users.`,
		Example: `  starling user grant app read write --bucket carts
  starling user revoke app`,
	}
	cmd.AddCommand(userListCommand(env), userGrantCommand(env), userRevokeCommand(env),
		userPasswordCommand(env), userTokenCommand(env), userKeyCommand(env), userRevokeTokenCommand(env),
		userQuotaCommand(env))
	return cmd
}

// permissionScopeFlags holds the flags that set the scope of a permission.
type permissionScopeFlags struct {
	bucket string
	prefix cmdflag.Filter
}

func (f *permissionScopeFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.bucket, "bucket", "b", "", "bucket name, or a pattern that ends with '*'")
	cmd.Flags().Var(&f.prefix, "prefix", "limit the permission to partition keys with this prefix")
}

// parseGrants returns one grant for each entry of names. An entry is a permission, or a role if it
// starts with '@'. The parameter "to" names the user or role that receives the grants.
func (f *permissionScopeFlags) parseGrants(to string, names []string) (out []client.Grant, err error) {
	for _, name := range names {
		g := client.Grant{To: to}
		if role, ok := strings.CutPrefix(name, "@"); ok {
			g.Role = role
		} else if g.Right, err = client.ParseRight(name); err != nil {
			return nil, &cmdenv.UsageError{Err: err}
		} else {
			g.Bucket, g.Prefix = f.bucket, append([]byte(nil), f.prefix.String()...)
		}
		out = append(out, g)
	}
	hasPermission := slices.ContainsFunc(out, func(g client.Grant) bool { return g.Role == "" })
	if (f.bucket != "" || f.prefix.String() != "") && !hasPermission {
		return nil, cmdenv.Usagef("--bucket and --prefix apply to permissions, not to roles: specify a permission, " +
			"such as read")
	}
	return out, nil
}

func userGrantCommand(env *cmdenv.Env) *cobra.Command {
	var f permissionScopeFlags
	cmd := &cobra.Command{
		Use:   "grant NAME PERMISSION...",
		Short: "Grant permissions or roles to a user or role",
		Long: `Grant permissions or roles to a user or role. PERMISSION is a bucket permission (read, write, delete
or manage), a cluster permission (view, operate or admin), or a role such as @reader.

After a bucket is dropped, a permission on it covers only its history and its DynamoDB stream, so
you must grant it again if you recreate the bucket. A permission on a name pattern applies to all
matching buckets, including future ones.`,
		Example: `  starling user grant app read write delete --bucket carts
  starling user grant @reader read --bucket 'logs-*'
  starling user grant app @reader`,
		Args: cobra.MinimumNArgs(2),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			if _, err := f.prefix.Bytes("--prefix", "to grant the permission on the whole bucket, omit it"); err != nil {
				return err
			}
			grants, err := f.parseGrants(args[0], args[1:])
			if err != nil {
				return err
			}
			if err := c.GrantRights(ctx, grants); err != nil {
				return err
			}
			return listPermissions(ctx, env, c, args[0])
		}),
	}
	f.register(cmd)
	return cmd
}

func userRevokeCommand(env *cmdenv.Env) *cobra.Command {
	var f permissionScopeFlags
	cmd := &cobra.Command{
		Use:   "revoke NAME [PERMISSION...]",
		Short: "Revoke permissions or roles from a user or role",
		Long: `Revoke permissions or roles from a user or role. Without PERMISSION, the command revokes all of the
user's permissions, roles and tokens, and removes the user's password. Revocation takes effect on
the connected node immediately and on the other nodes within seconds. It does not require a majority
of the nodes to be available. If a node does not confirm it, the command names the node and exits
with 8; the revocation reaches that node when it reconnects.

The command fails if NAME is unknown, or if NAME still has part of a revoked permission through
a role or another grant.`,
		Example: `  starling user revoke app write --bucket carts
  starling user revoke app`,
		Args: cobra.MinimumNArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			grants, err := f.parseGrants(args[0], args[1:])
			if err != nil {
				return err
			}
			if len(grants) == 0 {
				grants = []client.Grant{{To: args[0]}}
			}
			if err := c.RevokeRights(ctx, grants); err != nil {
				return err
			}
			remaining, err := c.ListRights(ctx)
			if err != nil {
				return err
			}
			if err := showPermissions(env, remaining, args[0]); err != nil {
				return err
			}
			return checkFullyRevoked(args[0], grants, remaining)
		}),
	}
	f.register(cmd)
	return cmd
}

func userListCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "list [NAME]",
		Short: "List the permissions of users and roles",
		Long: `List the permissions of all users and roles, or only those of NAME. The admin user always has all
permissions and is not listed.

A dropped bucket is shown as BUCKET#dropped-ID. Its read and manage permissions cover its history
and its DynamoDB stream until you revoke them.`,
		Example: `  starling user list
  starling user list app`,
		Args: cobra.MaximumNArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			return listPermissions(ctx, env, c, strings.Join(args, ""))
		}),
	}
}

// listPermissions prints the permissions of name, or all permissions if name is empty.
func listPermissions(ctx context.Context, env *cmdenv.Env, c *client.Client, name string) error {
	all, err := c.ListRights(ctx)
	if err != nil {
		return err
	}
	return showPermissions(env, all, name)
}

func showPermissions(env *cmdenv.Env, all []client.Grant, name string) error {
	grants := []client.Grant{}
	for _, g := range all {
		if name == "" || g.To == name {
			grants = append(grants, g)
		}
	}
	switch env.Output {
	case cmdenv.JSON:
		out := make([]jsonGrant, len(grants))
		for i, g := range grants {
			out[i] = jsonGrant{
				Grantee: g.To, Permission: permissionText(g), Bucket: g.Bucket, Prefix: humanize.StablePrintable(g.Prefix),
			}
		}
		return env.WriteJSON(map[string]any{"grants": out})
	case cmdenv.Raw:
		for _, g := range grants {
			fmt.Fprintln(env.Stdout, g.To, permissionText(g), humanize.StablePrintable([]byte(g.Bucket)),
				humanize.StablePrintable(g.Prefix))
		}
		return nil
	}
	t := render.NewTable("NAME", "PERMISSION", "BUCKET", "PREFIX")
	for _, g := range grants {
		t.Add(g.To, permissionText(g), orDash(g.Bucket), orDash(string(g.Prefix)))
	}
	t.Write(env.Stdout, nil)
	return nil
}

// jsonGrant is the JSON form of a grant. Grantee is the user or role that receives it, and
// Permission is the granted permission or role. Roles are prefixed with '@'.
type jsonGrant struct {
	Grantee    string `json:"to"`
	Permission string `json:"right"`
	Bucket     string `json:"bucket,omitempty"`
	Prefix     string `json:"prefix,omitempty"`
}

func permissionText(g client.Grant) string {
	if g.Role != "" {
		return "@" + g.Role
	}
	return g.Right.String()
}

func orDash(text string) string {
	if text == "" {
		return "-"
	}
	return humanize.Printable([]byte(text))
}
