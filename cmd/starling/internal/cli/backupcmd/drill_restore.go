package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
)

const (
	// restorablePollInterval is the minimum polling interval while a drill waits for its test write
	// to become restorable from the backup archive.
	restorablePollInterval = 250 * time.Millisecond
	// restorableNoticeDelay is how long a drill waits for its write to become restorable before it
	// prints the reason for the delay.
	restorableNoticeDelay = 10 * time.Second
	// restorableTimeout is how long a drill waits for a write to become restorable.
	restorableTimeout = 10 * time.Minute
	// restoreTimeout limits the duration of a drill's restore. The limit applies only while a node
	// reports a problem with the restore. If the recovery time objective (RTO) is longer, the RTO
	// is the limit instead.
	restoreTimeout = 15 * time.Minute
	// markerTTL is the TTL of the drill's test items (see writeMarkerItems), so that they expire if
	// the drill is killed before it deletes them.
	markerTTL = 24 * time.Hour
	// cleanupTimeout is the time limit for deleting the data that a drill wrote.
	cleanupTimeout = 30 * time.Second
	// abandonedBucketAge is the age at which a drill's temporary bucket is dropped by a later
	// drill, on the assumption that its own drill was killed. It is well above the 20 hours for
	// which a scheduled drill may run.
	abandonedBucketAge = 48 * time.Hour
)

func drillRestoreCommand(env *cmdenv.Env) *cobra.Command {
	var rpo, rto time.Duration
	cmd := &cobra.Command{
		Use:   "restore [BUCKET]",
		Short: "Test a restore and measure the recovery point and recovery time",
		Long: `Test point-in-time recovery of a bucket, and check the results against its recovery point objective
(RPO) and recovery time objective (RTO). Without BUCKET, the drill uses the bucket named default.

The drill writes a marker item and measures how long the item takes to become restorable. This
delay, reported as "loss", is the data loss window: a disaster would lose the writes made during
that time. The drill then restores the bucket under a temporary name, compares every item that has
not changed since the restore point, and drops the copy. Each node needs enough free disk space for
its share of the copy.

The exit code is 9 if the data loss window exceeds the RPO, the restore time exceeds the RTO, or
restored items differ from the originals.`,
		Example: `  starling drill restore carts --rpo 5s --rto 15m
  starling drill restore -o json`,
		Args: cobra.MaximumNArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			if rpo < 0 || rto < 0 {
				return cmdenv.Usagef("--rpo and --rto must not be negative")
			}
			d := restoreDrill{
				env: env, c: c, startTime: time.Now(),
				report: client.RestoreDrill{Bucket: "default", RPO: rpo, RTO: rto},
			}
			if len(args) > 0 {
				d.report.Bucket = args[0]
			}
			if err := d.checkPreconditions(ctx); err != nil {
				return err
			}
			if err := d.run(ctx); err != nil {
				d.recordFailure(ctx, err)
				return err
			}
			return saveAndShowDrill(ctx, env, c,
				client.Drill{Began: d.startTime, Problems: d.problems(), Restore: &d.report})
		}),
	}
	cmd.Flags().DurationVar(&rpo, "rpo", 0,
		"maximum acceptable data loss window, such as 5s (default: the bucket's RPO)")
	cmd.Flags().DurationVar(&rto, "rto", 0, "maximum acceptable restore time, such as 15m (default: the bucket's RTO)")
	return cmd
}

// saveAndShowDrill saves a drill's report to the archive and prints it. It returns an error if the
// drill found problems or the report could not be saved.
func saveAndShowDrill(ctx context.Context, env *cmdenv.Env, c *client.Client, d client.Drill) error {
	saveErr := c.RecordDrill(ctx, d)
	if err := showDrillReport(env, d); err != nil {
		return err
	}
	switch {
	case len(d.Problems) > 0:
		if saveErr != nil {
			env.FlushNotef("Failed to save this report to the archive: %v", saveErr)
		}
		return &cmdenv.SilentError{Code: cmdenv.ExitCheckFailed}
	case saveErr != nil:
		return fmt.Errorf("failed to save this report to the archive: %w", saveErr)
	}
	return nil
}

