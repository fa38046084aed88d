package kubecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/bucketcmd"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
)

// Executor runs a command line in the given environment and returns its error.
type Executor func(ctx context.Context, env *cmdenv.Env, args []string) error

// repeatableCommands are the commands that provision runs. Each line runs again after a failure and in
// every upgrade, so a command must be idempotent. It also must not print a secret into the Job's log.
// deploy/helm/templates/provision.yaml has the same list.
var repeatableCommands = []string{
	"bucket create", "bucket alter", "bucket defaults", "bucket limit", "index create", "user grant", "user quota",
}

const provisionRetryInterval = 2 * time.Second

func provisionCommand(env *cmdenv.Env, execute Executor) *cobra.Command {
	var members int
	cmd := &cobra.Command{
		Use:   "provision LINE...",
		Short: "Create the buckets, indexes and grants that a release declares",
		Long: `Run each LINE as a starling command, in order, and stop at the first error. A line starts with
bucket create, bucket alter, bucket defaults, bucket limit, index create, user grant or user quota.
Single or double quotes keep spaces in an argument. No other character is special.

A bucket that already exists is left unchanged. It causes an error if it has another conflict policy,
and a warning if other settings differ. A line is retried for as long as the cluster is unreachable or
not ready for it. The command connects with STARLING_ADDR and STARLING_CERT_DIR.

A new cluster whose archive holds only other clusters may be meant to restore one of them, which the
first write of an application would prevent. The command then creates nothing, and waits until
starling restore --all has finished or starling backup enable has run. It also waits while the nodes
have an archive that they cannot read.`,
		Example: `  starling kubernetes provision 'bucket create carts' 'user grant app read write --bucket carts'`,
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, lines []string) error {
			commands := make([][]string, len(lines))
			for i, line := range lines {
				var err error
				if commands[i], err = parseProvisionLine(line); err != nil {
					return cmdenv.Usagef("line %d (%s): %w", i+1, line, err)
				}
			}
			p := provisioner{env: env, execute: execute, log: retrylog.New(slog.New(slog.NewTextHandler(env.Err, nil)))}
			if err := p.retry(cmd.Context(), func() error { return p.checkMembers(cmd.Context(), members) }); err != nil {
				return err
			}
			if err := p.retry(cmd.Context(), func() error { return p.checkNoRecovery(cmd.Context()) }); err != nil {
				return err
			}
			for i, args := range commands {
				env.Notef("starling %s", lines[i])
				if err := p.retry(cmd.Context(), func() error { return p.run(cmd.Context(), args) }); err != nil {
					return fmt.Errorf("line %d (%s): %w", i+1, lines[i], err)
				}
			}
			return nil
		},
	}
	cmd.Flags().IntVar(&members, "members", 1, "first wait until the cluster has this many members, up or down")
	return cmd
}

// parseProvisionLine returns the arguments of a line, which must be one of repeatableCommands.
func parseProvisionLine(line string) ([]string, error) {
	args, err := splitWords(line)
	if err == nil && (len(args) < 2 || !slices.Contains(repeatableCommands, args[0]+" "+args[1])) {
		err = fmt.Errorf("the line must start with one of: %s", strings.Join(repeatableCommands, ", "))
	}
	return args, err
}

// splitWords splits a line at the white space outside quotes, and removes the quotes.
func splitWords(line string) (words []string, err error) {
	var word strings.Builder
	var quote rune // the quote that is open, or 0
	inWord := false
	for _, r := range line + " " {
		switch {
		case quote != 0 && r == quote:
			quote = 0
		case quote == 0 && (r == '\'' || r == '"'):
			quote, inWord = r, true
		case quote != 0 || !unicode.IsSpace(r):
			word.WriteRune(r)
			inWord = true
		case inWord:
			words, inWord = append(words, word.String()), false
			word.Reset()
		}
	}
	if quote != 0 {
		return nil, fmt.Errorf("the quote %c is not closed", quote)
	}
	return words, nil
}

type provisioner struct {
	env     *cmdenv.Env
	execute Executor
	log     *slog.Logger
}

