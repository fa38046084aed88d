package cli

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// maxHelpWidth is the maximum width of a line of help.
const maxHelpWidth = 120

// shortHelpEntries shortens help that would not fit on one screen. It maps a command to its most
// used subcommands or flags. On a terminal, help describes only these and lists the rest by name.
// Help written to a pipe or file describes everything, one command or flag per line.
var shortHelpEntries = map[string][]string{
	"starling": {
		"bucket", "cluster", "delete", "dev", "get", "server", "set", "status",
	},
	"starling bench":  {"bucket", "clients", "distribution", "duration", "help", "items", "rate", "workload"},
	"starling import": {"format", "help", "keep-siblings", "no-create", "partition-key", "sort-key", "state"},
	"starling server": {
		"bootstrap-expect", "client-addr", "cluster", "config", "dir", "gossip-addr", "help", "http-addr", "join",
		"log-level", "name", "peer-addr",
	},
	"starling doctor node": {
		"client-addr", "cluster", "config", "dir", "gossip-addr", "help", "http-addr", "peer-addr",
	},
}

// setHelpFunc sets the help layout for all commands: examples come first, and the global flags are
// summarized in one line.
func setHelpFunc(env *cmdenv.Env, root *cobra.Command) {
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		// The output is buffered, so a write error is reported when stdout is flushed.
		_, _ = io.WriteString(cmd.OutOrStdout(), helpText(cmd, env.IsTerminal(env.Out)))
	})
}

func helpText(cmd *cobra.Command, terminal bool) string {
	var b strings.Builder
	if cmd.HasExample() {
		b.WriteString("Examples:\n" + cmd.Example + "\n\n")
	}
	b.WriteString(strings.TrimSpace(cmp.Or(cmd.Long, cmd.Short)) + "\n\nUsage:\n")
	if cmd.Runnable() {
		b.WriteString("  " + cmd.UseLine() + "\n")
	}
	if cmd.HasAvailableSubCommands() {
		b.WriteString("  " + cmd.CommandPath() + " [command]\n\n" + commandsHelp(cmd, terminal))
	}
	if cmd.HasAvailableLocalFlags() {
		b.WriteString("\n" + flagsHelp(cmd, terminal))
	}
	if cmd.HasAvailableInheritedFlags() {
		honored, _ := splitGlobalFlags(cmd)
		b.WriteString(wrapText("Global flags: " + flagNames(honored) + " (see starling --help)"))
	}
	return b.String()
}

// isListedByNameOnly reports whether the help of cmd lists the given subcommand or flag by name
// only, without a description. See shortHelpEntries.
func isListedByNameOnly(cmd *cobra.Command, terminal bool, name string) bool {
	names, ok := shortHelpEntries[cmd.CommandPath()]
	return terminal && ok && !slices.Contains(names, name)
}

func commandsHelp(cmd *cobra.Command, terminal bool) string {
	text := "Available Commands:\n"
	var others []string
	for _, sub := range cmd.Commands() {
		switch {
		case !sub.IsAvailableCommand() && sub.Name() != "help":
		case isListedByNameOnly(cmd, terminal, sub.Name()):
			others = append(others, sub.Name())
		default:
			text += "  " + sub.Name() + strings.Repeat(" ", sub.NamePadding()-len(sub.Name())+1) + sub.Short + "\n"
		}
	}
	if len(others) > 0 {
		text += wrapText("More commands: " + strings.Join(others, ", "))
	}
	return text
}

func flagsHelp(cmd *cobra.Command, terminal bool) string {
	if !terminal {
		return "Flags:\n" + cmd.LocalFlags().FlagUsages()
	}
	described, others := pflag.NewFlagSet("", pflag.ContinueOnError), pflag.NewFlagSet("", pflag.ContinueOnError)
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if cmd.HasParent() && isListedByNameOnly(cmd, terminal, f.Name) {
			others.AddFlag(f)
		} else {
			described.AddFlag(f)
		}
	})
	text := "Flags:\n" + described.FlagUsagesWrapped(maxHelpWidth)
	if others.HasFlags() {
		text += wrapText("More flags: " + flagNames(others) + " (details: " + cmd.CommandPath() + " --help | less)")
	}
	return text
}

func flagNames(flags *pflag.FlagSet) string {
	var names []string
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Shorthand != "" {
			names = append(names, "-"+f.Shorthand+"/--"+f.Name)
		} else {
			names = append(names, "--"+f.Name)
		}
	})
	return strings.Join(names, ", ")
}

// wrapText wraps text at maxHelpWidth and indents the continuation lines.
func wrapText(text string) string {
	var b strings.Builder
	column := 0
	for word := range strings.FieldsSeq(text) {
		switch {
		case column+1+len(word) > maxHelpWidth:
			b.WriteString("\n  ")
			column = 2
		case column > 0:
			b.WriteByte(' ')
			column++
		}
		b.WriteString(word)
		column += len(word)
	}
	return b.String() + "\n"
}
