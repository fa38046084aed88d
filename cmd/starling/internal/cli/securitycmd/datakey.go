package securitycmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/base/keyfile"
)

func dataKeyCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "data-key FILE",
		Short: "Create a key that encrypts data directories",
		Long: `Create a key for the server's --data-key setting, and print its fingerprint. If FILE exists, the
command checks the key in it and prints that one's fingerprint; it never overwrites a file. It does
not need a running cluster.`,
		Example: `  starling data-key data.key`,
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			key, created, err := keyfile.Data.ReadOrCreate(args[0])
			if err != nil {
				return err
			}
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(struct {
					Fingerprint string `json:"fingerprint"`
					Created     bool   `json:"new_key"`
				}{keyfile.Fingerprint(key), created})
			}
			if created {
				env.Notef("Saved a new key to %s. A node's files cannot be read without it, so keep a copy.", args[0])
			}
			fmt.Fprintln(env.Stdout, keyfile.Fingerprint(key))
			return nil
		},
	}
}
