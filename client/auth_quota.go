package client

import (
	"context"
	"strconv"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/protocol/callopts"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// UserQuota holds a user's maximum rates in the whole cluster. Zero means no limit. A Client that
// exceeds them waits and retries, until the call's deadline leaves no time; see [ErrRateQuota]. These
// retries do not count toward [MaxTries], unless that is 1.
type UserQuota struct {
	// User is the user's name.
	User string
	// RequestsPerSecond limits requests. Each item of a batch or transaction counts as one.
	RequestsPerSecond int64
	// BytesPerSecond limits the bytes of keys and values that are read and written, whether or not
	// a response returns them.
	BytesPerSecond int64
}

// UserQuotaChange lists the limits that [Client.SetUserQuota] changes. Zero values leave a limit as it is.
type UserQuotaChange struct {
	// RequestsPerSecond and BytesPerSecond are the new limits; see [UserQuota].
	RequestsPerSecond, BytesPerSecond int64
	// NoRequestLimit and NoByteLimit remove a limit. They take precedence over a new one.
	NoRequestLimit, NoByteLimit bool
}

// ThrottledUser describes a user that has exceeded its [UserQuota] on one node.
type ThrottledUser struct {
	// User is the user's name.
	User string
	// Node is the node's name.
	Node string
	// Rejected is the number of requests that the node has rejected for this reason.
	Rejected uint64
	// Ago is the time since the last rejection.
	Ago time.Duration
}

// SetUserQuota changes a user's maximum rates and returns the result. It requires [PermissionAdmin] and
// TLS between the nodes.
//
// Supported options: [Timeout].
func (c *Client) SetUserQuota(
	ctx context.Context, user string, change UserQuotaChange, opts ...CallOption,
) (UserQuota, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("set user quota", kindIdempotentWrite, opts),
		pb.ClusterClient.SetUserQuota, &pb.SetUserQuotaRequest{
			User:              user,
			RequestsPerSecond: limitProto(change.RequestsPerSecond, change.NoRequestLimit),
			BytesPerSecond:    limitProto(change.BytesPerSecond, change.NoByteLimit),
		})
	return userQuotaFromProto(reply.GetQuota()), err
}

// ListUserQuotas returns the quotas of all users that have one, sorted by user. It requires
// [PermissionAdmin].
//
// Supported options: [Timeout].
func (c *Client) ListUserQuotas(ctx context.Context, opts ...CallOption) ([]UserQuota, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("list user quotas", kindRead, opts),
		pb.ClusterClient.ListUserQuotas, &pb.ListUserQuotasRequest{})
	if err != nil {
		return nil, err
	}
	return mapSlice(reply.GetQuotas(), userQuotaFromProto), nil
}

func userQuotaFromProto(q *pb.UserQuota) UserQuota {
	return UserQuota{q.GetUser(), int64(q.GetRequestsPerSecond()), int64(q.GetBytesPerSecond())}
}

func throttledUsersFromProto(status *pb.StatusResponse) (out []ThrottledUser) {
	for _, n := range status.Nodes {
		for _, u := range n.GetTroubles().GetThrottledUsers() {
			out = append(out, ThrottledUser{u.GetUser(), n.Name, u.GetRejected(), durationFromMillis(u.GetAgoMs())})
		}
	}
	return out
}

// limitProto returns nil to keep a limit, and 0 to remove it. A negative limit becomes one that nodes reject.
func limitProto(limit int64, remove bool) *uint64 {
	switch {
	case remove:
		return new(uint64)
	case limit == 0:
		return nil
	}
	return new(uint64(limit))
}

// awaitRateQuota waits after a RATE_QUOTA error, and reports whether to retry. The node is healthy, so
// the retry goes to it again, and spends neither an attempt nor the retry budget.
func (p *retryState) awaitRateQuota(ctx context.Context, rejection *Error) bool {
	// A gateway's caller does the waiting.
	if p.client.isGateway || p.client.opts.maxAttempts == 1 || callopts.From(ctx).NoQuotaRetry {
		return false
	}
	ms, _ := strconv.ParseInt(rejection.Metadata["retry_after_ms"], 10, 32) // 0 if the key is missing
	// The backoff spreads out the calls that were all told the same time.
	wait := max(durationFromMillis(ms), p.backoff.next())
	// A retry that has no time to be answered would turn the rejection into an unknown outcome.
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= wait+p.allowance+minAttemptTimeout {
		return false
	}
	if !workers.Sleep(ctx, wait) {
		return false
	}
	p.attemptsWithoutProgress = max(p.attemptsWithoutProgress-1, 0)
	p.routeIndex = (p.routeIndex + len(p.route) - 1) % len(p.route)
	p.attemptTimeout = min(p.attemptTimeout, p.call.attemptTimeout) // every attempt doubles it
	return true
}

// rateLimitMemory is how long a Client expects further RATE_QUOTA errors after one.
const rateLimitMemory = 10 * time.Second

// wantsPromptRejection reports whether an attempt should carry a short deadline because the user is at a rate
// quota. A node may hold back a request with a distant deadline, and a few of those fill the concurrency limit.
func (p *retryState) wantsPromptRejection(e *endpoint, now time.Time) bool {
	at := p.client.rateLimitedAt.Load()
	return at != nil && now.Sub(*at) < rateLimitMemory && p.call.attemptTimeout > 0 && !p.movesLargeValue(e)
}
