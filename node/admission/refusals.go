package admission

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Limits on the audit entries for refused administrative calls in one denialLogInterval. The limit
// per user keeps one user's flood from hiding the refusals of others. A refusal above the limits
// gets no entry of its own. It is only counted in a periodic summary (see denialLog).
const (
	maxAuditedRefusalsPerUser = 100
	maxAuditedRefusals        = 1000
)

// auditRateLimiter is a fixed-window rate limiter for audit entries. It is safe for concurrent use.
type auditRateLimiter struct {
	mu          sync.Mutex
	windowStart time.Time
	total       int            // entries logged since windowStart
	byUser      map[string]int // entries per user since windowStart; at most maxAuditedRefusals keys
}

// allow reports whether another refused call by user may be logged, and counts it if so.
func (b *auditRateLimiter) allow(user string, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byUser == nil || now.Sub(b.windowStart).Abs() >= denialLogInterval {
		b.windowStart, b.total, b.byUser = now, 0, make(map[string]int)
	}
	if b.total >= maxAuditedRefusals || b.byUser[user] >= maxAuditedRefusalsPerUser {
		return false
	}
	b.total++
	b.byUser[user]++
	return true
}

// auditRefusal writes an audit entry when the call of an authenticated user is refused. It skips
// data requests. req is nil if the request was not decoded.
func (g *Gate) auditRefusal(ctx context.Context, method string, req any, cause error) {
	if strings.HasPrefix(method, "/"+pb.KV_ServiceDesc.ServiceName+"/") ||
		strings.HasPrefix(method, "/"+pb.Transactions_ServiceDesc.ServiceName+"/") ||
		method == pb.Indexes_QueryIndex_FullMethodName || method == auth.StreamReadMethod ||
		!g.refusalLogLimiter.allow(CallerName(ctx), g.opts.Now()) {
		return
	}
	outcome := pb.Reason_REASON_FORBIDDEN
	if f, ok := errors.AsType[*rpcerr.Fault](cause); ok {
		outcome = f.Reason
	}
	g.writeAuditEntry(ctx, slog.LevelWarn, method, req,
		"outcome", rpcerr.ReasonName(outcome), "why", denialReason(cause))
}

// denialReason returns the text that is logged for a refusal. It contains no item key.
func denialReason(cause error) string {
	if denied, ok := errors.AsType[*auth.DeniedError](cause); ok {
		return rpcerr.Truncate(denied.Summary(), maxAuditFieldBytes)
	}
	return rpcerr.Truncate(cause.Error(), maxAuditFieldBytes)
}
