package node

import (
	"context"
	"fmt"
)

// A job is a background task. It runs in its own goroutine and returns promptly once ctx is done.
type job func(ctx context.Context)

// jobs lists every background job of the node. Node.startJobs starts them all, and stopComponents cancels
// them and waits for them before it closes the storage.
func (n *Node) jobs() []job {
	jobs := []job{
		n.clockGuard.Run,
		func(ctx context.Context) { n.failureDetector.Run(ctx, n.prober.Ping) },
		n.metadataFetcher.Run,
		func(ctx context.Context) { n.prober.Run(ctx, n.membership) },
		func(ctx context.Context) { n.view.VerifyReadinessLoop(ctx, n.prober) },
		n.afterFormatUpgrade(n.hintReplayer.Run),
		n.replicationLag.Run,
		n.backup.Run,
		func(ctx context.Context) { n.transactions.Run(ctx, n.status.Ready()) },
		func(ctx context.Context) { n.exposurePolicy.WarnLoop(ctx, n.status.Ready(), n.log) },
		n.accessControl.Run,
		n.accessControl.RunRevocationExpiry,
		func(ctx context.Context) { n.sharedKeys.Run(ctx, n.membership) },
		func(ctx context.Context) { n.view.ProbeJoinersLoop(ctx, n.prober) },
		func(ctx context.Context) {
			if err := n.metadataManager.Bootstrap(ctx); err != nil && ctx.Err() == nil {
				n.reportFatalError(fmt.Errorf("bootstrap: %w", err))
			}
		},
		n.becomeReady,
		fence{n}.probeRivals,
		n.afterReady(n.topology.WatchMembers),
		n.afterReady(n.topology.WatchWaits),
		n.store.Stalls().Run,
		n.afterReady(n.monitorReadiness),
		n.afterReady(n.awaitHints),
		n.afterReady(func(ctx context.Context) { n.bucketSizes.Run(ctx, n.admin) }),
		// Sample the load even if this node's web console is disabled, because the consoles of
		// other nodes chart the samples.
		func(ctx context.Context) { n.activity.Run(ctx, n.metrics, n.admin) },
		func(ctx context.Context) {
			select {
			case <-ctx.Done():
			case <-n.store.Failed():
				n.reportFatalError(n.store.Err())
			}
		},

		// Maintenance that needs only local state.
		n.backgroundBudget.RunThrottle,
		n.afterFormatUpgrade(n.tombstonePurger.Run),
		n.store.Disk().RunReclaimer,
		n.store.Disk().RunLeafLogTrimmer,
		n.prober.AnnounceDiskSpace,
		n.locateHintBacklogs,
		n.diskGrowth.Run,
		n.afterFormatUpgrade(n.indexes.Run),
		func(ctx context.Context) { n.bucketReaper.RunDataDeletion(ctx, n.metadataManager) },
		func(ctx context.Context) { n.bucketReaper.RunMetadataPurge(ctx, n.metadataManager, n.view) },
		n.rollbackDetector.RunClockBoundSaver,
		n.rollbackDetector.RunLogPositionSaver,

		// Maintenance that repairs, streams or scrubs data. It starts once the node is ready.
		n.afterReady(n.repairSessions.Run),
		n.afterReady(n.repairSessions.RunOverflowRepair),
		n.afterReady(n.watermarkRounds.Run),
		n.afterReady(n.rebuilder.Run),
		n.afterReady(n.scrubber.RunRepairLoop),
		n.afterReady(n.scrubber.RunIndexScrubLoop),
		n.afterReady(n.scrubber.RunSizeCount),
		n.afterReady(func(ctx context.Context) {
			if err := n.topology.Run(ctx); err != nil {
				n.reportFatalError(err)
			}
		}),
		func(ctx context.Context) {
			progress := n.scrubber.LoadProgress() // metrics report it before the node is ready
			n.afterReady(func(ctx context.Context) { n.scrubber.Run(ctx, progress) })(ctx)
		},
	}
	if certManager := n.tls.certs; certManager != nil {
		jobs = append(jobs, func(ctx context.Context) { certManager.Run(ctx, n.onCertsChanged) })
	}
	if n.issuers != nil {
		jobs = append(jobs, n.issuers.Run)
	}
	if n.memory.Limit > 0 {
		jobs = append(jobs, n.followLeafMemory)
	}
	if n.traceExporter != nil {
		jobs = append(jobs, n.traceExporter.Run)
	}
	return jobs
}

// afterReady returns a job that runs j once the node accepts client requests.
func (n *Node) afterReady(j job) job {
	return func(ctx context.Context) {
		select {
		case <-n.status.Ready():
			j(ctx)
		case <-ctx.Done():
		}
	}
}

// afterFormatUpgrade delays j, which writes items or indexes, if the data directory has an old format. The
// release that wrote the directory must be able to read it until releaseGuard.pass has raised the format.
func (n *Node) afterFormatUpgrade(j job) job {
	if n.store.HasOldFormat() {
		return n.afterReady(j)
	}
	return j
}
