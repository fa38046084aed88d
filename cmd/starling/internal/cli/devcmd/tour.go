package devcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/tools/spawn"
)

const (
	// tourNodes is the size of the tour's cluster: three owners and two fallbacks for each key.
	tourNodes = 5
	// tourTimeout limits how long the tour waits for the cluster to reach an expected state. That
	// takes a second or two on an idle machine.
	tourTimeout = time.Minute
	// tourPause is the default pause between steps on a terminal.
	tourPause = 2 * time.Second
)

type tourFlags struct {
	pause    time.Duration
	keepData bool
	dir      string
}

// Executor runs a command line in the given environment and returns its error.
type Executor func(ctx context.Context, env *cmdenv.Env, args []string) error

func tourCommand(env *cmdenv.Env, execute Executor) *cobra.Command {
	var f tourFlags
	cmd := &cobra.Command{
		Use:   "tour",
		Short: "Take a 30-second guided tour on a temporary cluster",
		Long: `Take a 30-second guided tour of quorum writes, a node failure, sloppy quorums, hinted handoff,
conflict resolution and a network partition. The tour starts five servers on this machine, shows
each command with its output, and verifies the result of every step.

The servers stop when the tour ends, and their data is deleted unless you pass --keep. If a step
fails, the reason is printed to stderr and the exit code is 9.`,
		Example: `  starling tour
  starling tour --pause 5s
  starling tour --keep --dir ./tour`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.pause < 0 {
				return cmdenv.Usagef("invalid --pause %v: must not be negative", f.pause)
			}
			if !cmd.Flags().Changed("pause") && env.IsTerminal(env.Out) {
				f.pause = tourPause
			}
			return runTour(cmd.Context(), env, f, execute)
		},
	}
	flags := cmd.Flags()
	flags.DurationVar(&f.pause, "pause", 0,
		"how long to pause between steps (default 2s on a terminal, otherwise no pause)")
	flags.BoolVar(&f.keepData, "keep", false, "keep the servers' data and logs after the tour")
	flags.StringVar(&f.dir, "dir", "", "new or empty directory for data and logs (default: a temporary directory)")
	return cmd
}

func runTour(ctx context.Context, env *cmdenv.Env, f tourFlags, execute Executor) (err error) {
	dir, cleanup, err := createTourDir(f.dir)
	if err != nil {
		return err
	}
	// Closing the terminal (SIGHUP) or the pager (SIGPIPE) must not kill this process, because the
	// tour still has to stop its servers and delete their data.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP)
	defer stop()
	signal.Ignore(syscall.SIGPIPE)
	defer signal.Reset(syscall.SIGPIPE)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	cluster, err := newTourCluster(dir, fail)
	if err != nil {
		return errors.Join(err, cleanup())
	}
	defer func() {
		stopTourCluster(cluster, f.keepData)
		if f.keepData {
			env.Notef("The servers have stopped. Their data and logs are in %s.", dir)
			return
		}
		err = errors.Join(err, cleanup())
	}()
	t := &tour{env: env, execute: execute, cluster: cluster, pause: f.pause, entryNode: cluster.Servers[0]}
	return t.run(ctx)
}

// createTourDir creates the tour's directory and returns a cleanup function. An existing directory
// must be empty, because the cleanup deletes its contents.
func createTourDir(dir string) (path string, cleanup func() error, err error) {
	if dir == "" {
		path, err = os.MkdirTemp("", "starling-tour-")
		return path, func() error { return os.RemoveAll(path) }, err
	}
	if path, err = filepath.Abs(dir); err != nil {
		return "", nil, err
	}
	if err = os.Mkdir(path, 0o700); err == nil {
		return path, func() error { return os.RemoveAll(path) }, nil
	}
	if !errors.Is(err, os.ErrExist) {
		return "", nil, fmt.Errorf("--dir: %w", err)
	}
	entries, err := os.ReadDir(path)
	if err == nil && len(entries) > 0 {
		return "", nil, cmdenv.Usagef("--dir %s is not empty, and the tour would delete its contents; "+
			"choose another directory", dir)
	}
	return path, func() error { return removeEntries(path) }, err
}

