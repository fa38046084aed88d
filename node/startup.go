package node

import (
	"context"
	"fmt"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/membership"
)

// startupPollInterval is how often a starting node rechecks a condition that it waits for.
const startupPollInterval = 50 * time.Millisecond

// metadataCatchUpTimeout is how long a starting node tries to update its metadata from a peer. It
// then serves with its stored metadata, because an isolated node must still accept sloppy-quorum
// writes. The same limit applies to the wait for the peers' clock readings.
const metadataCatchUpTimeout = 5 * time.Second

// peerWaitTimeout is how long a starting node waits for the other members to appear alive, and
// later for them to become ready.
const peerWaitTimeout = 2 * time.Second

// becomeReady runs the startup sequence: join a cluster, update the metadata, check the members'
// releases, compare clocks, check for a disk rollback, wait until the wall clock has caught up with
// the hybrid clock, and then serve peers and finally clients.
func (n *Node) becomeReady(ctx context.Context) {
	n.status.SetNotServing("waiting to join a cluster")
	select {
	case <-ctx.Done():
		return
	case <-n.metadataManager.Bootstrapped():
	}
	n.membership.TriggerRejoin() // the metadata may list nodes that gossip has not discovered yet
	guard := releaseGuard{n}
	for {
		n.status.SetNotServing("updating cluster metadata")
		n.catchUpMetadata(ctx) // also gives gossip the time to find the running members
		if !guard.awaitMembers(ctx) || ctx.Err() != nil {
			break
		}
	}
	n.prober.ProbeLivePeers(ctx)
	if n.stopIfDamaged(ctx) {
		return
	}
	n.store.ResumeCompactions()
	n.status.SetNotServing("comparing this node's clock with the clocks of other nodes")
	start := n.opts.Elapsed()
	for !n.prober.HasMajorityOfClockReadings() && n.opts.Elapsed()-start < metadataCatchUpTimeout &&
		workers.Sleep(ctx, startupPollInterval) {
		n.prober.ProbeLivePeers(ctx)
	}
	n.status.SetNotServing("querying other nodes to check whether this node's disk was rolled back")
	n.rollbackDetector.CheckWithPeers(ctx, n.repairSessions)
	for reason := n.clockSkew.StartupClockProblem(); reason != ""; reason = n.clockSkew.StartupClockProblem() {
		n.status.SetNotServing(reason)
		if !workers.Sleep(ctx, startupPollInterval) {
			return
		}
	}
	if err := guard.pass(ctx); err != nil {
		if ctx.Err() == nil {
			n.reportFatalError(fmt.Errorf("failed to record the upgrade: %w", err))
		}
		return
	}
	n.clockGuard.MarkWallClockVerified()
	if n.clockSkew.Corroborated() && !n.clockSkew.Suspect() {
		n.status.SetNotServing("spooling the changes from before the restart")
		_ = n.backup.Archiver.SpoolDowntime(ctx) // the archiver retries, and reports a lasting error
	}
	if !n.status.StartServingPeers() {
		return
	}
	n.watermarks.MarkServing()
	n.membership.ScheduleMetaUpdate()
	if !n.metadataManager.Snapshot().IsMember(n.id) {
		n.membership.AnnounceReadyDirectly() // the join cannot be planned until every member knows
	}
	n.prober.AwaitPeersReady(ctx, peerWaitTimeout)
	n.accessControl.SyncFromPeer(ctx)
	// Activate the shared keys before serving clients. A client may present a causal context that
	// another node signed with a newer key.
	if err := n.sharedKeys.ActivateSharedKeys(ctx, n.membership); err != nil {
		n.log.Warn("failed to apply the cluster's shared keys", "error", err)
	}
	if !n.status.StartServingClients(func() { n.clientSrv.setServing(true) }) {
		return
	}
	n.log.Info("ready", "cluster", n.cfg.Cluster, "node", n.id, "client_addr", n.addrs.Client)
}

// catchUpMetadata exchanges metadata with the members that are reachable in time. It also waits
// briefly for the others to appear alive, because a node without live peers would fail requests.
func (n *Node) catchUpMetadata(ctx context.Context) {
	start := n.opts.Now()
	// Nodes that return together are equally outdated, and may not know of a new epoch or that backups were
	// enabled. The node therefore asks one member for each version of the metadata that gossip announces.
	merged := make(map[uint64]bool) // by fingerprint
	for {
		missing := 0
		for _, m := range n.metadataManager.Snapshot().Members() {
			switch peer, _ := n.view.Node(m.ID); {
			case m.ID == n.id:
			case n.failureDetector.State(m.ID) != membership.Alive:
				missing++
			case !merged[peer.Meta.GetDocument()]:
				if _, err := n.metadataManager.SyncWith(ctx, m.ID); err == nil {
					merged[peer.Meta.GetDocument()] = true
				} else {
					missing++
				}
			}
		}
		took := n.opts.Now().Sub(start)
		alone := len(n.metadataManager.Snapshot().Members()) == 1
		if alone || len(merged) > 0 && (missing == 0 || took >= peerWaitTimeout) || took >= metadataCatchUpTimeout ||
			!workers.Sleep(ctx, startupPollInterval) {
			return
		}
	}
}