// restoreDrill restores a bucket under a temporary name and verifies the copy.
type restoreDrill struct {
	env        *cmdenv.Env
	c          *client.Client
	startTime  time.Time
	tempBucket string // name of the temporary bucket that holds the restored copy
	// markerKeys holds the keys of the drill's two test items (see writeMarkerItems): first the
	// deleted one, then the live one.
	markerKeys     [2]client.Key
	markerProblems []string // failed checks of the test items in the restored copy
	// firstMismatchKey is the key of the first item that differs from its restored copy.
	firstMismatchKey client.Key
	report           client.RestoreDrill
	conflictPolicy   client.Conflict // the bucket's conflict policy
	isTable          bool            // the bucket is a DynamoDB table
	isFull           bool            // the bucket's quota rejected a test item, so the live one does not exist
}

func (d *restoreDrill) run(ctx context.Context) (err error) {
	d.dropAbandonedBuckets(ctx)
	// The random suffix gives drills that start in the same second different bucket names.
	// Otherwise one drill's cleanup would drop the bucket that the other is using.
	d.tempBucket = fmt.Sprintf("drill-restore-%s-%08x",
		d.startTime.UTC().Format(archive.DrillBucketTimeLayout), rand.Uint32())
	defer func() { err = errors.Join(err, d.cleanUp(ctx)) }()
	written, err := d.writeMarkerItems(ctx)
	if errors.Is(err, client.ErrBucketQuota) {
		written, err = d.writeMarkerTombstone(ctx)
	}
	if err != nil {
		return err
	}
	acknowledged := time.Now()
	if err := d.measureLossWindow(ctx, written, acknowledged); err != nil {
		return err
	}
	if err := d.restore(ctx); err != nil {
		return err
	}
	if err := d.compareWithOriginal(ctx); err != nil {
		return err
	}
	return d.measureSizes(ctx)
}

// dropAbandonedBuckets drops the temporary buckets of earlier drills that were killed. Such buckets
// would otherwise accumulate when drills run on a schedule. A failed cleanup does not indicate a
// problem with the backups, so it does not fail the drill.
func (d *restoreDrill) dropAbandonedBuckets(ctx context.Context) {
	buckets, err := d.c.ListBuckets(ctx)
	for _, b := range buckets {
		if began, ok := archive.ParseDrillBucket(b.Name); ok && d.startTime.Sub(began) > abandonedBucketAge {
			d.env.Notef("Dropping bucket %s, which an earlier drill left behind.", b.Name)
			err = errors.Join(err, dropTempBucket(ctx, d.c, b.Name))
		}
	}
	if err != nil {
		d.env.Notef("Failed to clean up after earlier drills: %v", err)
	}
}

// recordFailure saves a report for a drill that could not finish, so that the failure of a
// scheduled drill raises an alert. A drill that the operator interrupted is not recorded.
func (d *restoreDrill) recordFailure(ctx context.Context, cause error) {
	if ctx.Err() != nil {
		return
	}
	problem := fmt.Sprintf("the drill did not finish: %.2000s", strings.ToValidUTF8(cause.Error(), "?"))
	report := client.Drill{Began: d.startTime, Problems: []string{problem}, Restore: &d.report}
	if err := d.c.RecordDrill(ctx, report); err != nil {
		d.env.Notef("Failed to record the failure in the archive: %v", err)
	}
}

// checkPreconditions checks that the bucket exists and that backups are enabled. It runs before the
// drill writes anything. It also defaults --rpo and --rto to the bucket's recovery objectives.
func (d *restoreDrill) checkPreconditions(ctx context.Context) error {
	b, err := cmdenv.FindBucket(ctx, d.c, d.report.Bucket)
	if err == nil && b == nil {
		err = fmt.Errorf("%w %q", client.ErrUnknownBucket, d.report.Bucket)
	}
	if err != nil {
		return err
	}
	d.conflictPolicy = b.Conflict
	d.isTable = b.Conflict == client.ConflictLinearizable && metadata.IsTableSchema(b.Schema)
	d.report.RPO, d.report.RTO = cmp.Or(d.report.RPO, b.RPO), cmp.Or(d.report.RTO, b.RTO)
	backups, err := d.c.DescribeArchive(ctx)
	if err == nil && !backups.On {
		err = fmt.Errorf("%w: continuous backup is disabled; run starling backup enable first", client.ErrArchive)
	}
	return err
}

