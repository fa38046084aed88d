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

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// peerDemandLifetime is how long the demand of a silent peer keeps its share.
	peerDemandLifetime = 10 * time.Second
	// throttledLifetime is how long a user counts as throttled after a rejection.
	throttledLifetime = 5 * time.Minute
	// rejectionRate and rejectionBurst are the token bucket of User.RejectionDelay.
	rejectionRate  = 200
	rejectionBurst = 1000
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
	byUser     map[string]*peerpb.UserDemand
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
		u, _ = r.users.LoadOrStore(name, newUser(r, name))
	}
	return u.(*User)
}

// Demand returns the load that users with quotas offer to this node.
func (r *Rates) Demand() (out []*peerpb.UserDemand) {
	for name, value := range r.users.Range {
		u := value.(*User)
		if _, ok := r.quotas()[u.name]; !ok {
			r.users.Delete(name)
			continue
		}
		if demand := u.demand(); demand != nil {
			out = append(out, demand)
		}
	}
	return out
}

// demand returns nil if the user is idle.
func (u *User) demand() *peerpb.UserDemand {
	u.lockAndUpdate()
	defer u.mu.Unlock()
	var all []*peerpb.UserDemand
	numInUse := 0
	for class, a := range u.allowances {
		all = append(all, &peerpb.UserDemand{RequestRate: a.requests.demand(), ByteRate: a.bytes.demand()})
		if a.requests.demand() > 0 || a.bytes.demand() > 0 {
			numInUse = class + 1
		}
	}
	if numInUse == 0 {
		return nil
	}
	all[Ordinary].User, all[Ordinary].Allowances = u.name, all[1:numInUse]
	return all[Ordinary]
}

// demandOfClass returns nil if d, which may be nil, lacks the class.
func demandOfClass(d *peerpb.UserDemand, class Class) *peerpb.UserDemand {
	switch {
	case class == Ordinary:
		return d
	case int(class) <= len(d.GetAllowances()):
		return d.GetAllowances()[class-1]
	}
	return nil
}

// RecordDemand replaces a peer's demand.
func (r *Rates) RecordDemand(from ring.NodeID, demand []*peerpb.UserDemand) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(demand) == 0 {
		delete(r.peers, from)
		return
	}
	report := peerDemand{time.Now(), make(map[string]*peerpb.UserDemand, len(demand))}
	for _, d := range demand {
		report.byUser[d.GetUser()] = d
	}
	r.peers[from] = report
}

// isRate reports false for NaN and for values that would make a share infinite or negative.
func isRate(x float64) bool { return x >= 0 && x < 1e30 }

func (r *Rates) sumPeerDemand(user string, class Class, now time.Time) (requests, bytes float64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, report := range r.peers {
		if now.Sub(report.receivedAt) > peerDemandLifetime {
			delete(r.peers, id)
			continue
		}
		if d := demandOfClass(report.byUser[user], class); isRate(d.GetRequestRate()) && isRate(d.GetByteRate()) {
			requests += d.GetRequestRate()
			bytes += d.GetByteRate()
		}
	}
	return requests, bytes
}

// Use is a user's demand in the whole cluster, relative to one of its limits.
type Use struct {
	User, Limit string
	Ratio       float64 // of the allowance with the most demand
	Charged     uint64  // the requests or bytes that this node has charged to the user so far
}

