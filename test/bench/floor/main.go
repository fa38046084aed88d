// Command floor is a minimal quorum store that serves as a performance baseline. It also runs the
// workloads of `starling bench` against that store and other databases. scripts/bench interleaves
// it with Starling, so that ratios compare runs under the same conditions.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := rootCommand(os.Stdout).ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "floor:", err)
		os.Exit(1)
	}
}

func rootCommand(out io.Writer) *cobra.Command {
	root := &cobra.Command{
		Use: "floor", Short: "Minimal quorum store for use as a performance baseline", SilenceErrors: true, SilenceUsage: true,
	}
	root.SetOut(out)
	root.AddCommand(nodeCommand(), loadCommand(out))
	return root
}

func nodeCommand() *cobra.Command {
	var self int
	var addrs []string
	var dir string
	cmd := &cobra.Command{
		Use: "node", Short: "Run one of the three baseline nodes until SIGTERM", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(addrs) != numNodes || self < 0 || self >= numNodes {
				return fmt.Errorf("node %d of %d: want one of %d", self, len(addrs), numNodes)
			}
			return runNode(cmd.Context(), self, addrs, dir)
		},
	}
	f := cmd.Flags()
	f.IntVar(&self, "self", 0, "index of this node in --addrs")
	f.StringSliceVar(&addrs, "addrs", nil, "addresses of all nodes")
	f.StringVar(&dir, "dir", "", "directory of the data, which must be new")
	return cmd
}
