//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/history"
)

// Nonzero exit codes.
const (
	exitFailed    = 1 // the run could not be completed
	exitUsage     = 2
	exitViolation = 9 // a guarantee was violated
)

// Values of --target.
const (
	targetAuto      = "auto"
	targetProcesses = "processes"
	targetCompose   = "compose"
)

// errViolation is returned by a run that completed and found a violation.
var errViolation = errors.New("guarantees were violated")

// usageError reports an invalid command line.
type usageError struct{ error }

// Main runs the command line of scripts/chaos, and returns its exit code.
func Main() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return exitCode(rootCommand().ExecuteContext(ctx))
}

func exitCode(err error) int {
	var misuse usageError
	switch {
	case err == nil:
		return 0
	case errors.Is(err, errViolation):
		return exitViolation
	case errors.As(err, &misuse):
		return exitUsage
	default:
		return exitFailed
	}
}

// flags holds the command-line flags.
type flags struct {
	Options
	target          string
	nodes           int
	historyPath     string
	replayPath      string
	keepData        bool
	purgeTombstones bool
}

func rootCommand() *cobra.Command {
	var f flags
	cmd := &cobra.Command{
		Use:   "chaos",
		Short: "Inject faults into a cluster under load and check its guarantees",
		Long: `Start five servers, run a workload, and inject a fault every few seconds: kill -9, SIGSTOP,
symmetric and one-way network partitions, failed or slow fsyncs, full disks, or a full restart.
After the faults end, every item is read from all its owners and the recorded history is checked.

--target selects local processes, the containers of deploy/docker-compose.yml (without disk faults),
or both. With both, the containers run for a quarter of the duration if a container engine is available.

Exit codes: 0 no violations, 1 the run failed, 2 invalid usage, 9 a guarantee was violated.`,
		SilenceUsage: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return usageError{fmt.Errorf("unknown argument %q", args[0])}
			}
			if err := f.validate(); err != nil {
				return usageError{err}
			}
			f.Out = cmd.OutOrStdout()
			if f.replayPath != "" {
				return checkSavedHistory(f)
			}
			return runTargets(cmd.Context(), f)
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	fs := cmd.Flags()
	fs.DurationVar(&f.Duration, "duration", 2*time.Minute, "duration of the workload")
	fs.Uint64Var(&f.Seed, "seed", 1, "random seed; the same seed and duration produce the same fault schedule")
	fs.StringVar(&f.target, "target", targetAuto, "processes, compose, or auto (both, if possible)")
	fs.IntVar(&f.nodes, "nodes", 5, "number of processes; the compose cluster always has five nodes")
	fs.IntVar(&f.Sessions, "sessions", DefaultSessions, "number of concurrent clients")
	fs.DurationVar(&f.ThinkTime, "think", DefaultThinkTime, "mean pause of a client between two operations")
	fs.DurationVar(&f.MinFaultGap, "min-gap", DefaultMinFaultGap, "shortest time between two faults")
	fs.DurationVar(&f.MaxFaultGap, "max-gap", DefaultMaxFaultGap, "longest time between two faults")
	fs.BoolVar(&f.CorruptDisks, "spoil", false,
		"also roll back disks and corrupt records, which voids some guarantees (processes only)")
	fs.BoolVar(&f.purgeTombstones, "purge", false,
		"run anti-entropy every 10s, so that tombstones are purged (processes only)")
	fs.StringVar(&f.historyPath, "history", "",
		"save the history to this file (gzipped JSON Lines); a failed run always saves it")
	fs.StringVar(&f.replayPath, "replay-check", "", "check the history in this file instead of starting a run")
	fs.BoolVar(&f.keepData, "keep", false, "keep the nodes' data and logs")
	return cmd
}

