//go:build !unix

package leasecmd

import (
	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// MaybeRunHelper reports false, because this platform has no helper processes.
func MaybeRunHelper([]string) bool { return false }

// leaseRunCommand returns a stub, because lease run requires Unix process groups.
func leaseRunCommand(*cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use: "run", Short: "Run a command while holding a lease",
		Long:    "Run a command while holding a lease. This command is not supported on this operating system.",
		Example: "  starling lease acquire nightly", RunE: func(*cobra.Command, []string) error {
			return cmdenv.Usagef("lease run: not supported on this system")
		},
	}
}
