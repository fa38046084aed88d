package cli

import (
	"context"
	"fmt"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/benchcmd"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// completionTimeout limits how long a shell completion waits for the cluster, because the user's
// shell is blocked in the meantime.
const completionTimeout = time.Second

// completeChoices returns a completion function that offers a fixed list of values. Each entry may
// have a description after a tab.
func completeChoices(all ...cobra.Completion) cobra.CompletionFunc {
	return cobra.FixedCompletions(all, cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveKeepOrder)
}

func completeFiles(*cobra.Command, []string, string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveDefault
}

func completeDirectories(*cobra.Command, []string, string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveFilterDirs
}

// completeByPosition returns a completion function that completes the i-th positional argument with
// functions[i]. Further arguments get no completions.
func completeByPosition(functions ...cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, toComplete string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) < len(functions) {
			return functions[len(args)](cmd, args, toComplete)
		}
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
}

// addCompletion sets up completion of flags and arguments for all commands, adds the completion
// command, and enables suggestions for misspelled names. A flag's completion function is chosen by
// the flag's name alone, because a name has the same meaning in every command.
func addCompletion(env *cmdenv.Env, root *cobra.Command) {
	remote := remoteCompleter{env}
	levels := completeChoices("one\t1 replica", "two\t2 replicas", "three\t3 replicas",
		"quorum\ta majority of the replicas", "all\tall replicas",
		"local_one\t1 replica in the local datacenter", "local_quorum\ta majority in the local datacenter",
		"each_quorum\ta majority in each datacenter")
	flags := map[string]cobra.CompletionFunc{
		"read": levels, "write": levels, "consistency": levels,
		"durability": completeChoices("sync\tacknowledge after fsync",
			"memory\tacknowledge before fsync; a crash may lose the write"),
		"conflict": completeChoices("siblings\tkeep concurrent writes as siblings",
			"lww\tlast write wins", "linearizable\torder writes by consensus",
			"merge\tsets and maps", "counter\tcounters"),
		"ttl": completeChoices("10m\tten minutes", "24h\tone day", cmdflag.NoTTL+"\tnever expire"),
		"output": completeChoices("table\thuman-readable output", "json\tmachine-readable output",
			"raw\tdata only, without formatting"),
		"siblings": completeChoices(cmdflag.SiblingsModeError+"\tskip the item and exit with an error",
			cmdflag.SiblingsModeLatest+"\tthe most recent sibling", cmdflag.SiblingsModeAll+"\tall siblings"),
		"hedge": completeChoices("auto\tchoose the hedging delay from recent read latency",
			"off\tdisable hedged reads"),
		"fault": completeChoices("pause\tstop responding on all ports",
			"isolate\tcut the node's network links to its peers", "kill\tterminate the node to simulate a crash"),
		"log-level":  completeChoices("debug", "info", "warn", "error"),
		"log-format": completeChoices("text", "json"),
		"workload":   completeChoices(benchcmd.WorkloadCompletions()...),
		"distribution": completeChoices("zipfian\tfavor a few hot items", "uniform\tchoose all items equally often",
			"latest\tfavor the newest items"),
		"bucket":         remote.completeBuckets,
		"dir":            completeDirectories,
		"file":           completeFiles,
		"state":          completeFiles,
		"temp-dir":       completeDirectories,
		"archive":        completeDirectories,
		"archive-key":    completeFiles,
		"key":            completeFiles,
		"credentials":    completeFiles,
		"token-file":     completeFiles,
		"to-credentials": completeFiles,
		"archive-ca":     completeFiles,
		"to-archive-ca":  completeFiles,
		"config": cobra.FixedCompletions([]cobra.Completion{"yaml", "yml"},
			cobra.ShellCompDirectiveFilterFileExt),
	}
	for _, prefix := range []string{"", "to-", "archive-"} {
		flags[prefix+"credentials-source"] = completeChoices(store.SourceStatic, store.SourceWebIdentity,
			store.SourceContainer, store.SourceInstance)
	}
	arguments := map[string]cobra.CompletionFunc{
		"starling query":            completeByPosition(remote.completeBuckets),
		"starling scan":             completeByPosition(remote.completeBuckets),
		"starling watch":            completeByPosition(remote.completeBuckets),
		"starling export":           completeByPosition(remote.completeBuckets),
		"starling import":           completeByPosition(remote.completeBuckets, completeFiles),
		"starling txn write":        completeByPosition(completeFiles),
		"starling txn get":          completeByPosition(completeFiles),
		"starling bucket alter":     completeByPosition(remote.completeBuckets),
		"starling bucket show":      completeByPosition(remote.completeBuckets),
		"starling bucket drop":      completeByPosition(remote.completeBuckets),
		"starling restore":          completeByPosition(remote.completeBuckets),
		"starling drill restore":    completeByPosition(remote.completeBuckets),
		"starling backup init":      completeByPosition(completeDirectories),
		"starling backup verify":    completeByPosition(completeDirectories),
		"starling backup keep":      completeByPosition(completeDirectories),
		"starling backup prune":     completeByPosition(completeDirectories),
		"starling backup copy":      completeByPosition(completeDirectories, completeDirectories),
		"starling repair":           completeByPosition(remote.completeBuckets),
		"starling verify":           completeByPosition(remote.completeBuckets),
		"starling cluster join":     remote.completeNodes,
		"starling cluster leave":    remote.completeNodes,
		"starling cluster skip":     remote.completeNodes,
		"starling cluster recover":  remote.completeNodes,
		"starling cluster remove":   remote.completeNodes,
		"starling cluster replace":  completeByPosition(remote.completeNodes, remote.completeNodes),
		"starling cluster weight":   completeByPosition(remote.completeNodes),
		"starling cluster zone":     completeByPosition(remote.completeNodes),
		"starling cluster replicas": completeByPosition(remote.completeBuckets),
		"starling cluster unstage":  remote.completeNodes,
		"starling task show":        completeByPosition(remote.completeTasks),
		"starling task wait":        completeByPosition(remote.completeTasks),
		"starling task cancel":      completeByPosition(remote.completeTasks),
		"starling man":              completeByPosition(completeDirectories),
	}
	root.CompletionOptions.SetDefaultShellCompDirective(cobra.ShellCompDirectiveNoFileComp)
	addFlags := func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if complete, ok := flags[f.Name]; ok {
				// Registration fails only if the flag is unknown or already has a completion
				// function.
				_ = cmd.RegisterFlagCompletionFunc(f.Name, complete)
			}
		})
	}
	addFlags(root)
	for _, cmd := range cmdflag.AllCommands(root)[1:] {
		addFlags(cmd)
		cmd.ValidArgsFunction = arguments[cmd.CommandPath()]
	}
	addCompletionCommand(root)
	addSuggestions(root)
}

