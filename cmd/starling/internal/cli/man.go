package cli

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node"
)

func manCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "man DIR",
		Short: "Generate man pages for all commands",
		Long: `Generate a man page for starling and for each of its commands in DIR, creating the directory if
necessary. The pages have the same content as --help. They carry today's date unless
SOURCE_DATE_EPOCH is set, which makes the output reproducible.`,
		Example: `  starling man /usr/local/share/man/man1
  starling man ./man && man ./man/starling-put.1`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return writeManPages(env, args[0])
		},
	}
}

// writeManPages writes the man pages to dir. It builds the command tree without environment
// variables, so that the current user's settings do not appear as flag defaults.
func writeManPages(env *cmdenv.Env, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("man: %w", err)
	}
	bare := env.Streams
	bare.Environ = nil
	root := rootCommand(cmdenv.New(bare))
	root.DisableAutoGenTag = true
	header := &doc.GenManHeader{Section: "1", Source: "Starling " + node.Version, Manual: "Starling"}
	if err := doc.GenManTree(root, header, dir); err != nil {
		return fmt.Errorf("man: %w", err)
	}
	env.Notef("Wrote man pages to %s.", dir)
	return nil
}
