package quota

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// peerDemandLifetime is how long the demand of a silent peer keeps its share.
	peerDemandLifetime = 10 * time.Second
	// throttledLifetime is how long a user counts as throttled after a rejection.
	throttledLifetime = 5 * time.Minute
)

// The names of a user's two limits, in errors and metrics.
const (
	requestLimit = "requests"
	byteLimit    = "bytes"
)

// Rates enforces this node's share of each user's rate quota. Nodes exchange their demand in pings, and
// divide a quota in proportion to it. It is safe for concurrent use.
type Rates struct {
	quotas func() map[string]auth.Quota
	users  sync.Map // name to *User; Demand removes the users that have no quota any more

	mu    sync.Mutex // acquired after User.mu
	peers map[ring.NodeID]peerDemand
}

// peerDemand is a peer's latest report.
type peerDemand struct {
	receivedAt time.Time
	byUser     map[string]*pb.UserDemand
}

// NewRates returns a Rates for the current result of quotas, which is called for every request.
func NewRates(quotas func() map[string]auth.Quota) *Rates {
	return &Rates{quotas: quotas, peers: map[ring.NodeID]peerDemand{}}
}

// InUse reports whether any user has a quota. r may be nil.
func (r *Rates) InUse() bool { return r != nil && len(r.quotas()) > 0 }

// User returns the limiter of a user, or nil if the user has no quota.
func (r *Rates) User(name string) *User {
	if _, ok := r.quotas()[name]; !ok {
		return nil
	}
	u, ok := r.users.Load(name)
	if !ok {
		now := time.Now()
		u, _ = r.users.LoadOrStore(name, &User{rates: r, name: name, refilledAt: now, windowStart: now})
	}
	return u.(*User)
}

// Demand returns the load that users with quotas offer to this node.
func (r *Rates) Demand() (out []*pb.UserDemand) {
	for name, value := range r.users.Range {
		u := value.(*User)
		if _, ok := r.quotas()[u.name]; !ok {
			r.users.Delete(name)
			continue
		}
		u.lockAndUpdate()
		requests, bytes := u.requests.demand(), u.bytes.demand()
		u.mu.Unlock()
		if requests > 0 || bytes > 0 {
			out = append(out, &pb.UserDemand{User: u.name, RequestRate: requests, ByteRate: bytes})
		}
	}
	return out
}

// RecordDemand replaces a peer's demand.
func (r *Rates) RecordDemand(from ring.NodeID, demand []*pb.UserDemand) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(demand) == 0 {
		delete(r.peers, from)
		return
	}
	report := peerDemand{time.Now(), make(map[string]*pb.UserDemand, len(demand))}
	for _, d := range demand {
		if isRate(d.GetRequestRate()) && isRate(d.GetByteRate()) {
			report.byUser[d.GetUser()] = d
		}
	}
	r.peers[from] = report
}

// isRate reports false for NaN and for values that would make a share infinite or negative.
func isRate(x float64) bool { return x >= 0 && x < 1e30 }

func (r *Rates) sumPeerDemand(user string, now time.Time) (requests, bytes float64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, report := range r.peers {
		if now.Sub(report.receivedAt) > peerDemandLifetime {
			delete(r.peers, id)
			continue
		}
		requests += report.byUser[user].GetRequestRate()
		bytes += report.byUser[user].GetByteRate()
	}
	return requests, bytes
}

// Use is a user's demand in the whole cluster, relative to one of its limits.
type Use struct {
	User, Limit string
	Ratio       float64
}

// Uses returns an entry for each limit of each user.
func (r *Rates) Uses() (out []Use) {
	for name := range r.quotas() {
		u := r.User(name)
		if u == nil {
			continue
		}
		u.lockAndUpdate()
		for limit, b := range map[string]tokenBucket{requestLimit: u.requests, byteLimit: u.bytes} {
			if b.limit != 0 {
				out = append(out, Use{name, limit, (b.demand() + b.peerDemand) / b.limit})
			}
		}
		u.mu.Unlock()
	}
	return out
}

// Throttled returns the users whose requests this node has recently rejected, sorted by name.
func (r *Rates) Throttled() (out []*pb.ThrottledUser) {
	for _, value := range r.users.Range {
		u := value.(*User)
		u.mu.Lock()
		if ago := time.Since(u.lastRejectedAt); u.numRejected > 0 && ago < throttledLifetime {
			out = append(out, &pb.ThrottledUser{User: u.name, Rejected: u.numRejected, AgoMs: ago.Milliseconds()})
		}
		u.mu.Unlock()
	}
	slices.SortFunc(out, func(a, b *pb.ThrottledUser) int { return cmp.Compare(a.GetUser(), b.GetUser()) })
	return out
}