// addCompletionCommand adds cobra's completion command and replaces its help text.
func addCompletionCommand(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	cmd, _, err := root.Find([]string{"completion"})
	if err != nil {
		return // this command tree has no completion command
	}
	cmd.Short = "Generate a shell completion script"
	cmd.Long = `Generate a script that lets your shell complete commands, flags and flag values. The script also
completes bucket and node names if the cluster responds within one second.`
	cmd.Example = `  source <(starling completion bash)`
	for _, sub := range cmd.Commands() {
		text, known := completionScriptHelp[sub.Name()]
		if !known {
			continue
		}
		sub.Short = "Generate the completion script for " + sub.Name()
		sub.Long = sub.Short + ".\n" + text.long +
			"\n\nThe first example enables completion in the current shell. The second installs it permanently."
		sub.Example = text.example
	}
}

// completionScriptHelp holds the requirements and installation examples for each shell.
var completionScriptHelp = map[string]struct{ long, example string }{
	"bash": {"The script requires the bash-completion package.", `  source <(starling completion bash)
  starling completion bash > /etc/bash_completion.d/starling`},
	"zsh": {"Completion must first be enabled in zsh: autoload -U compinit; compinit.", `  source <(starling completion zsh)
  starling completion zsh > "${fpath[1]}/_starling"`},
	"fish": {"The shell loads scripts in its completions directory automatically.", `  starling completion fish | source
  starling completion fish > ~/.config/fish/completions/starling.fish`},
	"powershell": {"Add the script to your profile to load it in every session.", `  starling completion powershell | Out-String | Invoke-Expression
  starling completion powershell >> $PROFILE`},
}

// remoteCompleter completes bucket names, node names and task IDs by querying the cluster.
type remoteCompleter struct{ env *cmdenv.Env }

// complete fetches completions from the cluster. On failure it returns no completions and stays
// silent, because an error message would garble the user's command line.
func (r remoteCompleter) complete(
	cmd *cobra.Command, fetch func(context.Context, *client.Client) ([]cobra.Completion, error),
) ([]cobra.Completion, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	c, err := r.env.Connect(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer func() { _ = c.Close() }() // Close never fails
	completions, err := fetch(ctx, c)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return completions, cobra.ShellCompDirectiveNoFileComp
}

func (r remoteCompleter) completeBuckets(
	cmd *cobra.Command, _ []string, _ string,
) ([]cobra.Completion, cobra.ShellCompDirective) {
	return r.complete(cmd, func(ctx context.Context, c *client.Client) (names []cobra.Completion, err error) {
		buckets, err := c.ListBuckets(ctx)
		for _, b := range buckets {
			if isCompletionSafe(b.Name) {
				names = append(names,
					cobra.CompletionWithDesc(b.Name,
						fmt.Sprintf("N=%d, %s", b.N, render.ConflictPolicyName(b.Conflict))))
			}
		}
		return names, err
	})
}

func (r remoteCompleter) completeNodes(
	cmd *cobra.Command, _ []string, _ string,
) ([]cobra.Completion, cobra.ShellCompDirective) {
	return r.complete(cmd, func(ctx context.Context, c *client.Client) (names []cobra.Completion, err error) {
		s, err := c.Status(ctx, client.LocalOnly())
		if err != nil {
			return nil, err
		}
		for _, n := range s.Nodes {
			description := humanize.Liveness(n.Liveness)
			if !n.Member {
				description += ", not a member"
			}
			if isCompletionSafe(n.Name) {
				names = append(names, cobra.CompletionWithDesc(n.Name, description))
			}
		}
		return names, nil
	})
}

func (r remoteCompleter) completeTasks(
	cmd *cobra.Command, _ []string, _ string,
) ([]cobra.Completion, cobra.ShellCompDirective) {
	ids, directive := r.complete(cmd, func(ctx context.Context, c *client.Client) (ids []cobra.Completion, err error) {
		tasks, err := c.Tasks(ctx)
		if err != nil {
			return nil, err
		}
		for _, t := range tasks.Tasks {
			ids = append(ids, cobra.CompletionWithDesc(t.ID, t.Kind+", "+t.State.String()))
		}
		return ids, nil
	})
	return ids, directive | cobra.ShellCompDirectiveKeepOrder
}

// isCompletionSafe reports whether name is safe in the completion protocol, which uses newlines and
// tabs as separators.
func isCompletionSafe(name string) bool {
	for _, r := range name {
		if !unicode.IsPrint(r) {
			return false
		}
	}
	return true
}
