package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// A long poll cannot distinguish a paused node from one with nothing to report, and gRPC's
// keepalive takes at least 10 s. The Client therefore pings a node while long polls are waiting on
// it. All polls to a node share the pings.
const (
	heartbeatInterval = 500 * time.Millisecond
	// initialPingTimeout is how long a node may leave pings unanswered before a long poll fails
	// over to another node. WaitChange doubles the limit after each such failover.
	initialPingTimeout = 1200 * time.Millisecond
)

// errNodeUnresponsive ends a long poll whose node does not answer pings.
var errNodeUnresponsive = errors.New("the node is not responding")

// heartbeat holds the times of the last ping to a node and of the last reply, in Unix nanoseconds.
type heartbeat struct{ lastPingNanos, lastReplyNanos atomic.Int64 }

// pollWhileResponsive runs a long poll. If the node does not respond for maxSilence, it cancels the
// poll and returns errNodeUnresponsive.
func (e *endpoint) pollWhileResponsive(ctx context.Context, maxSilence time.Duration, poll func(context.Context) error,
) error {
	// A Client that runs inside a node (see [Through]) has no connection to ping.
	if e.conn == nil {
		return poll(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var monitor sync.WaitGroup
	monitor.Go(func() { cancel(e.pingUntilUnresponsive(ctx, maxSilence)) })
	err := poll(ctx)
	cancel(nil)
	monitor.Wait()
	if err != nil && errors.Is(context.Cause(ctx), errNodeUnresponsive) {
		return errNodeUnresponsive
	}
	return err
}

// pingUntilUnresponsive returns errNodeUnresponsive when the node has not responded for maxSilence,
// or nil when ctx ends.
func (e *endpoint) pingUntilUnresponsive(ctx context.Context, maxSilence time.Duration) error {
	start := time.Now().UnixNano()
	for {
		now, sent := time.Now(), e.heartbeat.lastPingNanos.Load()
		deadline := time.Unix(0, max(start, e.heartbeat.lastReplyNanos.Load())).Add(maxSilence)
		nextPing := time.Unix(0, max(start, sent)).Add(heartbeatInterval)
		switch {
		case ctx.Err() != nil:
			return nil
		case !now.Before(deadline):
			return errNodeUnresponsive
		case now.Before(nextPing):
			select {
			case <-ctx.Done():
			case <-time.After(earliest(nextPing, deadline).Sub(now)):
			}
		case e.heartbeat.lastPingNanos.CompareAndSwap(sent, now.UnixNano()):
			e.ping(ctx, deadline)
		}
	}
}

// ping sends one health check. Any result except a timeout or cancellation counts as a response.
// Pings need to detect only a hung node, because a broken connection fails the long poll directly.
func (e *endpoint) ping(ctx context.Context, deadline time.Time) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	_, err := healthpb.NewHealthClient(e.conn).Check(ctx, &healthpb.HealthCheckRequest{})
	if code := status.Code(err); code != codes.DeadlineExceeded && code != codes.Canceled {
		e.heartbeat.lastReplyNanos.Store(time.Now().UnixNano())
	}
}
