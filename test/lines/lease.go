package lines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/lease"
	"github.com/starling-db/starling/test/history"
)

// Several clients (holders) compete for one lease and write one item with its fencing token. They
// never renew the lease and keep writing after it expires, like a paused process, so only the
// fencing token can stop their writes.

const (
	leaseName = "turn"
	leaseTTL  = lease.MinTTL
	// maxHoldTime bounds how long a holder keeps writing after it acquires the lease.
	maxHoldTime = 3 * leaseTTL
)

var fencedKey = client.NewKey("guarded", "")

// leaseHistory records the lease periods and successful writes of all holders.
type leaseHistory struct {
	mu      sync.Mutex
	periods []leasePeriod
	writes  []fencedWrite
}

// leasePeriod is a period in which a holder may assume that it holds the lease.
type leasePeriod struct {
	session   int
	token     uint64
	from, end time.Time
}

// fencedWrite is a successful write with a fencing token.
type fencedWrite struct {
	session int
	token   uint64
	dot     client.Dot
}

// runHolder repeatedly acquires the lease and writes with its token, until ctx is done.
func (t *leaseHistory) runHolder(ctx context.Context, session int, c *client.Client, rng *rand.Rand) {
	for ctx.Err() == nil {
		info, err := lease.Take(ctx, c, leaseName, lease.TTL(leaseTTL))
		if err != nil {
			time.Sleep(retryDelay) // a fault may outlast the retries of lease.Take
			continue
		}
		s := leasePeriod{session: session, token: info.Token, from: time.Now(), end: info.Until}
		stop := time.Now().Add(time.Duration(rng.Int64N(int64(maxHoldTime))))
		for time.Now().Before(stop) && ctx.Err() == nil {
			w, err := c.Put(ctx, Bucket, fencedKey, fmt.Appendf(nil, "%d",
				session), client.WithFence(info.Token), client.Timeout(time.Second))
			if errors.Is(err, client.ErrStaleToken) {
				break
			}
			if err == nil && w.Dot != (client.Dot{}) {
				t.recordWrite(fencedWrite{session, info.Token, w.Dot})
			}
			time.Sleep(10 * time.Millisecond)
		}
		if now := time.Now(); now.Before(s.end) {
			s.end = now
		}
		t.mu.Lock()
		t.periods = append(t.periods, s)
		t.mu.Unlock()
		if rng.IntN(2) == 0 {
			_ = lease.Release(ctx, c, leaseName, info.Token) // on failure, the lease expires
		}
	}
}

func (t *leaseHistory) recordWrite(w fencedWrite) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.writes = append(t.writes, w)
}

// check reports overlapping holders, tokens that do not increase, and writes that were ordered
// after a write with a higher token.
func (t *leaseHistory) check() (violations []history.Violation) {
	report := func(format string, args ...any) {
		violations = append(violations, history.Violation{
			Checker: "lease", Op: -1, Message: fmt.Sprintf(format, args...),
		})
	}
	slices.SortFunc(t.periods, func(a, b leasePeriod) int { return a.from.Compare(b.from) })
	for i := 1; i < len(t.periods); i++ {
		a, b := t.periods[i-1], t.periods[i]
		if b.from.Before(a.end) {
			report("session %d acquired the lease %v before session %d lost it", b.session, a.end.Sub(b.from), a.session)
		}
		if b.token <= a.token {
			report("token %016x of session %d was issued after %016x of session %d", b.token, b.session, a.token, a.session)
		}
	}
	slices.SortFunc(t.writes, func(a, b fencedWrite) int {
		return cmp.Or(cmp.Compare(a.dot.HLC, b.dot.HLC), cmp.Compare(a.dot.Actor, b.dot.Actor))
	})
	for i := 1; i < len(t.writes); i++ {
		if a, b := t.writes[i-1], t.writes[i]; b.token < a.token {
			report("session %d wrote with token %016x after session %d wrote with %016x",
				b.session, b.token, a.session, a.token)
		}
	}
	return violations
}