// writeMarkerItems writes two test items (markers) to the bucket and deletes one of them again. A
// correct restore includes the remaining marker but not the deleted marker. writeMarkerItems returns
// the cluster's timestamp of the last write.
func (d *restoreDrill) writeMarkerItems(ctx context.Context) (time.Time, error) {
	partition := archive.DrillMarkerPrefix + d.tempBucket
	d.markerKeys = [2]client.Key{client.NewKey(partition, "deleted"), client.NewKey(partition, "written")}
	value, ttl := []byte("written by starling drill restore"), client.TTL(markerTTL)
	if d.conflictPolicy == client.ConflictCounter {
		value, ttl = []byte("0"), client.NoTTL()
	}
	deleted, err := d.c.Put(ctx, d.report.Bucket, d.markerKeys[0], value, ttl)
	if err != nil {
		return time.Time{}, err
	}
	if d.conflictPolicy == client.ConflictCounter {
		deleted.Context = client.Context{} // counters reject causal contexts
	}
	if _, err := d.c.Delete(ctx, d.report.Bucket, d.markerKeys[0], client.WithContext(deleted.Context)); err != nil {
		return time.Time{}, err
	}
	written, err := d.c.Put(ctx, d.report.Bucket, d.markerKeys[1], value, ttl)
	if err != nil {
		return time.Time{}, err
	}
	return written.Dot.HLC.Time(), nil
}

// writeMarkerTombstone replaces writeMarkerItems in a bucket that has reached its quota, and so accepts
// only deletes. Markers cannot be exempt from the quota, because any writer could use their keys.
func (d *restoreDrill) writeMarkerTombstone(ctx context.Context) (time.Time, error) {
	d.env.Notef("Bucket %s has reached its quota, so the drill uses a delete as its marker.", d.report.Bucket)
	d.isFull = true
	deleted, err := d.c.Delete(ctx, d.report.Bucket, d.markerKeys[0])
	if err != nil {
		return time.Time{}, err
	}
	return deleted.Dot.HLC.Time(), nil
}

// measureLossWindow measures the data loss window: the time from the acknowledgment of a write
// until the write is restorable. written is the cluster's timestamp of that write. The function
// polls until the bucket can be restored exactly to a later time, and then records the window and
// the restore point in d.report.
func (d *restoreDrill) measureLossWindow(ctx context.Context, written, ackTime time.Time) error {
	bar := d.env.NewProgress("waiting for the archive", -1, false)
	defer bar.Finish()
	for reported := false; ; {
		began := time.Now()
		plan, err := d.c.RestoreBucket(ctx, d.restoreRequest(false),
			client.Timeout(cmp.Or(d.env.Timeout, restorePlanTimeout)))
		// The restored bucket can be compared with the original only if the archive can reproduce
		// the state at plan.At exactly. plan.Exact is zero if it can; otherwise it holds the next
		// time for which it can.
		if err == nil && plan.Exact.IsZero() && plan.At.After(written) {
			d.report.At, d.report.Loss = plan.At, began.Sub(ackTime)
			bar.Finish()
			warnAboutDamage(d.env, plan, false)
			return nil
		}
		// ErrUnknownBucket is temporary here. The bucket is known to exist, but if it is new, it
		// may not be in the archive yet.
		retryable := errors.Is(err, client.ErrArchive) || errors.Is(err, client.ErrUnknownBucket) ||
			errors.Is(err, client.ErrUnavailable)
		if err != nil && !retryable {
			return err
		}
		if err == nil {
			err = fmt.Errorf("the archive is complete only up to %s", render.FormatTimeSeconds(plan.At))
		}
		waited := time.Since(ackTime)
		if waited > restorableTimeout {
			return fmt.Errorf(
				"a write made %v ago still cannot be restored from the archive (see starling backup status): %w",
				waited.Round(time.Second), err)
		}
		if waited > restorableNoticeDelay && !reported {
			reported = true
			bar.Notef("A write made %v ago cannot be restored from the archive yet. The drill is still waiting: %v",
				restorableNoticeDelay, err)
		}
		if !workers.Sleep(ctx, max(restorablePollInterval, time.Since(began))) {
			return ctx.Err()
		}
	}
}

