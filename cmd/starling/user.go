package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

func (a *app) userCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user",
		Short: "Say what users may do, and give them passwords and tokens",
		Long: `Say what users may do. A user is anybody with a certificate (starling cert client), a password or a token of that name.
The user admin may do everything; each other has only the rights that it was given:

  read, write, delete, manage    of a bucket: with --bucket, and perhaps --prefix
  view, operate, admin           of the cluster

A name with '@' before it is a role: give rights to the role, and the role to users.`,
		Example: `  starling user grant app read write --bucket carts
  starling user revoke app`,
	}
	cmd.AddCommand(a.userListCommand(), a.userGrantCommand(), a.userRevokeCommand(), a.userPasswordCommand(), a.userTokenCommand())
	return cmd
}

// rightsFlags say to what a right is.
type rightsFlags struct{ bucket, prefix string }

func (f *rightsFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.bucket, "bucket", "", "bucket, or a pattern with '*' at its end")
	cmd.Flags().StringVar(&f.prefix, "prefix", "", "only partition keys that begin with this")
}

// grants are what a command line names: rights, and roles with '@'.
func (f *rightsFlags) grants(to string, names []string) (out []client.Grant, err error) {
	for _, name := range names {
		g := client.Grant{To: to}
		if role, is := strings.CutPrefix(name, "@"); is {
			g.Role = role
		} else if g.Right, err = client.ParseRight(name); err != nil {
			return nil, &usageError{err: err}
		} else {
			g.Bucket, g.Prefix = f.bucket, []byte(f.prefix)
		}
		out = append(out, g)
	}
	hasRight := slices.ContainsFunc(out, func(g client.Grant) bool { return g.Role == "" })
	if (f.bucket != "" || f.prefix != "") && !hasRight {
		return nil, misused("--bucket and --prefix apply to rights, not to roles: name a right, such as read")
	}
	return out, nil
}

func (a *app) userGrantCommand() *cobra.Command {
	var f rightsFlags
	cmd := &cobra.Command{
		Use:   "grant NAME RIGHT...",
		Short: "Give a user rights or roles",
		Long: `Give a user rights or roles. A right to a bucket ends with the bucket: one that is created under that name later needs
it anew. A pattern covers all buckets whose names fit, now and later.`,
		Example: `  starling user grant app read write delete --bucket carts
  starling user grant @reader read --bucket 'logs-*'
  starling user grant app @reader`,
		Args: cobra.MinimumNArgs(2),
		RunE: a.connected(func(ctx context.Context, c *client.Client, args []string) error {
			grants, err := f.grants(args[0], args[1:])
			if err != nil {
				return err
			}
			if err := c.GrantRights(ctx, grants); err != nil {
				return err
			}
			return a.listRights(ctx, c, args[0])
		}),
	}
	f.add(cmd)
	return cmd
}

func (a *app) userRevokeCommand() *cobra.Command {
	var f rightsFlags
	cmd := &cobra.Command{
		Use:   "revoke NAME [RIGHT...]",
		Short: "Take rights or roles away from a user",
		Long: `Take rights or roles away from a user; without RIGHT all that it has, with its password and tokens. That is in force on
the answering node at once, and on the others within seconds. It needs no majority.

The command fails if NAME is unknown, or keeps a part of the permission through a role or another grant.`,
		Example: `  starling user revoke app write --bucket carts
  starling user revoke app`,
		Args: cobra.MinimumNArgs(1),
		RunE: a.connected(func(ctx context.Context, c *client.Client, args []string) error {
			grants, err := f.grants(args[0], args[1:])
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
			if err := a.showRights(remaining, args[0]); err != nil {
				return err
			}
			return checkRevoked(args[0], grants, remaining)
		}),
	}
	f.add(cmd)
	return cmd
}

func (a *app) userListCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list [NAME]",
		Short: "Show the rights of users and roles",
		Long:  `Show the rights of users and roles. The user admin is not listed: it may do everything.`,
		Example: `  starling user list
  starling user list app`,
		Args: cobra.MaximumNArgs(1),
		RunE: a.connected(func(ctx context.Context, c *client.Client, args []string) error {
			return a.listRights(ctx, c, strings.Join(args, ""))
		}),
	}
}

// listRights shows the rights of a name; of all if it is empty.
func (a *app) listRights(ctx context.Context, c *client.Client, name string) error {
	all, err := c.ListRights(ctx)
	if err != nil {
		return err
	}
	return a.showRights(all, name)
}

func (a *app) showRights(all []client.Grant, name string) error {
	grants := []client.Grant{}
	for _, g := range all {
		if name == "" || g.To == name {
			grants = append(grants, g)
		}
	}
	switch a.output {
	case outputJSON:
		shown := make([]shownGrant, len(grants))
		for i, g := range grants {
			shown[i] = shownGrant{To: g.To, Right: rightText(g), Bucket: g.Bucket, Prefix: printable(g.Prefix)}
		}
		return a.writeJSON(map[string]any{"grants": shown})
	case outputRaw:
		for _, g := range grants {
			fmt.Fprintln(a.stdout, g.To, rightText(g), printable([]byte(g.Bucket)), printable(g.Prefix))
		}
		return nil
	}
	t := newTable("NAME", "RIGHT", "BUCKET", "PREFIX")
	for _, g := range grants {
		t.add(g.To, rightText(g), orDash(g.Bucket), orDash(string(g.Prefix)))
	}
	t.write(a.stdout, nil)
	return nil
}

// shownGrant is a right, or a role with '@', for programs.
type shownGrant struct {
	To     string `json:"to"`
	Right  string `json:"right"`
	Bucket string `json:"bucket,omitempty"`
	Prefix string `json:"prefix,omitempty"`
}

func rightText(g client.Grant) string {
	if g.Role != "" {
		return "@" + g.Role
	}
	return g.Right.String()
}

func orDash(text string) string {
	if text == "" {
		return "-"
	}
	return printable([]byte(text))
}
