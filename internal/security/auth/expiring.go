package auth

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// A use of a token is recorded if its remaining lifetime is between these bounds. Tokens do not carry
	// the time of their issue, so the lower bound is what excludes login tokens.
	minTrackedLifetime, maxTrackedLifetime = LoginTTL + time.Hour, 7 * 24 * time.Hour
	// A token is in use if its uses span minUseSpan, and the last one was at most maxIdleTime ago.
	minUseSpan, maxIdleTime = time.Hour, 25 * time.Hour
	maxTrackedTokens        = 256
	// maxReportedTokens limits the result of ExpiringTokens.
	maxReportedTokens = 16
)

type tokenUse struct {
	token       *parsedToken
	first, last time.Time
	accessKey   bool
}

// expiryTracker records the uses of the tokens that expire soon.
type expiryTracker struct {
	mu       sync.Mutex
	uses     map[uint64]*tokenUse // by the token's nonce
	prunedAt time.Time
}

// record notes a use of a valid token.
func (e *expiryTracker) record(t *parsedToken, now time.Time, accessKey bool) {
	remaining := time.UnixMilli(t.claims.GetExpiresMs()).Sub(now)
	if remaining < minTrackedLifetime || remaining > maxTrackedLifetime {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	use := e.uses[t.claims.GetNonce()]
	if use == nil {
		if now.Sub(e.prunedAt) > time.Minute {
			e.prunedAt = now
			maps.DeleteFunc(e.uses, func(_ uint64, u *tokenUse) bool { return now.Sub(u.last) > maxIdleTime })
		}
		if len(e.uses) >= maxTrackedTokens {
			return
		}
		if e.uses == nil {
			e.uses = map[uint64]*tokenUse{}
		}
		use = &tokenUse{token: t, first: now}
		e.uses[t.claims.GetNonce()] = use
	}
	use.last, use.accessKey = now, use.accessKey || accessKey
}

// ExpiringTokens returns the valid tokens and client certificates that are in use on this node and expire
// soon, the earliest first.
func (m *Manager) ExpiringTokens(now time.Time) []*pb.ExpiringToken {
	p, tokens := m.current.Load(), m.expiringCerts.inUse(now)
	m.expiring.mu.Lock()
	defer m.expiring.mu.Unlock()
	for _, u := range m.expiring.uses {
		inUse := u.last.Sub(u.first) >= minUseSpan && now.Sub(u.last) <= maxIdleTime
		if inUse && p.checkValid(u.token, now) == nil {
			tokens = append(tokens, &pb.ExpiringToken{
				User: u.token.claims.GetUser(), Id: u.token.id(), ExpiresMs: u.token.claims.GetExpiresMs(),
				AccessKey: u.accessKey,
			})
		}
	}
	slices.SortFunc(tokens, func(a, b *pb.ExpiringToken) int {
		return cmp.Or(cmp.Compare(a.ExpiresMs, b.ExpiresMs), cmp.Compare(a.Id, b.Id), cmp.Compare(a.User, b.User))
	})
	return tokens[:min(len(tokens), maxReportedTokens)]
}