// restoreRequest returns the request that restores the bucket into the drill's temporary bucket.
// While d.report.At is zero, the request selects the latest restorable time. Otherwise it has the time that
// the drill chose, which the comparison judges even if that time has become inexact since.
func (d *restoreDrill) restoreRequest(apply bool) client.RestoreRequest {
	return client.RestoreRequest{
		Bucket: d.report.Bucket, At: d.report.At, To: d.tempBucket, Apply: apply, SkipEstimate: true, AllowInexact: true,
	}
}

// restore restores the bucket into the drill's temporary bucket and records the elapsed time.
func (d *restoreDrill) restore(ctx context.Context) error {
	began := time.Now()
	if _, err := d.c.RestoreBucket(ctx, d.restoreRequest(true),
		client.Timeout(cmp.Or(d.env.Timeout, restorePlanTimeout))); err != nil {
		return err
	}
	bar := d.env.NewProgress("restoring", -1, false)
	defer bar.Finish()
	for {
		progress, restored, err := restoreProgress(ctx, d.c, d.tempBucket)
		d.report.Took = time.Since(began)
		switch {
		case err != nil || restored != nil:
			return err
		case progress.Problem != "" && d.report.Took > max(restoreTimeout, d.report.RTO):
			return fmt.Errorf("the restore did not finish within %v: node %s",
				d.report.Took.Round(time.Second), progress.Problem)
		case progress.Nodes > 0:
			bar.Update(int64(progress.NodesDone), int64(progress.Nodes),
				fmt.Sprintf("%d item replicas written, %d of %d nodes finished",
					progress.Items, progress.NodesDone, progress.Nodes))
		}
		if !workers.Sleep(ctx, restorePollInterval) {
			return ctx.Err()
		}
	}
}

// measureSizes records the size of the restored bucket, and estimates from it how long restoring
// all buckets would take.
func (d *restoreDrill) measureSizes(ctx context.Context) error {
	buckets, err := d.c.ListBuckets(ctx, client.WithUsage())
	if err != nil {
		return err
	}
	var clusterItems int64
	for _, b := range buckets {
		if b.Name == d.tempBucket {
			d.report.Items, d.report.Bytes = b.Items, b.Bytes
		} else {
			d.report.ClusterBytes += b.Bytes
			clusterItems += b.Items
		}
	}
	d.report.ClusterTook = archive.EstimateRestoreTime(d.report.Took,
		archive.RestoreSize(d.report.Items, d.report.Bytes), archive.RestoreSize(clusterItems, d.report.ClusterBytes))
	return nil
}

// cleanUp deletes the data that the drill wrote, even if the drill was interrupted.
func (d *restoreDrill) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	for _, key := range d.markerKeys {
		if len(key.Partition) > 0 {
			// A failed delete is tolerable, because the test item expires after markerTTL. Only in
			// a counter bucket, where it has no TTL, does it stay behind.
			_, _ = d.c.Delete(ctx, d.report.Bucket, key)
		}
	}
	return dropTempBucket(ctx, d.c, d.tempBucket)
}

// problems describes the failed checks of the restored copy and the missed recovery objectives.
func (d *restoreDrill) problems() []string {
	r, out := d.report, d.markerProblems
	if r.Different > 0 {
		out = append(out, fmt.Sprintf(
			"%d of %d compared items are missing or different in the restored bucket, for example %s",
			r.Different, r.Compared, d.firstMismatchKey))
	}
	if r.RPO > 0 && r.Loss > r.RPO {
		out = append(out, fmt.Sprintf("the data loss window of %s exceeds the RPO of %v",
			formatMeasuredDuration(r.Loss), r.RPO))
	}
	if r.RTO > 0 && r.Took > r.RTO {
		out = append(out, fmt.Sprintf("the restore took %s, which exceeds the RTO of %v",
			formatMeasuredDuration(r.Took), r.RTO))
	}
	return out
}
