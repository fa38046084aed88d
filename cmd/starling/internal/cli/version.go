package cli

import (
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node"
)

func versionCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Show the version of this binary",
		Long: "Show the version of this binary, the commit it was built from, the Go version and the platform.\n" +
			"starling --version prints the same line.",
		Example: `  starling version
  starling version -o json`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			commit := cmdenv.Revision()
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(map[string]string{
					"version": node.Version, "commit": commit, "go": runtime.Version(),
					"platform": runtime.GOOS + "/" + runtime.GOARCH,
				})
			}
			_, err := env.Stdout.WriteString(versionLine(commit))
			return err
		},
	}
}

func versionLine(commit string) string {
	return fmt.Sprintf("starling %s (%s, %s, %s/%s)\n",
		node.Version, commit, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