func removeEntries(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
	}
	return err
}

// tour is one run of the guided tour on a temporary cluster.
type tour struct {
	env     *cmdenv.Env
	execute Executor
	cluster *spawn.Cluster
	pause   time.Duration
	// entryNode is the node that receives all commands. The tour never kills it.
	entryNode *spawn.Server
	tourState
}

// tourStep is one step of the tour. run performs the step and verifies the result.
type tourStep struct {
	title string
	run   func(context.Context) error
}

// run executes the steps until one fails or ctx is done.
func (t *tour) run(ctx context.Context) error {
	began := time.Now()
	paused := time.Duration(0)
	steps := t.steps()
	for i, step := range steps {
		if i > 0 {
			paused += t.pause
			workers.Sleep(ctx, t.pause)
		}
		t.print("\n" + t.env.Colorize(cmdenv.Bold, fmt.Sprintf("%d. %s", i+1, step.title)) + "\n")
		if err := t.runStep(ctx, step); err != nil {
			return t.stepError(ctx, i+1, step, err)
		}
	}
	took := fmt.Sprintf("%.1f s", (time.Since(began) - paused).Seconds())
	if paused > 0 {
		took += ", excluding pauses"
	}
	t.print(fmt.Sprintf("\nAll %d steps passed in %s. To explore on your own:\n\n"+
		"  starling dev       run a local cluster until you press Ctrl-C\n  starling --help    list all commands\n\n",
		len(steps), took))
	return t.env.Stdout.Flush()
}

// runStep executes one step. ctx is canceled if a server exits unexpectedly or the user interrupts
// the tour. runStep then returns the cause of the cancellation instead of the step's error.
func (t *tour) runStep(ctx context.Context, step tourStep) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	err := step.run(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return errors.Join(err, t.env.Stdout.Flush())
}

// stepError returns the error for a step that was interrupted or failed.
func (t *tour) stepError(ctx context.Context, number int, step tourStep, err error) error {
	if ctx.Err() != nil && !errors.As(err, new(*serverExitError)) || errors.Is(err, syscall.EPIPE) {
		return fmt.Errorf("tour interrupted in step %d (%s)", number, step.title)
	}
	return cmdenv.WithExitCode(fmt.Errorf("tour: step %d (%s) failed: %w", number, step.title, err),
		cmdenv.ExitCheckFailed)
}

// print writes and flushes text, so that the user can follow the tour as it runs.
func (t *tour) print(text string) {
	_, _ = t.env.Stdout.WriteString(text) // Stdout remembers a write error
	_ = t.env.Stdout.Flush()              // the Flush in runStep returns any error
}

func (t *tour) narrate(format string, args ...any) {
	t.print("\n" + fmt.Sprintf(format, args...) + "\n")
}

// printVerified prints a statement that the tour has verified.
func (t *tour) printVerified(format string, args ...any) {
	t.print(t.env.Colorize(cmdenv.Green, "verified:") + " " + fmt.Sprintf(format, args...) + "\n")
}

// printCommand prints a command after a shell prompt.
func (t *tour) printCommand(command string) {
	t.print("\n" + t.env.Colorize(cmdenv.Cyan, "$ "+command) + "\n")
}

// runCommand runs a command line in this process, prints the command and its output, and returns
// the cluster's response.
func (t *tour) runCommand(ctx context.Context, words ...string) (any, error) {
	words = append(words, "--addr", t.entryNode.Client)
	t.printCommand(commandLine(words))
	var output bytes.Buffer
	env := cmdenv.New(cmdenv.Streams{
		In: strings.NewReader(""), Out: &output, Err: &output, Environ: t.env.Environ,
		IsTerminal: func(io.Writer) bool { return t.env.IsTerminal(t.env.Out) }, HumanReadable: true,
	})
	err := t.execute(ctx, env, words)
	t.print(output.String())
	return env.CommandResponse, err
}

// commandLine formats a starling command with shell quoting.
func commandLine(words []string) string {
	line := "starling"
	for _, word := range words {
		line += " " + render.ShellQuote([]byte(word))
	}
	return line
}
