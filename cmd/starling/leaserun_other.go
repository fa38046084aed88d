//go:build !unix

package main

import "github.com/spf13/cobra"

func runHelper([]string) bool { return false }

// leaseRunCommand needs process groups.
func (a *app) leaseRunCommand() *cobra.Command {
	return &cobra.Command{
		Use: "run", Short: "Run a command while you have a lease", Long: "Run a command while you have a lease. This system does not support it.",
		Example: "  starling lease acquire nightly", RunE: func(*cobra.Command, []string) error { return misused("lease run: not supported on this system") },
	}
}
