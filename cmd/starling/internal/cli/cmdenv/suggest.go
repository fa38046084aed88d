package cmdenv

import (
	"cmp"
	"slices"

	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// ConnectionFlags returns the flags that another command needs to reach the same cluster as the same user.
// Each name and each value is one element, and is not quoted.
func (env *Env) ConnectionFlags() (flags []string) {
	add := func(name, value, inherited string) {
		if value != inherited {
			flags = append(flags, name, value)
		}
	}
	add("--addr", env.Addr, cmp.Or(env.Getenv("STARLING_ADDR"), DefaultAddr))
	add("--cert-dir", env.CertDir, env.Getenv("STARLING_CERT_DIR"))
	add("--token-file", env.TokenFile, env.Getenv("STARLING_TOKEN_FILE"))
	return flags
}

// Suggest returns a command for the same cluster on a new, indented line. The user can paste it into a shell.
// verb is the subcommand, arg its argument or "", and each flag name and value is one element of flags.
func (env *Env) Suggest(verb, arg string, flags ...string) string {
	var args []string
	if arg != "" {
		args = []string{arg}
	}
	return "\n  " + shellquote.Command("starling "+verb, args, slices.Concat(env.ConnectionFlags(), flags)...)
}
