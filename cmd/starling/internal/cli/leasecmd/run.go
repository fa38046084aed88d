//go:build unix

package leasecmd

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/lease"
)

// starling lease run supervises its command with three processes (see docs/develop/leases.md):
//
//   - The wrapper (job.go) is the lease run process itself. It renews the lease, forwards signals
//     to the command, and exits with the command's status.
//   - The guard (guard.go) is the command's parent. It kills the command and its descendants
//     if the lease is not renewed in time, even if the wrapper was stopped or killed. If the guard
//     dies, the wrapper kills them.
//   - The witness (witness.go) tells the wrapper which signals the command has already received.

// MaybeRunHelper checks whether lease run started this process as a helper (see guard and
// signalWitness). If so, it runs the helper to completion and returns true.
func MaybeRunHelper(args []string) bool {
	switch {
	case len(args) > 1 && args[0] == guardSubcommand:
		runGuard(args[1:])
	case len(args) == 1 && args[0] == witnessSubcommand:
		runWitness()
	default:
		return false
	}
	return true
}

func leaseRunCommand(env *cmdenv.Env) *cobra.Command {
	var f leaseFlags
	cmd := &cobra.Command{
		Use:   "run NAME -- COMMAND [ARG...]",
		Short: "Run a command while holding a lease",
		Long: `Acquire a lease, run a command while renewing the lease, and release the lease when the command
exits. Use this as a distributed lock or for leader election. The command receives the fencing token
in STARLING_LEASE_TOKEN. When the command exits, any processes that it left running are killed.

If the lease cannot be renewed, the command and its descendants receive SIGTERM two thirds of the
way through the TTL, and SIGKILL before another client can acquire the lease. The lease is not
renewed while the command is suspended (Ctrl-Z). The terminal, file descriptors and signals behave
as if you had run the command directly.

The exit code is that of the command, or 7 if another client holds the lease or the lease was lost.`,
		Example: `  starling lease run nightly -- ./backup.sh --all
  starling lease run leader --ttl 5s --wait 24h -- ./scheduler`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) < 2 || cmd.ArgsLenAtDash() != 1 {
				return errors.New("expected NAME -- COMMAND [ARG...]")
			}
			return nil
		},
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			if _, err := exec.LookPath(args[1]); err != nil {
				return cmdenv.Usagef("%w", err)
			}
			return runWithLease(ctx, env, c, &f, args[0], args[1:])
		}),
	}
	f.addAcquireFlags(cmd)
	return cmd
}

func runWithLease(
	ctx context.Context, env *cmdenv.Env, c *client.Client, f *leaseFlags, name string, command []string,
) error {
	j := job{ttl: f.ttl}
	waitCtx, cancel, opts := f.acquireOptions(ctx)
	defer cancel()
	held, err := lease.Acquire(waitCtx, c, name, append(opts, lease.OnExtended(j.setLeaseExpiry))...)
	if err != nil {
		return err
	}
	j.catchSignals()
	if ctx.Err() != nil { // a signal arrived before catchSignals
		j.stopCatchingSignals()
		return errors.Join(ctx.Err(), held.Release())
	}
	_ = env.Stdout.Flush() // nothing was written yet
	err = j.run(held.Context().Done(), command, append(env.Environ, "STARLING_LEASE_TOKEN="+humanize.Hex(held.Token())))
	j.stopCatchingSignals()
	lost := context.Cause(held.Context())
	if len(j.unkilledPIDs) > 0 {
		env.Notef("Failed to kill these processes started by the command: %v", j.unkilledPIDs)
	}
	if releaseErr := held.Release(); releaseErr != nil {
		env.Notef("Failed to release the lease; it will expire when its TTL runs out: %v", releaseErr)
	}
	if err != nil {
		return err
	}
	return j.outcome(name, lost)
}

// outcome returns the result of lease run for a job that has ended. lost is the reason why the lease with
// the given name ended early, or nil.
func (j *job) outcome(name string, lost error) error {
	switch {
	case lost != nil:
		return fmt.Errorf("the command was killed: %w", lost)
	case j.renewalMissed:
		return fmt.Errorf("the command was terminated: %w: %q could not be renewed in time", lease.ErrLost, name)
	case j.startFailure != "":
		return errors.New(j.startFailure)
	case !j.commandEnded:
		return errors.New("the command was killed because the guard process that supervised it exited unexpectedly")
	case len(j.unkilledPIDs) > 0 && j.waitStatus.ExitStatus() == cmdenv.ExitOK:
		return errors.New("the command succeeded, but processes that it started still run without the lease; stop them")
	}
	return propagateExitStatus(j.waitStatus, j.terminal != nil)
}

// propagateExitStatus returns an error that makes lease run exit with the command's exit code. If a
// signal killed the command, the code is 128 plus the signal number. SIGINT on a terminal is an
// exception: a shell aborts a script on Ctrl+C only if its child died of SIGINT, so this process
// then kills itself with that signal.
func propagateExitStatus(status syscall.WaitStatus, onTerminal bool) error {
	switch {
	case status.Signaled():
		if onTerminal && status.Signal() == syscall.SIGINT {
			dieBySignal(syscall.SIGINT)
		}
		return &cmdenv.SilentError{Code: 128 + int(status.Signal())} // the code that a shell would report
	case status.ExitStatus() != cmdenv.ExitOK:
		return &cmdenv.SilentError{Code: status.ExitStatus()}
	}
	return nil
}