// User limits one user's requests on this node. It is safe for concurrent use.
type User struct {
	rates *Rates
	name  string

	mu                      sync.Mutex
	requests, bytes         tokenBucket
	refilledAt, windowStart time.Time
	// windowItems and windowBytes sum the charges of the current window. bytesPerItem is their ratio in an
	// earlier window, which estimates the responses that rejected requests would have had.
	windowItems, windowBytes, bytesPerItem float64
	numRejected                            uint64
	lastRejectedAt                         time.Time
}

// lockAndUpdate acquires u.mu, and brings the limits, tokens and demand up to date.
func (u *User) lockAndUpdate() {
	u.mu.Lock()
	now, quota := time.Now(), u.rates.quotas()[u.name]
	u.requests.setLimit(float64(quota.RequestsPerSecond))
	u.bytes.setLimit(float64(quota.BytesPerSecond))
	if length := now.Sub(u.windowStart); length >= demandWindow {
		u.requests.endWindow(length)
		u.bytes.endWindow(length)
		u.requests.peerDemand, u.bytes.peerDemand = u.rates.sumPeerDemand(u.name, now)
		if u.windowItems > 0 {
			u.bytesPerItem = u.windowBytes / u.windowItems
		}
		u.windowStart, u.windowItems, u.windowBytes = now, 0, 0
	}
	u.requests.refill(now.Sub(u.refilledAt))
	u.bytes.refill(now.Sub(u.refilledAt))
	u.refilledAt = now
}

func (u *User) chargeLocked(items, bytes int) {
	u.requests.charge(float64(items))
	u.bytes.charge(float64(bytes))
	u.windowItems += float64(items)
	u.windowBytes += float64(bytes)
}

// Charge accounts for work that cannot be rejected any more, such as a response.
func (u *User) Charge(items, bytes int) {
	u.lockAndUpdate()
	defer u.mu.Unlock()
	u.chargeLocked(items, bytes)
}

// TryOverdraft charges a request even if the user is in debt, unless the debt exceeds maxOverdraft. It reports
// whether it did.
func (u *User) TryOverdraft(items, bytes int) bool {
	u.lockAndUpdate()
	defer u.mu.Unlock()
	if !u.requests.allowsOverdraft() || !u.bytes.allowsOverdraft() {
		return false
	}
	u.chargeLocked(items, bytes)
	return true
}

// Admit charges a request, or rejects it with RATE_QUOTA.
func (u *User) Admit(items, bytes int) error {
	u.lockAndUpdate()
	requestWait, byteWait := u.requests.wait(), u.bytes.wait()
	if requestWait == 0 && byteWait == 0 {
		u.chargeLocked(items, bytes)
		u.mu.Unlock()
		return nil
	}
	u.requests.offered += float64(items)
	u.bytes.offered += max(float64(bytes), float64(items)*u.bytesPerItem)
	u.numRejected++
	u.lastRejectedAt = u.refilledAt
	maxRequests, maxBytes := uint64(u.requests.limit), uint64(u.bytes.limit)
	u.mu.Unlock()
	if requestWait >= byteWait {
		return u.rejection(requestLimit, maxRequests, fmt.Sprint(maxRequests, " requests"), requestWait)
	}
	return u.rejection(byteLimit, maxBytes, config.Bytes(maxBytes).String(), byteWait)
}

func (u *User) rejection(limit string, quota uint64, amount string, wait time.Duration) error {
	return &rpcerr.Fault{
		Code: codes.ResourceExhausted, Reason: pb.Reason_REASON_RATE_QUOTA,
		Message: fmt.Sprintf("user %s has exceeded its quota of %s per second", u.name, amount),
		Metadata: map[string]string{
			"user": u.name, "limit": limit, "quota": strconv.FormatUint(quota, 10),
			"retry_after_ms": strconv.FormatInt((wait + time.Millisecond - 1).Milliseconds(), 10),
		},
	}
}

// Wait is like Admit, but waits instead of rejecting. It fails only if ctx is done.
func (u *User) Wait(ctx context.Context, items, bytes int) error {
	for {
		u.lockAndUpdate()
		wait := max(u.requests.wait(), u.bytes.wait())
		if wait == 0 {
			u.chargeLocked(items, bytes)
			u.mu.Unlock()
			return nil
		}
		u.mu.Unlock()
		if !workers.Sleep(ctx, wait) {
			return ctx.Err()
		}
	}
}
