package inprocess

import (
	"context"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/transport/frames"
)

// QuotaScope keeps large unary replies counted against the node's memory quota until the caller has
// finished using them. Without a QuotaScope, the quota is released when the call returns.
//
// Once a QuotaScope holds the quota of one reply, further unary calls in the QuotaScope fail with
// ResourceExhausted and have no effect. This keeps a caller from accumulating large replies, and
// from deadlocking by waiting for quota that the same caller holds.
type QuotaScope struct {
	mu          sync.Mutex
	heldReplies []*frames.TrackedMessage
}

type scopeKey struct{}

var errScopeFull = status.Error(codes.ResourceExhausted,
	"the response reached its size limit; request the remaining items separately")

// WithQuotaScope returns a context whose calls belong to a new QuotaScope. The caller must call
// QuotaScope.Release after those calls have returned.
func WithQuotaScope(ctx context.Context) (context.Context, *QuotaScope) {
	s := new(QuotaScope)
	return context.WithValue(ctx, scopeKey{}, s), s
}

// Release frees the memory quota of the replies that were received in s.
func (s *QuotaScope) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, reply := range s.heldReplies {
		reply.OnRelease()
	}
	s.heldReplies = nil
}

// retainQuota keeps reply's memory quota reserved until Release is called. If s is nil, it frees the quota
// immediately.
func (s *QuotaScope) retainQuota(reply *frames.TrackedMessage) {
	if s == nil {
		reply.OnRelease()
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heldReplies = append(s.heldReplies, reply)
}

func (s *QuotaScope) holdsLargeReply() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.heldReplies) > 0
}
