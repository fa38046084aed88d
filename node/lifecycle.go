package node

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/starling-db/starling/internal/protocol/callopts"
)

// startJobs starts the background jobs. stopComponents cancels them and waits for them to exit.
func (n *Node) startJobs() {
	ctx, cancel := context.WithCancel(callopts.WithBackground(context.Background()))
	n.cancelJobs = cancel
	newEventRouter(n).subscribe()
	for _, job := range n.jobs() {
		n.backgroundWG.Go(func() { job(ctx) })
	}
	go n.shutDownOnFatalError()
}

// shutDownOnFatalError shuts the node down after a fatal error. It returns when the node has
// stopped.
func (n *Node) shutDownOnFatalError() {
	select {
	case err := <-n.fatalErrCh:
		fence{n}.persist(err)
		level := slog.LevelError
		if errors.Is(err, ErrDeparted) {
			level = slog.LevelInfo
		}
		n.log.Log(context.Background(), level, "node is stopping", "reason", err)
		ctx, cancel := context.WithTimeout(context.Background(), n.cfg.DrainTimeout)
		defer cancel()
		_ = n.closeWithCause(ctx, err)
	case <-n.done:
	}
}

// reportFatalError triggers an asynchronous shutdown. Only the first error is kept.
func (n *Node) reportFatalError(err error) {
	select {
	case n.fatalErrCh <- err:
	default:
	}
}

// Close drains and stops the node. It rejects new requests, notifies peers, waits for in-flight
// requests until ctx is canceled, and closes storage last. It returns when the node has stopped.
//
// A node with an API port first fails its health checks for Config.APIShutdownDelay, or for half of
// the time that ctx allows if that is shorter.
func (n *Node) Close(ctx context.Context) error { return n.closeWithCause(ctx, nil) }

// closeWithCause shuts the node down once and waits for it. cause is the fatal error, or nil for Close.
func (n *Node) closeWithCause(ctx context.Context, cause error) error {
	n.closeOnce.Do(func() {
		n.err = cause
		if cause == nil {
			n.leaveLoadBalancers(ctx, n.cfg.APIShutdownDelay)
		}
		n.beginStopping()
		go func() {
			defer close(n.done)
			n.stopComponents(ctx)
		}()
	})
	<-n.done
	return n.err
}

// stopComponents stops the API and client ports first, then the background jobs and the peer
// connections, and finally closes the storage.
func (n *Node) stopComponents(ctx context.Context) {
	n.status.SetNotServing("stopping")
	n.prepareRejoin()
	n.clientSrv.health.Shutdown()               // reports NOT_SERVING, and ignores later updates
	duplicate := errors.Is(n.err, ErrDuplicate) // a duplicate must not speak for the original
	if !duplicate {
		if err := n.membership.Leave(ctx); err != nil {
			n.log.Debug("failed to notify other nodes of the shutdown", "error", err)
		}
	}
	if n.apiSrv != nil {
		n.apiSrv.drain(ctx)
	}
	n.clientSrv.drain(ctx)
	n.tasks.Close()
	n.cancelJobs()
	n.coordinator.Close() // stores hints for in-flight writes
	errs := []error{n.transportSrv.Close(ctx)}
	n.peerSrv.Stop()
	n.epochConsensus.Close()
	n.peerPool.Close()
	n.workers.Close()
	n.backgroundWG.Wait()
	if !duplicate {
		n.flushArchive(ctx)
	}
	if n.wipeState.wipeAllowed {
		// This node has left the cluster, and [Node.Renew] may wipe its data directory next. Record
		// whether other nodes still need any local data, in which case Renew refuses. All writers
		// have stopped, so the result cannot change.
		n.wipeState.pendingHandoffReason, n.wipeState.handoffChecked = n.pendingHandoffReason(), true
		if n.wipeState.rejoinRecords != nil && n.wipeState.pendingHandoffReason == "" {
			n.audit.Info("audit", "event", "SelfHeal", "target", "hand off the data of "+n.cfg.Name+" to wipe it", "outcome", "done")
		}
	}
	if errors.Is(n.err, ErrRebuild) {
		n.audit.Info("audit", "event", "SelfHeal", "target", "stop "+n.cfg.Name+" to set its data aside", "outcome", "done")
	}
	n.metadataManager.Close()
	if n.err == nil {
		n.store.FlushBeforeClose(ctx)
	}
	n.writeFailureMarker()
	errs = append(errs, n.membership.Close(), n.httpSrv.Close(ctx), n.store.Close(), n.closeTracing(), n.audit.Close())
	if err := errors.Join(errs...); err != nil && n.err == nil && n.store.Err() == nil {
		n.log.Warn("stopped with errors", "error", err)
	}
}

// archiveFlushTimeout bounds the final upload to the backup archive at shutdown. Data that is not
// uploaded in time stays on the local disk.
const archiveFlushTimeout = 2 * time.Second

func (n *Node) flushArchive(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), archiveFlushTimeout)
	defer cancel()
	n.backup.Archiver.Shutdown(ctx)
}