// checkMembers fails while the cluster has fewer than want members. A bucket's default replication factor
// is limited by the number of members, so a bucket that was created before the release's other nodes had
// joined would keep too few replicas.
func (p *provisioner) checkMembers(ctx context.Context, want int) error {
	return p.env.WithClient(ctx, func(c *client.Client) error {
		ring, err := c.Ring(ctx)
		if err != nil {
			return err
		}
		members := 0
		if ring.Epoch != nil {
			members = len(ring.Epoch.Base.Members())
		}
		if members < want {
			return fmt.Errorf("the cluster has %d of %d members", members, want)
		}
		return nil
	})
}

// checkNoRecovery fails with a *recoveryError while the cluster may await a restore. The provisioned buckets and
// grants would let running applications read empty buckets, and their first write would block the restore.
func (p *provisioner) checkNoRecovery(ctx context.Context) error {
	return p.env.WithClient(ctx, func(c *client.Client) error {
		pending, err := c.FindPendingRecovery(ctx)
		if pending == nil {
			return err
		}
		return &recoveryError{*pending}
	})
}

// recoveryError explains why provision waits, and what the operator can do.
type recoveryError struct{ client.PendingRecovery }

func (e *recoveryError) Error() string {
	restore := "starling restore --all --enable-backups --apply"
	if len(e.Clusters) > 1 {
		restore += " --cluster ID"
	}
	switch {
	case e.Restoring:
		return "a restore is running"
	case e.Unknown != "":
		return fmt.Sprintf("it is unknown whether the archive has the backups of another cluster: %s; once the nodes "+
			"can read it, run %s to restore them, or starling backup enable to start without them", e.Unknown, restore)
	case e.BucketsLeft > 0:
		return fmt.Sprintf("the restore is incomplete (archived buckets left: %d); run %s to finish it, "+
			"or starling backup enable to continue without them", e.BucketsLeft, restore)
	}
	return fmt.Sprintf("backups are off, and the archive holds only other clusters (%s); run %s to restore the "+
		"buckets and users, or starling backup enable to start empty", strings.Join(e.Clusters, ", "), restore)
}

// run makes one attempt to run a command.
func (p *provisioner) run(ctx context.Context, args []string) error {
	err := p.execute(ctx, cmdenv.New(p.env.Streams), args)
	if errors.Is(err, client.ErrBucketExists) && !errors.Is(err, bucketcmd.ErrOtherPolicy) {
		// An operator may have altered the bucket since an earlier revision created it. With another conflict
		// policy, however, the applications that the later lines admit could lose writes.
		p.env.Notef("Warning: the bucket is left unchanged: %v", err)
		return nil
	}
	return err
}

// retry calls attempt until it succeeds or fails permanently, or until ctx is done. The Job could retry
// too, but Kubernetes would then wait for minutes after the cluster has become ready.
func (p *provisioner) retry(ctx context.Context, attempt func() error) error {
	for {
		err := attempt()
		if err == nil || isPermanent(err) {
			return err
		}
		if errors.As(err, new(*recoveryError)) {
			retrylog.Warn(p.log, "creating nothing while a recovery may be pending", "reason", err)
		} else if ctx.Err() == nil {
			retrylog.Info(p.log, "waiting for the cluster", "error", err)
		}
		if !workers.Sleep(ctx, provisionRetryInterval) {
			// Do not return err, whose exit code could fail the Job of a pod that is merely evicted.
			return fmt.Errorf("interrupted while waiting for the cluster: %w", ctx.Err())
		}
	}
}

// isPermanent reports whether an error needs a change of the release's values. The Job's podFailurePolicy
// lists the exit codes of these errors. Other errors can end by themselves, as when a rollout replaces
// the last node that is too old for a setting, or that refuses grants because it still accepts plaintext.
func isPermanent(err error) bool {
	code := cmdenv.ExitCode(err)
	return code == cmdenv.ExitUsage || code == cmdenv.ExitNotFound || errors.Is(err, client.ErrIndexExists) ||
		errors.Is(err, bucketcmd.ErrOtherPolicy)
}
