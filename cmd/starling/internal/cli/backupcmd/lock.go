package backupcmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// objectLockFlag is the value of --lock. It is the period, starting now, during which S3 Object
// Lock must protect the archive's objects from deletion.
type objectLockFlag daysDuration

func (l *objectLockFlag) register(cmd *cobra.Command, subject string) {
	cmd.Flags().Var((*daysDuration)(l), "lock", "lock "+subject+" in S3 for at least this long from now, such as 14d")
	cmd.Flags().Lookup("lock").DefValue = "0" // pflag hides a default of "0" in help, but would show "0s"
}

// checkSupported returns a usage error if --lock is set but the archive is a directory, which has
// no object locks. Commands call it before they change anything.
func (l objectLockFlag) checkSupported(archive *maintenance.Archive) error {
	if l > 0 && strings.HasPrefix(archive.Location(), "file://") {
		return cmdenv.Usagef("--lock requires an S3 bucket with object lock; directories have no locks")
	}
	return nil
}

// extendObjectLocks extends the S3 Object Lock period of every archive object that the given prune
// plans do not delete. It does nothing unless --lock is set.
func extendObjectLocks(ctx context.Context, env *cmdenv.Env, l objectLockFlag, plans ...*maintenance.PrunePlan) error {
	if l == 0 {
		return nil
	}
	for _, p := range plans {
		n, err := p.ExtendObjectLocks(ctx, time.Duration(l))
		if err != nil {
			return fmt.Errorf("cluster %s: %w", p.Cluster, err)
		}
		env.FlushNotef("Cluster %s: locked %s for at least %s.",
			p.Cluster, humanize.Plural(n, "object", "objects"), (*daysDuration)(&l))
	}
	return nil
}

// lockRetainedObjects extends the S3 Object Lock period of the archive objects that are needed to
// restore to a point kept by "backup keep", or to any time in the archive's last day. It does
// nothing unless --lock is set.
func lockRetainedObjects(
	ctx context.Context, env *cmdenv.Env, l objectLockFlag, archive *maintenance.Archive, clusters []string,
) error {
	if l == 0 {
		return nil
	}
	for _, cluster := range clusters {
		p, err := archive.PlanPrune(ctx, cluster, maintenance.MinRetention)
		if err == nil {
			err = extendObjectLocks(ctx, env, l, p)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
