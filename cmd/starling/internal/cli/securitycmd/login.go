package securitycmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/security/secret"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// defaultAccessTokenTTL is the default lifetime of tokens and access keys.
const defaultAccessTokenTTL = 90 * 24 * time.Hour

func loginCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "login NAME",
		Short: "Log in with a password",
		Long: `Log in with a password. For the next 12 hours, commands for this cluster do not need a client
certificate. They still need a --cert-dir that contains ca.crt. The command prompts for the
password, or reads it from the first line of stdin.`,
		Example: `  starling login ann --cert-dir shop
  starling get greeting --cert-dir shop`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			path, err := env.LoginTokenPath()
			if err != nil {
				return err
			}
			if err := checkLoginUsable(env); err != nil {
				return err
			}
			password, err := env.ReadPassword(cmd.Context(), "Password for "+args[0]+": ")
			if err != nil {
				return err
			}
			env.SkipTokenAuth = true
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				token, err := c.Login(cmd.Context(), args[0], password.Reveal())
				if err != nil {
					return err
				}
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					return err
				}
				if err := cmdenv.WriteFile(path, []byte(token.Text()+"\n"), 0o600); err != nil {
					return err
				}
				env.Notef("Logged in as %s until %s.", args[0], token.Expires.Local().Format("Mon 15:04"))
				printTokenID(env, token)
				return nil
			})
		},
	}
}

func logoutCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "logout",
		Short: "Delete the saved login token",
		Long: `Delete the token that starling login saved on this machine. The token itself remains valid until it
expires. An administrator can invalidate it with starling user revoke-token.`,
		Example: `  starling logout --cert-dir shop`,
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			path, err := env.LoginTokenPath()
			if err != nil {
				return err
			}
			if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			return nil
		},
	}
}

// checkLoginUsable returns an error if other credentials would take precedence over the login.
func checkLoginUsable(env *cmdenv.Env) error {
	if env.TokenFile != "" {
		return cmdenv.Usagef("the token in %s would take precedence over your login: "+
			"omit --token-file and unset STARLING_TOKEN_FILE", env.TokenFile)
	}
	tlsConfig, err := client.LoadTLS(env.CertDir)
	if err != nil {
		return &cmdenv.UsageError{Err: err}
	}
	if cmdenv.HasCertificate(tlsConfig) {
		return cmdenv.Usagef("the client certificate in %s would take precedence over your login: "+
			"set --cert-dir to a directory that contains only ca.crt", env.CertDir)
	}
	return nil
}

func userPasswordCommand(env *cmdenv.Env) *cobra.Command {
	var remove bool
	cmd := &cobra.Command{
		Use:   "password NAME",
		Short: "Set or remove a user's password",
		Long: `Set the password that a user enters for starling login. The password must be at least 12 bytes long.
The command prompts for it, or reads it from the first line of stdin. Changing a password
invalidates all of the user's tokens.

Users can change their own password. Changing another user's password requires the admin permission.
If you are authenticated with a login or a token, the command first asks for your current password.`,
		Example: `  starling user password ann
  starling user password ann --remove`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			current, err := readCurrentPassword(cmd.Context(), env)
			if err != nil {
				return err
			}
			var password secret.Text
			if !remove {
				if password, err = readNewPassword(cmd.Context(), env, args[0]); err != nil {
					return err
				}
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				return c.ChangePassword(cmd.Context(), args[0], current.Reveal(), password.Reveal())
			})
		},
	}
	cmd.Flags().BoolVar(&remove, "remove", false, "remove the user's password")
	return cmd
}

// readCurrentPassword prompts for the current password if the caller authenticates with a token, so
// that a stolen token is not enough to set a password.
func readCurrentPassword(ctx context.Context, env *cmdenv.Env) (secret.Text, error) {
	if env.CertDir == "" {
		return secret.Text{}, nil
	}
	tlsConfig, err := client.LoadTLS(env.CertDir)
	if err != nil {
		return secret.Text{}, &cmdenv.UsageError{Err: err}
	}
	if token, err := env.TokenAuthOption(tlsConfig); token == nil || err != nil {
		return secret.Text{}, err
	}
	return env.ReadPassword(ctx, "Current password: ")
}

func userTokenCommand(env *cmdenv.Env) *cobra.Command {
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:   "token NAME",
		Short: "Create an access token for a program",
		Long: `Create and print an access token, which a program can use to authenticate instead of a client
certificate. Pass it to starling commands with --token-file. The token's ID, which
starling user revoke-token accepts, is printed on stderr. The token also becomes invalid if you change
the user's password, run starling user revoke NAME, or run starling cluster rotate-keys.

Users can create tokens for themselves. Creating a token for another user requires the admin
permission. To create a token that is valid for longer than a login (12 hours), you must
authenticate with a certificate.`,
		Example: `  (umask 077 && starling user token prometheus --ttl 2160h > prometheus.token)
  starling status --cert-dir shop --token-file prometheus.token`,
		Args: cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			token, err := c.CreateToken(ctx, args[0], ttl)
			if err != nil {
				return err
			}
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(map[string]string{
					"token": token.Text(), "expires": humanize.Time(token.Expires), "id": token.ID,
				})
			}
			printTokenID(env, token)
			_, err = fmt.Fprintln(env.Stdout, token.Text())
			return err
		}),
	}
	cmd.Flags().DurationVar(&ttl, "ttl", defaultAccessTokenTTL, "how long the token is valid, at most 8784h (366 days)")
	return cmd
}

// printTokenID prints a new token's ID on stderr, because scripts read the token from stdout.
func printTokenID(env *cmdenv.Env, token client.Token) {
	if token.ID != "" {
		env.Notef("Token ID: %s", token.ID)
	}
}

func userRevokeTokenCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "revoke-token ID",
		Short: "Revoke a single token",
		Long: `Revoke one token, together with the tokens that were created with it. The user's other tokens remain
valid. A token's ID is printed when the token is created, and appears in the audit log. If ID is -,
the command reads the token itself from stdin. To revoke an access key, pass its access key ID.

Revoking a token by its ID requires the admin permission.`,
		Example: `  starling user revoke-token 01a3185c50001f0e6b52c7d9a4e3b7c1@prometheus
  starling user revoke-token - < prometheus.token`,
		Args: cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			token := secret.New(args[0])
			if args[0] == "-" {
				var err error
				if token, err = env.ReadPassword(ctx, "Token: "); err != nil {
					return err
				}
			}
			id, err := c.RevokeToken(ctx, token.Reveal())
			if err != nil {
				return err
			}
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(map[string]string{"id": id})
			}
			_, err = fmt.Fprintln(env.Stdout, "revoked", id)
			return err
		}),
	}
}

// readNewPassword reads a new password. On a terminal, it asks for confirmation.
func readNewPassword(ctx context.Context, env *cmdenv.Env, user string) (secret.Text, error) {
	password, err := env.ReadPassword(ctx, "New password for "+user+": ")
	if f, ok := env.In.(*os.File); err != nil || !ok || !term.IsTerminal(int(f.Fd())) {
		return password, err
	}
	confirmation, err := env.ReadPassword(ctx, "Confirm password: ")
	if err == nil && confirmation.Reveal() != password.Reveal() {
		err = cmdenv.Usagef("the passwords do not match")
	}
	return password, err
}