// Uses returns an entry for each limit of each user.
func (r *Rates) Uses() (out []Use) {
	for name := range r.quotas() {
		u := r.User(name)
		if u == nil {
			continue
		}
		u.lockAndUpdate()
		ordinary, paced := &u.allowances[Ordinary], &u.allowances[PacedBulk]
		if ordinary.requests.limit != 0 {
			ratio := max(ordinary.requests.usedRatio(), paced.requests.usedRatio())
			out = append(out, Use{name, requestLimit, ratio, uint64(u.chargedItems)})
		}
		if ordinary.bytes.limit != 0 {
			u.reportedBytes = max(u.reportedBytes, u.chargedBytes) // a refund must not look like a counter's reset
			ratio := max(ordinary.bytes.usedRatio(), paced.bytes.usedRatio())
			out = append(out, Use{name, byteLimit, ratio, uint64(u.reportedBytes)})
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
	rates      *Rates
	name       string
	rejections *RejectionPacer

	mu                      sync.Mutex
	allowances              [numClasses]allowance
	refilledAt, windowStart time.Time
	numRejected             uint64
	lastRejectedAt          time.Time
	overdueUntil            time.Time // when the deletes that started in debt have used up their overdueItemTime

	chargedItems, chargedBytes, reportedBytes int64
}

func newUser(r *Rates, name string) *User {
	now := time.Now()
	u := &User{rates: r, name: name, refilledAt: now, windowStart: now,
		rejections: NewRejectionPacer(rejectionRate, rejectionBurst)}
	for class := range u.allowances {
		u.allowances[class].head = make(chan struct{}, 1)
	}
	return u
}

// lockAndUpdate acquires u.mu, and brings the limits, tokens and demand up to date.
func (u *User) lockAndUpdate() {
	u.mu.Lock()
	now, quota := time.Now(), u.rates.quotas()[u.name]
	window, elapsed := now.Sub(u.windowStart), now.Sub(u.refilledAt)
	for class := range numClasses {
		a := &u.allowances[class]
		a.requests.setLimit(float64(quota.RequestsPerSecond))
		a.bytes.setLimit(float64(quota.BytesPerSecond))
		if class == PacedBulk || class == PacedSmall {
			a.requests.limitDebt(maxPacedDebt)
			a.bytes.limitDebt(maxPacedDebt)
		}
		if window >= demandWindow {
			a.endWindow(window)
			a.requests.peerDemand, a.bytes.peerDemand = u.rates.sumPeerDemand(u.name, class, now)
			if first, ok := class.yieldsTo(); ok {
				a.requests.peerPriority, a.bytes.peerPriority = u.rates.sumPeerDemand(u.name, first, now)
			}
			u.windowStart = now
		}
		if class, ok := class.yieldsTo(); ok {
			first := &u.allowances[class]
			a.requests.ownPriority, a.bytes.ownPriority = first.requests.usedShare(), first.bytes.usedShare()
		}
		a.requests.refill(elapsed)
		a.bytes.refill(elapsed)
	}
	u.refilledAt = now
}

func (u *User) chargeLocked(class Class, items, bytes int) {
	u.allowances[class].charge(items, bytes)
	switch class {
	case Lease:
		u.allowances[Ordinary].charge(items, bytes)
	case PacedSmall:
		u.allowances[PacedBulk].charge(items, bytes)
	}
	u.chargedItems += int64(items)
	u.chargedBytes += int64(bytes)
}

// Charge accounts for work that cannot be rejected any more, such as a response.
func (u *User) Charge(class Class, items, bytes int) {
	u.lockAndUpdate()
	defer u.mu.Unlock()
	u.chargeLocked(class, items, bytes)
}

// TryOverdraft charges a request even if the user is in debt, unless the debt exceeds maxOverdraft. It reports
// whether it did.
func (u *User) TryOverdraft(class Class, items, bytes int) bool {
	u.lockAndUpdate()
	defer u.mu.Unlock()
	if a := &u.allowances[class]; !a.requests.allowsOverdraft() || !a.bytes.allowsOverdraft() {
		return false
	}
	u.chargeLocked(class, items, bytes)
	return true
}

// Admit charges a request, or rejects it with RATE_QUOTA.
func (u *User) Admit(class Class, items, bytes int) error {
	u.lockAndUpdate()
	defer u.mu.Unlock()
	if a := &u.allowances[class]; a.wait() > 0 {
		return u.rejectLocked(a, items, bytes)
	}
	u.chargeLocked(class, items, bytes)
	return nil
}

// RejectIfInDebt is like Admit for an Ordinary request, but charges nothing.
func (u *User) RejectIfInDebt(items int) error {
	u.lockAndUpdate()
	defer u.mu.Unlock()
	if a := &u.allowances[Ordinary]; a.wait() > 0 {
		return u.rejectLocked(a, items, 0)
	}
	return nil
}

// RejectionDelay returns how long to hold back a rejection, up to limit, so that a client that never backs off
// cannot keep the node busy. Its connections become free one by one, so it can still use its quota.
func (u *User) RejectionDelay(limit time.Duration) time.Duration {
	return u.rejections.Delay(limit)
}

// rejectLocked counts a request as demand, and returns its error.
func (u *User) rejectLocked(a *allowance, items, bytes int) error {
	a.requests.offered += float64(items)
	a.bytes.offered += max(float64(bytes), float64(items)*a.bytesPerItem)
	u.numRejected++
	u.lastRejectedAt = u.refilledAt
	maxRequests, maxBytes := uint64(a.requests.limit), uint64(a.bytes.limit)
	if maxRequests != 0 && a.requests.wait() >= a.bytes.wait() {
		return u.rejection(requestLimit, maxRequests, fmt.Sprint(maxRequests, " requests"), a.wait())
	}
	return u.rejection(byteLimit, maxBytes, config.Bytes(maxBytes).String(), a.wait())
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

// Wait is like Admit for an Ordinary request, but waits instead of rejecting. It fails only if ctx is done.
func (u *User) Wait(ctx context.Context, items, bytes int) error {
	for {
		u.lockAndUpdate()
		wait := u.allowances[Ordinary].wait()
		if wait == 0 {
			u.chargeLocked(Ordinary, items, bytes)
			u.mu.Unlock()
			return nil
		}
		u.mu.Unlock()
		if !workers.Sleep(ctx, wait) {
			return ctx.Err()
		}
	}
}
