package auth

import (
	"crypto/x509"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/security/identity"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	certificateWarningPeriod = 14 * 24 * time.Hour
	// maxReplacedIdleTime takes the place of maxIdleTime once the user has shown a newer certificate. It is not zero,
	// because only some of an application's instances may have received that one.
	maxReplacedIdleTime = 10 * time.Minute
)

// expiresSoon reports whether somebody should have renewed a client certificate by now.
func expiresSoon(cert *x509.Certificate, now time.Time) bool {
	remaining := cert.NotAfter.Sub(now)
	if remaining > certificateWarningPeriod {
		return false
	}
	// With another CA, a program such as cert-manager may renew short-lived certificates, usually after two thirds
	// of their lifetime. They would cause a permanent warning.
	return identity.IsFromOwnCA(cert) || remaining < cert.NotAfter.Sub(cert.NotBefore)/4
}

type certificateUse struct {
	expires, last time.Time
	// isReplaced is true if the user has shown a newer certificate since the last use.
	isReplaced bool
}

func (u certificateUse) hasEnded(now time.Time) bool {
	idle := now.Sub(u.last)
	return !now.Before(u.expires) || idle > maxIdleTime || u.isReplaced && idle > maxReplacedIdleTime
}

// certificateTracker records, for each user, the client certificate in use that expires first, if that is soon.
type certificateTracker struct {
	// hasUses spares requests the lock while no certificate expires soon.
	hasUses atomic.Bool
	mu      sync.Mutex
	uses    map[string]certificateUse // at most maxTrackedTokens
}

// RecordCertificate notes that a request came with the verified certificate of user.
func (m *Manager) RecordCertificate(user string, cert *x509.Certificate, now time.Time) {
	t, isExpiring := &m.expiringCerts, expiresSoon(cert, now)
	if !isExpiring && !t.hasUses.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch use, isKnown := t.uses[user]; {
	case isKnown && cert.NotAfter.After(use.expires) && !use.hasEnded(now):
		use.isReplaced = true
		t.uses[user] = use
	case isExpiring && (isKnown || len(t.uses) < maxTrackedTokens):
		if t.uses == nil {
			t.uses = map[string]certificateUse{}
		}
		t.uses[user] = certificateUse{expires: cert.NotAfter, last: now}
	default:
		delete(t.uses, user)
	}
	t.hasUses.Store(len(t.uses) > 0)
}

// inUse returns the certificates that are still in use, and forgets the others.
func (t *certificateTracker) inUse(now time.Time) (certs []*pb.ExpiringToken) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.uses, func(_ string, u certificateUse) bool { return u.hasEnded(now) })
	t.hasUses.Store(len(t.uses) > 0)
	for user, u := range t.uses {
		certs = append(certs, &pb.ExpiringToken{User: user, ExpiresMs: u.expires.UnixMilli(), Certificate: true})
	}
	return certs
}
