package admission

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/adaptive"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/quota"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Where requests cannot queue, the node slows a flood by holding back its rejections.

const (
	// maxDelayedBytes excludes the requests that hold reserved memory, for which others may be waiting.
	maxDelayedBytes = 256 << 10
	// The token bucket of SessionRejections is generous, so that it spares clients that back off.
	sessionRejectionRate  = 1000
	sessionRejectionBurst = 2000
)

// delayRejection waits before a request of size bytes fails with RATE_QUOTA, if the user has many such errors.
func (g *Gate) delayRejection(ctx context.Context, user *quota.User, size int) {
	if size > maxDelayedBytes {
		return
	}
	release, err := g.delayedRejections.TryAcquire(int64(size + adaptive.WaiterOverheadBytes))
	if err != nil {
		return
	}
	defer release()
	if delay := user.RejectionDelay(g.queueWait(ctx)); delay > 0 {
		workers.Sleep(ctx, delay)
	}
}

// SessionRejections paces the rejections on one Session stream. It is safe for concurrent use.
type SessionRejections struct {
	gate  *Gate
	pacer *quota.RejectionPacer
}

// NewSessionRejections returns the state of a new stream.
func (g *Gate) NewSessionRejections() SessionRejections {
	return SessionRejections{g, quota.NewRejectionPacer(sessionRejectionRate, sessionRejectionBurst)}
}

// Delay returns how long to hold back the reply to m, which has failed with err.
func (s SessionRejections) Delay(call *Call, m *pb.SessionRequest, err error) time.Duration {
	reason := rpcerr.From(err).Reason
	// The Go client would take a late RATE_QUOTA for overload, and hold back all its other calls.
	isPaced := reason == pb.Reason_REASON_OVERLOADED || reason == pb.Reason_REASON_RATE_QUOTA && !call.isShortAttempt()
	if !isPaced || isLeaseRequest(m.GetChange()) {
		return 0
	}
	return s.pacer.Delay(s.gate.queueWait(call))
}
