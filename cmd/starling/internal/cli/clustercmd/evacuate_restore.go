package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/metadata"
)

// restoreCheckTimeout limits the time for checking all restore commands of an evacuation.
const restoreCheckTimeout = 30 * time.Second

// aftermath is what remains for the operator to do after an evacuation.
type aftermath struct {
	// restores bring back the items of the buckets that lost whole partitions.
	restores []client.RestoreRequest
	warnings []string
}

func (a aftermath) commands() (commands []string) {
	for _, r := range a.restores {
		commands = append(commands, shellquote.Command("starling restore", []string{r.Bucket},
			"--at", render.FormatTimeSeconds(r.At), "--to", r.To, "--apply"))
	}
	return commands
}

// planAftermath examines a complete evacuation. p is the plan with which the command started.
func (e *evacuator) planAftermath(ctx context.Context, p *evacuation) (a aftermath, _ error) {
	r, err := e.c.DescribeRing(ctx)
	if err != nil {
		return a, fmt.Errorf("the evacuation is complete, but the buckets to restore could not be listed; "+
			"run the command again: %w", err)
	}
	var removedAt time.Time
	var losses []client.AcceptedLoss
	for _, name := range p.datacenters {
		removal, own := lossesOfDatacenter(r, name)
		if losses = append(losses, own...); removal.Time.After(removedAt) {
			removedAt = removal.Time
		}
	}
	slices.SortStableFunc(losses, func(a, b client.AcceptedLoss) int { return a.Time.Compare(b.Time) })
	if len(losses) == 0 && p.acceptLoss && len(p.lost) > 0 {
		a.warnings = append(a.warnings, unrecordedLossWarning)
		losses = []client.AcceptedLoss{p.unrecordedLoss(removedAt)}
	}
	a.restores = restoresFor(losses)
	if len(a.restores) == 0 {
		return a, nil
	}
	if archive, err := e.c.DescribeArchive(ctx); err == nil && !archive.On {
		a.restores = nil
		a.warnings = append(a.warnings, "backups are not enabled, so the lost items cannot be restored")
		return a, nil
	}
	ctx, cancel := context.WithTimeout(ctx, restoreCheckTimeout)
	defer cancel()
	for i := range a.restores {
		if err := e.checkRestore(ctx, &a.restores[i]); err != nil {
			a.warnings = append(a.warnings,
				fmt.Sprintf("bucket %q cannot be restored at the moment: %s", a.restores[i].Bucket, serverMessage(err)))
		}
	}
	return a, nil
}

// checkRestore previews a restore until the archive has caught up with the evacuation, and picks
// another destination if the bucket itself cannot take the items. It returns the archive's objection,
// if one remains. A preview that fails for another reason, such as permissions, proves nothing.
func (e *evacuator) checkRestore(ctx context.Context, r *client.RestoreRequest) (objection error) {
	for {
		_, err := e.c.RestoreBucket(ctx, *r)
		switch {
		case errors.Is(err, client.ErrBucketExists) && r.To == r.Bucket:
			r.To = copyName(r.Bucket)
		case errors.Is(err, client.ErrArchive):
			objection = err
			workers.Sleep(ctx, time.Second)
		case err != nil && ctx.Err() != nil:
			return objection
		default:
			return nil
		}
		if ctx.Err() != nil {
			return objection
		}
	}
}

func copyName(bucket string) string {
	const suffix = "-before-loss"
	return strings.ToValidUTF8(bucket[:min(len(bucket), maxBucketNameBytes-len(suffix))], "") + suffix
}

// lossesOfDatacenter returns the event that last removed a datacenter, and the losses of its nodes.
// Those can also have been accepted with "cluster recover" or "cluster skip".
func lossesOfDatacenter(r *client.RingDescription, datacenter string) (removal client.RingEvent, losses []client.AcceptedLoss) {
	joined := make(map[string]time.Time) // a node's name can be reused after a failback
	for _, event := range slices.Backward(r.History) {
		if removal.Epoch == 0 && slices.Contains(event.RemovedDatacenters, datacenter) {
			removal = event
			continue
		}
		for _, name := range event.Added {
			if removal.Epoch != 0 && joined[name].IsZero() {
				joined[name] = event.Time
			}
		}
	}
	for _, loss := range r.Losses {
		wasRemoved := func(name string) bool { return slices.Contains(removal.Removed, name) && loss.Time.After(joined[name]) }
		if slices.ContainsFunc(loss.Nodes, wasRemoved) {
			losses = append(losses, loss)
		}
	}
	return removal, losses
}

// unrecordedLoss stands in for a record that the cluster lacks.
func (p *evacuation) unrecordedLoss(at time.Time) client.AcceptedLoss {
	loss := client.AcceptedLoss{Time: at}
	for _, b := range p.buckets {
		switch {
		case at.IsZero(), b.loss != lossPartitions:
		case b.lostPartitions == b.partitions:
			loss.Buckets = append(loss.Buckets, client.AffectedBucket{Name: b.Name, Extent: client.LostAllItems})
		default:
			loss.Buckets = append(loss.Buckets, client.AffectedBucket{Name: b.Name, Extent: client.LostPartitions})
		}
	}
	return loss
}

// restoresFor returns a restore for each bucket that lost whole partitions, sorted by name. It selects
// the last second before the loss, because later full backups lack the items.
func restoresFor(losses []client.AcceptedLoss) (restores []client.RestoreRequest) {
	byBucket := make(map[string]client.RestoreRequest)
	for _, loss := range losses {
		for _, b := range loss.Buckets {
			isInternal := b.Name == metadata.TransactionBucket || b.Name == metadata.TableLeaseBucket ||
				metadata.IsStreamLogName(b.Name)
			if b.Extent < client.LostPartitions || b.Name == "" || isInternal {
				continue
			}
			r := client.RestoreRequest{Bucket: b.Name, At: loss.Time.Truncate(time.Second), To: b.Name, SkipEstimate: true}
			if b.Extent == client.LostPartitions {
				r.To = copyName(b.Name)
			}
			byBucket[b.Name] = r
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byBucket)) {
		restores = append(restores, byBucket[name])
	}
	return restores
}

func printAftermath(env *cmdenv.Env, a aftermath) {
	if len(a.restores) > 0 {
		fmt.Fprintf(env.Stdout, "\nTo restore the lost items from the backup archive, run:\n  %s\n",
			strings.Join(a.commands(), "\n  "))
		env.FlushNotef("A later restore time may lack the items. starling backup prune removes this one after its "+
			"retention period (7 days by default). To keep it, run: starling backup keep LOCATION %s --name evacuation --key FILE",
			render.FormatTimeSeconds(a.restores[0].At))
	}
	for _, w := range a.warnings {
		env.FlushNotef("Warning: %s.", w)
	}
}
