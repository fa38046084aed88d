package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
)

// flagSynonyms maps flag names that users may guess, such as those of other databases, to the flags to suggest.
var flagSynonyms = map[string]string{
	"data": "dir", "data-dir": "dir", "data-directory": "dir", "datadir": "dir", "path": "dir",
	"listen": "client-addr", "port": "client-addr", "bind": "client-addr", "seed": "join",
	"seeds": "join", "peers": "join",
	"host": "addr", "endpoint": "addr", "endpoints": "addr", "format": "output", "json": "output",
	"base-interval": "full-backup-interval", "renew": "wipe-and-rejoin",
	"how": "fault", "for": "duration", "patience": "retry-timeout",
}

// commandSynonyms maps a Starling command to its names in other databases and shells.
var commandSynonyms = map[string][]string{
	"bucket": {"create", "drop", "tables", "use"},
	"delete": {"remove", "rm", "unlink"},
	"dev":    {"run", "start"},
	"export": {"dump"},
	"get":    {"exists", "mget", "ttl"},
	"health": {"ping"},
	"import": {"load"},
	"scan":   {"keys", "list", "ls"},
	"server": {"run", "serve", "start"},
	"set":    {"insert", "mset", "setex", "update"},
	"status": {"info", "members", "nodes"},
	"touch":  {"expire", "persist"},
}

// declaredArguments parses the usage line of cmd. It returns the names of the required arguments
// and the number of all arguments, including optional ones.
func declaredArguments(cmd *cobra.Command) (required []string, maxArgs int) {
	for _, word := range strings.Fields(cmd.Use)[1:] {
		if strings.HasPrefix(word, "[-") {
			break // only flags follow
		}
		if strings.HasPrefix(word, "-") {
			continue
		}
		if maxArgs++; !strings.HasPrefix(word, "[") {
			required = append(required, strings.TrimRight(word, ".,"))
		}
	}
	return required, maxArgs
}

// argCountError replaces cobra's error about the number of arguments with one that names the
// missing or extra argument. A usage error from the command's own validation is returned unchanged.
func argCountError(cmd *cobra.Command, args []string, err error) error {
	required, maxArgs := declaredArguments(cmd)
	switch {
	case errors.As(err, new(*cmdenv.UsageError)) || maxArgs == 0:
		return err
	case len(args) < len(required):
		return fmt.Errorf("%s is missing", required[len(args)])
	case len(args) > maxArgs:
		return fmt.Errorf("unexpected argument %q (%s)", args[maxArgs], extraArgumentAdvice(cmd))
	}
	return err
}

// extraArgumentAdvice returns the likely fixes for a command line with too many arguments.
func extraArgumentAdvice(cmd *cobra.Command) string {
	const quote = "quote arguments that contain spaces"
	bucket := cmd.Flags().Lookup("bucket")
	if bucket == nil || bucket.Changed || strings.Contains(cmd.Use, "BUCKET") {
		return quote
	}
	return "select a bucket with -b, and " + quote
}

// addSuggestions adds similarly spelled names to errors about unknown flags and subcommands. Cobra
// already does so for top-level commands.
func addSuggestions(root *cobra.Command) {
	report := root.FlagErrorFunc()
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		var unknown *pflag.NotExistError
		switch {
		case cmd.HasParent() && cmd.HasSubCommands() && cmd.Flags().NArg() > 0:
			err = unknownCommandError(cmd, cmd.Flags().Arg(0)) // the real mistake is a misspelled subcommand
		case errors.As(err, &unknown) && looksLikeArgument(unknown.GetSpecifiedShortnames()):
			err = fmt.Errorf("%w: put -- before an argument that starts with a dash", err)
		case errors.As(err, &unknown) && unknown.GetSpecifiedShortnames() == "":
			var flags []string
			cmd.Flags().VisitAll(func(f *pflag.Flag) { flags = append(flags, f.Name) })
			hint := didYouMean(unknown.GetSpecifiedName(), "--", flags)
			if equivalent := flagSynonyms[unknown.GetSpecifiedName()]; cmd.Flags().Lookup(equivalent) != nil {
				hint = ": did you mean --" + equivalent + "?"
			}
			err = fmt.Errorf("%w%s", err, hint)
		}
		return report(cmd, err)
	})
	for _, cmd := range root.Commands() {
		cmd.SuggestFor = append(cmd.SuggestFor, commandSynonyms[cmd.Name()]...)
	}
	for _, cmd := range cmdflag.AllCommands(root)[1:] {
		run := cmd.RunE
		if !cmd.HasSubCommands() {
			continue
		}
		cmd.Args = cobra.ArbitraryArgs
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return &cmdenv.UsageError{Err: unknownCommandError(cmd, args[0]), Command: cmd.CommandPath()}
			}
			if run == nil {
				return cmd.Help()
			}
			return run(cmd, args)
		}
	}
}

func unknownCommandError(cmd *cobra.Command, name string) error {
	var names []string
	for _, sub := range cmd.Commands() {
		names = append(names, sub.Name())
	}
	hint := didYouMean(name, "", names)
	for _, sub := range cmd.Commands() {
		if slices.Contains(sub.SuggestFor, name) {
			hint = ": did you mean " + sub.Name() + "?"
		}
	}
	if top, _, err := cmd.Root().Find([]string{name}); err == nil && top.Name() == name && hint == "" {
		hint = ": did you mean " + top.CommandPath() + "?"
	}
	return fmt.Errorf("unknown command %q for %q%s", name, cmd.CommandPath(), hint)
}

// didYouMean returns a "did you mean" suffix for an error message, or "" if it has no suggestion.
// typed is the user's input. A name is suggested if it resembles that input or starts with it.
// prefix, such as "--", is printed before each suggestion.
func didYouMean(typed, prefix string, names []string) string {
	// Cobra computes suggestions only for commands, so wrap each name in one.
	all := &cobra.Command{SuggestionsMinimumDistance: 2}
	for _, name := range names {
		all.AddCommand(&cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}})
	}
	suggestions := all.SuggestionsFor(typed)
	if len(suggestions) == 0 {
		return ""
	}
	return ": did you mean " + prefix + strings.Join(suggestions, " or "+prefix) + "?"
}

// looksLikeArgument reports whether an unknown flag is probably a positional argument that starts
// with a dash, such as -5 or -word. group is the text after the single dash. It is empty for a long
// flag such as --name.
func looksLikeArgument(group string) bool {
	return len(group) > 1 || group != "" && strings.Trim(group, "0123456789") == ""
}
