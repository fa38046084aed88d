package node

import (
	"context"
	"errors"
	"time"

	"github.com/starling-db/starling/internal/base/heap"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/fault"
	"github.com/starling-db/starling/node/security"
	"github.com/starling-db/starling/node/telemetry"
	"github.com/starling-db/starling/node/telemetry/slowlog"
)

// The worker pool keeps up to maxIdleWorkers goroutines for reuse. Each holds several kilobytes of
// stack, so workers left over from a burst exit after workerIdleTimeout.
const (
	maxIdleWorkers    = 1024
	workerIdleTimeout = 5 * time.Second
)

// Start opens the data directory, binds the ports and starts the node. The node may still be
// waiting for its cluster when Start returns; see Ready. ctx applies to startup only. Start fails
// on an invalid configuration (such as ErrUnprotected), an unusable directory (such as
// storage.ErrLocked) or an unavailable port, and then releases everything that it acquired.
func Start(ctx context.Context, o Options) (*Node, error) {
	if o.Config.APIAddr != "" && o.API == nil {
		return nil, errors.New("api-addr: this program does not include the HTTP API (node.Options.API is nil)")
	}
	o.ensureDefaults()
	undo := &cleanupStack{}
	n, err := newNode(ctx, o, undo)
	if err == nil {
		err = n.open(ctx, undo)
	}
	if err != nil {
		return nil, recordFailedStart(o, errors.Join(err, undo.run()))
	}
	n.startJobs()
	return n, nil
}

// newNode validates the configuration and creates a Node without opening its storage or ports.
func newNode(ctx context.Context, o Options, undo *cleanupStack) (*Node, error) {
	if err := o.Config.Validate(); err != nil {
		return nil, err
	}
	// This check precedes every write, so that the previous release can still use a refused node's files.
	hostAlias := findHostAlias(ctx, o.Config)
	if err := checkExposure(o.Config, hostAlias); err != nil {
		return nil, err
	}
	audit, err := telemetry.OpenAuditLog(o.Config, o.Logger)
	if err != nil {
		return nil, err
	}
	undo.add(audit.Close)
	log, lines := telemetry.WithLogBuffer(o.Logger, o.Config)
	log = retrylog.New(log)
	o.Logger = log
	for _, warning := range o.Config.Warnings() {
		log.Warn("a setting is probably wrong", "problem", warning)
	}
	if o.Config, err = o.Config.SizeCaches(heap.CurrentGCPercent(), log); err != nil {
		return nil, err
	}
	n := &Node{
		audit: audit, recentLogs: lines, opts: o, cfg: o.Config, log: o.Logger, hostAlias: hostAlias,
		memory:     o.Config.MemoryBudget(o.MemoryLimit),
		done:       make(chan struct{}),
		fatalErrCh: make(chan error, 1),
		metrics:    telemetry.NewMetrics(Version),
		workers:    workers.New(maxIdleWorkers, workerIdleTimeout),
		faults:     fault.NewInjector(o.Logger, o.Kill),
		slowLog:    slowlog.New(o.Logger),
	}
	if err := n.openTracing(); err != nil {
		return nil, err
	}
	n.stoppingCtx, n.beginStopping = context.WithCancel(context.Background())
	undo.add(n.closeTracing)
	undo.add(func() error { n.workers.Close(); return nil })
	return n, nil
}

// cleanupStack rolls back a failed startup by running its steps in reverse order.
type cleanupStack struct{ steps []func() error }

func (c *cleanupStack) add(step func() error) { c.steps = append(c.steps, step) }

func (c *cleanupStack) run() error {
	var errs []error
	for i := len(c.steps) - 1; i >= 0; i-- {
		errs = append(errs, c.steps[i]())
	}
	return errors.Join(errs...)
}

// open creates the components in dependency order. Most steps are in the wire_*.go files. Each uses
// only the results of earlier steps. Where two components need each other, the cycle is broken in
// one of two ways: a setter passes the later component to the earlier one, or the earlier one uses
// an adapter (such as metadataPeers) that looks up the later one in the Node on each call.
func (n *Node) open(ctx context.Context, undo *cleanupStack) error {
	listeners, err := n.openLocalComponents(ctx, undo)
	if err != nil {
		return err
	}
	if n.hasServed, err = (releaseGuard{n}).load(); err != nil {
		return err
	}
	if err := n.metadataManager.SetSelf(ctx, n.selfAttributes(listeners)); err != nil {
		return err
	}
	// Wiping the data is allowed only if the node had left the cluster before this process started.
	// No peer has been contacted yet, so the metadata here is still what was on disk. cfg.Renew is
	// the --wipe-and-rejoin setting.
	stored := n.metadataManager.Snapshot()
	n.wipeState.wipeAllowed = n.cfg.Renew && leftPermanently(stored, n.id)
	n.wipeState.wasHealedBefore = stored.Departed[n.id].Automatic && !stored.IsMember(n.id)
	// The backup service records changes for the archive, so it must start before the first write.
	if err := n.openBackup(ctx); err != nil {
		return err
	}
	n.openCoordinator(undo)
	n.openReplicationLag()
	n.openKV()
	n.openHints()
	n.openScrubber()
	n.openTopology()
	n.openMetadataFetcher()
	n.prober.SetPiggybackSources(n.backup.Archiver, n.accessControl, n.rollbackDetector, n.userRates)
	if err := n.openGossip(ctx, listeners, undo); err != nil {
		return err
	}
	n.openAdmin()
	n.openIndexes()
	n.consumeFailureMarker()
	n.startServers(listeners)
	return nil
}

// openLocalComponents creates the components that do not need to contact other nodes.
func (n *Node) openLocalComponents(ctx context.Context, undo *cleanupStack) (*listeners, error) {
	if err := n.openStorage(ctx, undo); err != nil {
		return nil, err
	}
	startClockBound := n.store.HLCBound()
	n.prepareMaintenance()
	// The store persists an upper bound on the timestamps that this node issues, so that the hybrid
	// logical clock cannot go backward after a restart. UseClock does not raise this bound; the
	// first write does. The wall clock is not verified yet, so raising the bound now could persist
	// a time far in the future.
	n.store.UseClock(n.clock)
	listeners, err := n.listen(ctx, undo)
	if err != nil {
		return nil, err
	}
	if err := n.openCerts(ctx, listeners); err != nil {
		return nil, err
	}
	if err := n.openMetadata(ctx, listeners, undo); err != nil {
		return nil, err
	}
	n.openStatus()
	if err := n.openRollbackDetector(startClockBound); err != nil {
		return nil, err
	}
	n.exposurePolicy = security.NewExposurePolicy(n.cfg, n.addrs.Client, n.addrs.API, n.addrs.HTTP)
	n.openPeers(listeners, undo)
	n.openRangeStreamer()
	n.openAntiEntropy()
	n.buckets = cluster.NewBucketResolver(n.view, n.peers)
	n.openProber()
	if err := n.openAccessControl(); err != nil {
		return nil, err
	}
	n.openQuotas()
	n.openAdmission()
	n.openReplicas()
	return listeners, n.openConsensus(undo)
}
