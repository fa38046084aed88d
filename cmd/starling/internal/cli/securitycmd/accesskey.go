package securitycmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func userKeyCommand(env *cmdenv.Env) *cobra.Command {
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:   "key NAME",
		Short: "Create an access key for the DynamoDB API",
		Long: `Create an access key, with which an AWS SDK or the AWS CLI can call the DynamoDB API as a user. The
command prints AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY as an environment file.

An access key follows the same rules as a token (see starling user token): the same users can create
it, and the same events invalidate it. To revoke one key, pass its access key ID to
starling user revoke-token.`,
		Example: `  (umask 077 && starling user key app --ttl 720h > app.env)
  set -a && . ./app.env && set +a`,
		Args: cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			token, err := c.CreateToken(ctx, args[0], ttl, client.AsAccessKey())
			if err != nil {
				return err
			}
			keyID, secretKey := token.AccessKey()
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(map[string]string{
					"access_key_id": keyID, "secret_access_key": secretKey,
					"expires": humanize.Time(token.Expires), "id": token.ID,
				})
			}
			printTokenID(env, token)
			_, err = fmt.Fprintf(env.Stdout, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", keyID, secretKey)
			return err
		}),
	}
	cmd.Flags().DurationVar(&ttl, "ttl", defaultAccessTokenTTL, "how long the key is valid, at most 8784h (366 days)")
	return cmd
}