func (f *flags) validate() error {
	switch {
	case f.target != targetAuto && f.target != targetProcesses && f.target != targetCompose:
		return fmt.Errorf("--target %q: must be %s, %s or %s", f.target, targetAuto, targetProcesses, targetCompose)
	case f.CorruptDisks && f.target == targetCompose:
		return errors.New("--spoil: container disks are not accessible, use --target processes")
	case f.purgeTombstones && f.target == targetCompose:
		return errors.New("--purge: containers have fixed settings, use --target processes")
	case f.Duration <= 0:
		return fmt.Errorf("--duration %v: must be positive", f.Duration)
	case f.nodes < 3 || f.nodes > 20:
		return fmt.Errorf("--nodes %d: must be 3 to 20", f.nodes)
	case f.Sessions < 1 || f.Sessions > 1000:
		return fmt.Errorf("--sessions %d: must be 1 to 1000", f.Sessions)
	case f.ThinkTime < 0:
		return fmt.Errorf("--think %v: must not be negative", f.ThinkTime)
	case f.MinFaultGap <= 0 || f.MaxFaultGap < f.MinFaultGap:
		return fmt.Errorf("--min-gap %v --max-gap %v: must be positive, in this order", f.MinFaultGap, f.MaxFaultGap)
	}
	return nil
}

// checkSavedHistory checks a saved history.
func checkSavedHistory(f flags) error {
	run, err := ReadHistoryFile(f.replayPath)
	if err != nil {
		return err
	}
	return reportVerdict(f, check.All(run))
}

func reportVerdict(f flags, violations []history.Violation) error {
	switch passed, err := PrintVerdict(f.Out, violations); {
	case err != nil:
		return err
	case !passed:
		return errViolation
	}
	return nil
}

// When both targets run, containers run for 1/composeDurationDivisor of the duration, but for at least
// minComposeDuration.
const (
	composeDurationDivisor = 4
	minComposeDuration     = 30 * time.Second
)

// runTargets runs the selected targets. Containers run even if the process run found a violation.
func runTargets(ctx context.Context, f flags) error {
	if f.target != targetAuto {
		return runTarget(ctx, f, f.target)
	}
	err := runTarget(ctx, f, targetProcesses)
	if err != nil && !errors.Is(err, errViolation) {
		return err
	}
	engineErr := CheckContainerEngine(ctx)
	if errors.Is(engineErr, context.DeadlineExceeded) {
		return errors.Join(err, engineErr)
	}
	if engineErr != nil {
		_, _ = fmt.Fprintf(f.Out, "skipped: containers: %v\n", engineErr) // best effort
		return err
	}
	f.Duration, f.historyPath, f.CorruptDisks = max(f.Duration/composeDurationDivisor, minComposeDuration), "", false
	return errors.Join(err, runTarget(ctx, f, targetCompose))
}

// runTarget injects faults into one target and checks the history.
func runTarget(ctx context.Context, f flags, target string) (err error) {
	dir, err := os.MkdirTemp("", "starling-chaos-")
	if err != nil {
		return err
	}
	keep := f.keepData
	defer func() {
		if keep {
			fmt.Fprintf(os.Stderr, "data and logs of the nodes are in %s\n", dir)
			return
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	_, _ = fmt.Fprintf(f.Out, "=== %s\n", target) // best effort
	var cluster Cluster
	switch {
	case target == targetCompose:
		cluster, err = StartCompose(ctx, dir)
	case f.purgeTombstones:
		cluster, err = StartProcesses(dir, f.nodes, "--repair-interval", "10s")
	default:
		cluster, err = StartProcesses(dir, f.nodes)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	history, violations, err := Run(ctx, cluster, f.Options)
	if err != nil {
		keep = keep || ctx.Err() == nil
		return err
	}
	path := f.historyPath
	if len(violations) > 0 {
		keep = true
		if path == "" {
			path = filepath.Join(dir, "history.jsonl.gz")
		}
	}
	if path != "" {
		if err := WriteHistoryFile(path, history); err != nil {
			return err
		}
		_, _ = fmt.Fprintf(f.Out, "the history is in %s\n", path) // best effort
	}
	return reportVerdict(f, violations)
}
