package devcmd

import (
	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// Commands returns the dev and tour commands. The tour calls execute to run the commands that it
// demonstrates.
func Commands(env *cmdenv.Env, execute Executor) []*cobra.Command {
	return []*cobra.Command{
		devCommand(env),
		tourCommand(env, execute),
	}
}
