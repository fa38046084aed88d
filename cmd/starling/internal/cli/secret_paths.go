package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/base/keyfile"
)

// secretPathFlags lists the flags that take the path of a key, a token, certificates or credentials. A node's
// settings have a check of their own.
var secretPathFlags = []string{"cert-dir", "token-file", "credentials", "to-credentials", "archive-ca", "to-archive-ca"}

func takesSecretPath(cmd *cobra.Command, flag string) bool {
	switch flag {
	case "key": // elsewhere, it is the key of an item
		return cmd.Flags().Lookup("credentials") != nil
	case "dir":
		return strings.HasPrefix(cmd.CommandPath(), "starling cert ")
	}
	return slices.Contains(secretPathFlags, flag)
}

// checkSecretPaths refuses a secret that was given in place of its path, before an error can quote it.
func checkSecretPaths(cmd *cobra.Command) (err error) {
	_, unused := splitGlobalFlags(cmd)
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !takesSecretPath(cmd, f.Name) || slices.Contains(unused, f) {
			return
		}
		if cause := keyfile.CheckPath(f.Value.String()); cause != nil {
			err = cmdenv.Usagef("--%s: %w", f.Name, cause)
		}
	})
	return err
}
