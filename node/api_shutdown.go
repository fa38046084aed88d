package node

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// backlogDrainTime is the time to complete and accept the TCP handshakes that have begun.
	backlogDrainTime = 250 * time.Millisecond
	busyPollInterval = 10 * time.Millisecond
	// departureDelayFactor multiplies APIShutdownDelay for a node that has left the cluster. Kubernetes
	// takes a pod that it terminates out of its Services at once, but needs 15 seconds of failed probes
	// for one that stops by itself.
	departureDelayFactor = 4
)

// IsStopping reports whether health checks must fail because the node is about to refuse requests.
func (b *APIBackend) IsStopping() bool { return b.node.lameDuck.Load() }

// Draining returns a context that is canceled when the API port closes. Handlers must then end their
// streams. Other requests can run to completion.
func (b *APIBackend) Draining() context.Context { return b.draining }

// leaveLoadBalancers moves the API's traffic to other nodes while this node still works. A proxy with
// health checks reacts during the delay. Any other proxy finds its connections refused, and can safely
// send those requests elsewhere.
func (n *Node) leaveLoadBalancers(ctx context.Context, delay time.Duration) {
	if deadline, ok := ctx.Deadline(); ok {
		delay = min(delay, time.Until(deadline)/2)
	}
	if n.apiSrv == nil || n.apiSrv.socket == nil || delay <= 0 || n.NotReady() != "" {
		return
	}
	n.log.Info("failing health checks before the shutdown", "duration", delay)
	n.lameDuck.Store(true)
	n.clientSrv.health.Shutdown()
	if !workers.Sleep(ctx, delay) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	n.apiSrv.finishAccepted(ctx)
}

// finishAccepted closes the port, and waits for the requests of the accepted connections until ctx is
// canceled. http.Server.Shutdown would drop the requests that it has not read yet.
func (s *apiServer) finishAccepted(ctx context.Context) {
	// Closing a listener resets the connections in its backlog, whose clients may have sent a write.
	if ignoreNewConnections(s.socket) {
		workers.Sleep(ctx, backlogDrainTime)
	}
	s.beginDraining()
	_ = s.socket.Close() // the port is unusable either way
	for workers.Sleep(ctx, busyPollInterval) {
		if s.busyConns.Load() == 0 {
			return
		}
	}
}
