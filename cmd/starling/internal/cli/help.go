package cli

import (
	"cmp"
	"fmt"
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
// used flags. On a terminal, help describes only these and lists the rest by name.
// Help written to a pipe or file describes everything, one flag per line.
var shortHelpEntries = map[string][]string{
	"starling bench":  {"bucket", "clients", "distribution", "duration", "help", "items", "rate", "workload"},
	"starling export": {"archive", "at", "file", "force", "help", "key", "prefix", "resume", "siblings"},
	"starling import": {"format", "help", "no-create", "partition-key", "sort-key", "state"},
	"starling server": {
		"bootstrap-expect", "certs", "cluster", "config", "dir", "help", "host", "join", "name",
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

// isListedByNameOnly reports whether the help of cmd lists the given flag by name only, without a
// description. See shortHelpEntries.
func isListedByNameOnly(cmd *cobra.Command, terminal bool, name string) bool {
	names, ok := shortHelpEntries[cmd.CommandPath()]
	return terminal && ok && !slices.Contains(names, name)
}

// commandsHelp lists the subcommands of cmd. The top-level commands are grouped by topic. On a
// terminal, each group takes one line, so that the help fits on one screen.
func commandsHelp(cmd *cobra.Command, terminal bool) string {
	if cmd.HasParent() {
		return "Available Commands:\n" + describeCommands(cmd.Commands())
	}
	var sections []string
	for _, group := range commandGroups {
		if terminal {
			sections = append(sections, fmt.Sprintf("%-23s %s", group.heading(), strings.Join(group.names, ", ")))
		} else {
			sections = append(sections, group.heading()+"\n"+describeCommands(group.commands(cmd)))
		}
	}
	if terminal {
		sections = append(sections, "For descriptions, run starling COMMAND --help or starling --help | less.\n")
	}
	return strings.Join(sections, "\n")
}

// describeCommands returns one line for each visible command, with its name and summary.
func describeCommands(commands []*cobra.Command) string {
	var b strings.Builder
	for _, cmd := range commands {
		if cmd.IsAvailableCommand() || cmd.Name() == "help" {
			fmt.Fprintf(&b, "  %-*s %s\n", cmd.NamePadding(), cmd.Name(), cmd.Short)
		}
	}
	return b.String()
}

func flagsHelp(cmd *cobra.Command, terminal bool) string {
	if !terminal {
		return "Flags:\n" + flagUsages(cmd.LocalFlags(), 0)
	}
	described, others := pflag.NewFlagSet("", pflag.ContinueOnError), pflag.NewFlagSet("", pflag.ContinueOnError)
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if isListedByNameOnly(cmd, terminal, f.Name) {
			others.AddFlag(f)
		} else {
			described.AddFlag(f)
		}
	})
	text := "Flags:\n" + flagUsages(described, maxHelpWidth)
	if others.HasFlags() {
		text += wrapText("More flags: " + flagNames(others) + " (details: " + cmd.CommandPath() + " --help | less)")
	}
	return text
}

// flagUsages describes flags in the given width, or without wrapping if it is 0. pflag would append "[=true|false]"
// to every switch, which widens the first column until the help of common commands no longer fits on a screen.
func flagUsages(flags *pflag.FlagSet, width int) string {
	plain := pflag.NewFlagSet("", pflag.ContinueOnError)
	plain.SortFlags = flags.SortFlags
	flags.VisitAll(func(f *pflag.Flag) {
		shown := *f
		if f.Value.Type() == "bool" {
			shown.Value = struct{ pflag.Value }{f.Value} // hides the method IsBoolFlag
		}
		plain.AddFlag(&shown)
	})
	return plain.FlagUsagesWrapped(width)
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
